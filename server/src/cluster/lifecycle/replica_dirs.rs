//! Reports the log directories of replicas to the controllers, and withdraws the replicas on disks that hang.

use millrace_engine::rpc::CONTROLLER_SHARD;
use millrace_engine::shard::call::{GetLogDirAssignments, WithdrawReplicas};
use millrace_metadata::controller::call::AssignLogDir;
use millrace_metadata::dir_assignments::Replicas;

use super::{LOG_DIRS_VERSION, Member};
use crate::cluster::log_dir_assignments;
use crate::cluster::polling::next_poll;
use crate::limits::HEARTBEAT_CHECK_INTERVAL_MS;

impl Member {
    /// Looks at the progress of all shards' writes.
    pub(super) fn observe_disks(&self) {
        let (log_dirs, writes) = (self.client.log_dirs(), &self.client.signals().write_progress);
        let shards = (0..).zip(writes.iter());
        let shards = shards.map(|(shard, writes)| (log_dirs.index_for_shard(shard), &**writes));
        self.hanging_disks.borrow_mut().observe(self.client.env().now(), shards);
    }

    /// Lets other brokers take over from disks that hang, until these work again. `others_ms` is how long the writes of other brokers stall.
    pub(super) fn withdraw_hanging_disks(&self, others_ms: Option<u64>, is_uncompared: bool) {
        self.observe_disks();
        for (index, is_withdrawn) in self.hanging_disks.borrow_mut().judge(others_ms, is_uncompared)
        {
            let Some(id) = self.client.log_dirs().id(index) else { continue };
            let log_dir = self.settings.config.log_dirs.get(index).map(|dir| dir.display());
            let log_dir = log_dir.map(tracing::field::display);
            if is_withdrawn {
                tracing::warn!(
                    log_dir,
                    "writes to a log directory do not complete: other in-sync replicas take over its partitions until they do; \
                     check the disk"
                );
            } else {
                tracing::info!(log_dir, "writes to a log directory complete again");
            }
            let call = WithdrawReplicas { replicas: Replicas::InLogDir(id), is_withdrawn };
            drop(self.client.call(CONTROLLER_SHARD, call));
        }
    }

    /// Reports the log directories of replicas that the controllers do not know, until the broker shuts down.
    pub(super) async fn report_log_dirs(&self) {
        let env = self.client.env();
        let (mut reported, mut repeat_at) = (Vec::new(), env.now());
        while !self.client.is_stopping() {
            env.sleep_until(next_poll(env.now(), HEARTBEAT_CHECK_INTERVAL_MS)).await;
            let replicas = self.unreported_log_dirs().await;
            // The metadata contain them soon after the controllers have accepted the report.
            if replicas.is_empty() || (replicas == reported && env.now() < repeat_at) {
                continue;
            }
            self.send_log_dirs(&replicas).await;
            reported = replicas;
            repeat_at = env.now().plus_ms(self.settings.cluster.heartbeat_interval_ms);
        }
    }

    pub(super) async fn unreported_log_dirs(&self) -> Vec<AssignLogDir> {
        if self.client.image().features.metadata_version() < LOG_DIRS_VERSION {
            return Vec::new();
        }
        self.client.call(CONTROLLER_SHARD, GetLogDirAssignments).await
    }

    /// Returns false if a request has not reached the active controller, but may later.
    pub(super) async fn send_log_dirs(&self, replicas: &[AssignLogDir]) -> bool {
        let mut has_arrived = true;
        let (node_id, epoch) = (self.settings.node_id, self.client.broker_epoch());
        for request in log_dir_assignments::requests(node_id, epoch, replicas) {
            let error = match self.controllers.call(&request).await {
                Ok(response) if response.error_code == 0 => continue,
                Ok(response) => format!("error {}", response.error_code),
                Err(error) => {
                    has_arrived &= !error.cause.is_retriable();
                    error.to_string()
                }
            };
            tracing::warn!(error, "cannot report the log directories of replicas: trying again");
        }
        has_arrived
    }
}
