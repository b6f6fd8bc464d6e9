//! Forms share groups before the load starts, and deletes them afterwards, because brokers keep them forever.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::cluster::{Cluster, ClusterSettings};
use millrace_client::offsets::Offsets;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_client::share::ShareMember;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsRequestConfig,
    IncrementalAlterConfigsRequestResource,
};

use crate::clock::sleep;
use crate::{sys, terminal};

/// How many groups are prepared at a time. Each step waits for several writes of the broker.
const THREADS_MAX: usize = 32;
const GROUP_RESOURCE: i8 = 32;
/// Brokers apply a setting shortly after the controller has confirmed it.
const CONFIG_DELAY: Duration = Duration::from_millis(200);

pub struct ShareGroup {
    pub name: String,
    pub members: Vec<ShareMember>,
    pub heartbeat_interval: Duration,
    /// Whether there is something to delete.
    is_created: bool,
}

/// The groups are deleted when this value is dropped.
pub struct ShareGroups {
    settings: ClusterSettings,
    configs: BTreeMap<String, String>,
    pub groups: Vec<ShareGroup>,
}

impl ShareGroups {
    /// Creates groups with `configs` that start at `offsets`. A broker would otherwise initialize the partitions in the
    /// background, and choose their start only in the first fetch.
    pub fn create(
        settings: ClusterSettings,
        names: impl Iterator<Item = String>,
        configs: &BTreeMap<String, String>,
        offsets: &Offsets,
    ) -> Result<Self, RequestError> {
        let group = |name| ShareGroup {
            name,
            members: Vec::new(),
            heartbeat_interval: Duration::ZERO,
            is_created: false,
        };
        let mut all =
            Self { settings, configs: configs.clone(), groups: names.map(group).collect() };
        all.for_each(|cluster, group| {
            if sys::is_interrupted() {
                return Err(RequestError::from_code(
                    "creating share groups before the interrupt".into(),
                    ErrorCode::RequestTimedOut,
                ));
            }
            let name = &group.name;
            at_coordinator(cluster, name, |client| client.alter_share_offsets(name, offsets))?;
            group.is_created = true;
            configure(cluster, name, configs.iter().map(|(key, value)| (key, Some(value))))
        })?;
        if !configs.is_empty() {
            sleep(CONFIG_DELAY);
        }
        Ok(all)
    }

    /// Adds `count` members to each group, and waits until they have their final share of the `partitions` of `topic`.
    pub fn join(
        &mut self,
        topic: &str,
        partitions: usize,
        count: usize,
    ) -> Result<(), RequestError> {
        // All groups start to form before the first one is awaited, because coordinators delay assignments.
        self.for_each(|cluster, group| {
            group.members = (0..count).map(|_| ShareMember::new(&group.name, topic)).collect();
            at_coordinator(cluster, &group.name.clone(), |client| group.send_heartbeats(client))
        })?;
        self.for_each(|cluster, group| {
            at_coordinator(cluster, &group.name.clone(), |client| {
                group.check_stable(client, partitions)
            })
        })
    }

    fn for_each(
        &mut self,
        step: impl Fn(&mut Cluster, &mut ShareGroup) -> Result<(), RequestError> + Sync,
    ) -> Result<(), RequestError> {
        let per_thread = self.groups.len().div_ceil(THREADS_MAX).max(1);
        let run = &|groups: &mut [ShareGroup]| {
            let mut cluster = Cluster::new(self.settings.clone());
            groups.iter_mut().try_for_each(|group| step(&mut cluster, group))
        };
        let chunks = self.groups.chunks_mut(per_thread);
        std::thread::scope(|scope| {
            let threads: Vec<_> = chunks.map(|groups| scope.spawn(move || run(groups))).collect();
            threads.into_iter().try_for_each(|thread| {
                thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            })
        })
    }
}

impl Drop for ShareGroups {
    fn drop(&mut self) {
        let configs = std::mem::take(&mut self.configs);
        self.groups.retain(|group| group.is_created);
        let deleted = self.for_each(|cluster, group| {
            // The user should not wait for a broker that has gone away.
            cluster.with_any_broker(|_| Ok(()))?;
            at_coordinator(cluster, &group.name, |client| {
                group.members.iter().try_for_each(|member| member.leave(client))?;
                client.delete_group(&group.name)
            })?;
            configure(cluster, &group.name, configs.keys().map(|key| (key, None)))
        });
        if let Err(error) = deleted {
            terminal::print_error(&format!(
                "warning: cannot delete the share groups of this run: {error}"
            ));
        }
    }
}

impl ShareGroup {
    fn send_heartbeats(&mut self, client: &mut BlockingClient) -> Result<(), RequestError> {
        for member in &mut self.members {
            self.heartbeat_interval = member.heartbeat(client)?;
        }
        Ok(())
    }

    /// The error for an assignment that may still change is retriable.
    fn check_stable(
        &mut self,
        client: &mut BlockingClient,
        partitions: usize,
    ) -> Result<(), RequestError> {
        self.send_heartbeats(client)?;
        let epoch = client.describe_share_group(&self.name)?.group_epoch;
        let assigned: BTreeSet<_> = self.members.iter().flat_map(ShareMember::partitions).collect();
        if assigned.len() >= partitions && self.members.iter().all(|member| member.epoch() == epoch)
        {
            return Ok(());
        }
        let what = format!("waiting for the assignment of share group `{}`", self.name);
        Err(RequestError::from_code(what, ErrorCode::RequestTimedOut))
    }
}

fn at_coordinator(
    cluster: &mut Cluster,
    group: &str,
    mut request: impl FnMut(&mut BlockingClient) -> Result<(), RequestError>,
) -> Result<(), RequestError> {
    cluster.retry(|cluster| cluster.with_coordinator(group, &mut request))
}

/// A setting without a value is removed.
fn configure<'c>(
    cluster: &mut Cluster,
    group: &str,
    configs: impl ExactSizeIterator<Item = (&'c String, Option<&'c String>)>,
) -> Result<(), RequestError> {
    if configs.len() == 0 {
        return Ok(());
    }
    let configs = configs.map(|(name, value)| IncrementalAlterConfigsRequestConfig {
        name: name.into(),
        config_operation: value.is_none().into(),
        value: value.map(Into::into),
    });
    let resource = IncrementalAlterConfigsRequestResource {
        resource_type: GROUP_RESOURCE,
        resource_name: group.into(),
        configs: configs.collect(),
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let what = format!("configuring group `{group}`");
    cluster.retry_with_controller(|client| {
        let results = client.request(&request)?.responses;
        results
            .iter()
            .try_for_each(|it| check_error_code(&what, it.error_code, it.error_message.as_ref()))
    })
}
