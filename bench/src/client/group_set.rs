//! Configures many share or streams groups, sends their requests in parallel, and deletes them afterwards.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::cluster::{Cluster, ClusterSettings};
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsRequestConfig,
    IncrementalAlterConfigsRequestResource,
};

use super::setup::require;
use crate::clock::sleep;
use crate::{sys, terminal};

/// How many groups are prepared at a time. Each step waits for several writes of the broker.
const THREADS_MAX: usize = 32;
const GROUP_RESOURCE: i8 = 32;
/// Brokers apply a setting shortly after the controller has confirmed it.
const CONFIG_DELAY: Duration = Duration::from_millis(200);

pub trait Member: Send {
    /// Also succeeds if the coordinator does not know the member.
    fn leave(&self, client: &mut BlockingClient) -> Result<(), RequestError>;
}

pub struct Group<M> {
    pub name: String,
    pub members: Vec<M>,
    pub heartbeat_interval: Duration,
}

/// The groups and their settings are deleted when this value is dropped.
pub struct GroupSet<M: Member> {
    settings: ClusterSettings,
    configs: BTreeMap<String, String>,
    pub groups: Vec<Group<M>>,
}

impl<M: Member> GroupSet<M> {
    /// Stores `configs` for groups that do not exist yet.
    pub fn new(
        settings: ClusterSettings,
        names: impl Iterator<Item = String>,
        configs: &BTreeMap<String, String>,
    ) -> Result<Self, RequestError> {
        let group = |name| Group { name, members: Vec::new(), heartbeat_interval: Duration::ZERO };
        let mut all =
            Self { settings, configs: configs.clone(), groups: names.map(group).collect() };
        if !configs.is_empty() {
            all.for_each(|cluster, group| {
                configure(
                    cluster,
                    &group.name,
                    configs.iter().map(|(key, value)| (key, Some(value))),
                )
            })?;
            sleep(CONFIG_DELAY);
        }
        Ok(all)
    }

    /// Fails after an interrupt.
    pub fn for_each(
        &mut self,
        step: impl Fn(&mut Cluster, &mut Group<M>) -> Result<(), RequestError> + Sync,
    ) -> Result<(), RequestError> {
        self.in_parallel(|cluster, group| {
            require(!sys::is_interrupted(), "for the remaining groups")?;
            step(cluster, group)
        })
    }

    fn in_parallel(
        &mut self,
        step: impl Fn(&mut Cluster, &mut Group<M>) -> Result<(), RequestError> + Sync,
    ) -> Result<(), RequestError> {
        let per_thread = self.groups.len().div_ceil(THREADS_MAX).max(1);
        let run = &|groups: &mut [Group<M>]| {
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

impl<M: Member> Drop for GroupSet<M> {
    fn drop(&mut self) {
        let configs = std::mem::take(&mut self.configs);
        let deleted = self.in_parallel(|cluster, group| {
            // The user should not wait for a broker that has gone away.
            cluster.with_any_broker(|_| Ok(()))?;
            at_coordinator(cluster, &group.name, |client| {
                group.members.iter().try_for_each(|member| member.leave(client))?;
                match client.delete_group(&group.name) {
                    Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(()),
                    result => result,
                }
            })?;
            configure(cluster, &group.name, configs.keys().map(|key| (key, None)))
        });
        if let Err(error) = deleted {
            terminal::print_error(&format!(
                "warning: cannot delete the groups of this run: {error}"
            ));
        }
    }
}

pub fn at_coordinator(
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
