//! A running controller. A task beside it reports each of its changes to the [`History`].

use std::cell::{Cell, OnceCell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use millrace::launch::ControllerTemplate;
use millrace_config::BrokerConfig;
use millrace_controller::{Quorum, QuorumSettings, QuorumStatus};
use millrace_formats::types::{NodeId, ShardId, Uuid};
use millrace_io::event::Event;
use millrace_metadata::snapshot_schedule::SnapshotSettings;
use millrace_protocol::messages::FetchRequest;
use millrace_protocol::messages::fetch::{FetchRequestPartition, FetchRequestTopic};

use super::super::super::rng::Rng;
use super::super::layout::CONTROLLER_LISTENER;
use super::super::machine::Machine;
use super::super::network::{BEHIND_RELAY_PORT, address};
use super::history::History;
use super::relay::Relay;

/// The shard id of the controller's thread. It is higher than that of any simulated broker's shard.
pub const CONTROLLER_THREAD: ShardId = 9;

#[derive(Default)]
pub struct ControllerProcess {
    quorum: OnceCell<Quorum>,
    /// The cluster, once the controller has found it.
    pub cluster_id: OnceCell<String>,
    /// Why it has not started, or has stopped itself.
    pub failure: RefCell<Option<String>>,
    /// The termination signal.
    pub stop: Event,
    pub has_stopped: Cell<bool>,
}

impl ControllerProcess {
    /// Starts a controller as the launcher does.
    pub fn start(
        machine: &Machine,
        config: Arc<BrokerConfig>,
        history: &Rc<History>,
        relay: &Rc<Relay>,
    ) -> Rc<Self> {
        let (id, host, env) = (machine.id, machine.host, machine.sim.env(CONTROLLER_THREAD));
        let bound = SocketAddr::new(address(host), BEHIND_RELAY_PORT);
        let addresses = vec![(CONTROLLER_LISTENER.to_owned(), bound)];
        let template =
            ControllerTemplate::new(config, addresses, u32::MAX).expect("it has this role");
        let (settings, rng) = (template.quorum_settings(), &history.context.rng);
        let (segment_bytes, snapshots) = (500 + rng.log_uniform(20_000), small_snapshots(rng));
        let settings = QuorumSettings { segment_bytes, snapshots, ..settings };
        let started = Rc::new(Self::default());
        let (process, history, relay) = (Rc::clone(&started), Rc::clone(history), Rc::clone(relay));
        env.clone().spawn(async move {
            let running = match template.start(env.clone(), settings).await {
                Ok(running) => running,
                Err(error) => return drop(process.failure.replace(Some(error.to_string()))),
            };
            env.spawn(relay.accept(env.clone(), host));
            env.spawn(Rc::clone(&process).watch(id, running.quorum.clone(), history));
            process.stop.wait().await;
            running.stop().await;
            process.has_stopped.set(true);
        });
        started
    }

    /// `None` while it starts.
    pub fn status(&self) -> Option<QuorumStatus> {
        self.quorum.get().map(Quorum::status)
    }

    async fn watch(self: Rc<Self>, id: NodeId, quorum: Quorum, history: Rc<History>) {
        let (quorum, mut seen) = (self.quorum.get_or_init(|| quorum), QuorumStatus::default());
        loop {
            let status = quorum.changed(&seen).await;
            let QuorumStatus { role, epoch, leader_id, high_watermark, log_end, .. } = status;
            if (role, epoch, leader_id) != (seen.role, seen.epoch, seen.leader_id) {
                history.context.trace(|| {
                    format!("controller {id}: {role:?}, epoch {epoch} of {leader_id:?}, {high_watermark}..{log_end}")
                });
            }
            leader_id.into_iter().for_each(|leader| history.check_leader(epoch, leader));
            if let Some(served) = fetch_high_watermark(quorum, &status).await {
                history.check_high_watermark(id, epoch, served);
            }
            // A node that has discarded its log to join a quorum keeps only the users of its old metadata.
            if high_watermark != seen.high_watermark && high_watermark > 0 {
                history.check_controller(id, &quorum.image());
            }
            if let Some(cluster_id) = &status.cluster_id {
                self.cluster_id.get_or_init(|| cluster_id.clone());
            }
            self.failure.replace(status.failure.clone());
            seen = status;
        }
    }
}

/// Returns the high watermark that a broker gets at this moment, if the controller serves one.
async fn fetch_high_watermark(quorum: &Quorum, status: &QuorumStatus) -> Option<i64> {
    let partition = FetchRequestPartition {
        current_leader_epoch: status.epoch,
        fetch_offset: status.high_watermark,
        last_fetched_epoch: status.epoch,
        // The controller does not wait if it has news.
        high_watermark: -1,
        ..Default::default()
    };
    let (topic_id, partitions) = (Uuid::METADATA_TOPIC, vec![partition]);
    let topics = vec![FetchRequestTopic { topic_id, partitions, ..Default::default() }];
    let request = FetchRequest { topics, ..Default::default() };
    let mut response = quorum.fetch(request, CONTROLLER_LISTENER).await;
    let partition = response.responses.pop()?.partitions.pop()?;
    (partition.error_code == 0).then_some(partition.high_watermark)
}

/// Snapshots so frequent that a node which was down for a moment needs one.
pub fn small_snapshots(rng: &Rng) -> SnapshotSettings {
    let record_bytes_max = 1_000 << rng.below(5);
    SnapshotSettings { record_bytes_max, retention_bytes: 4_000, ..SnapshotSettings::default() }
}
