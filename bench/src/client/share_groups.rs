//! Forms share groups before the load starts.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::blocking_client::BlockingClient;
use millrace_client::cluster::ClusterSettings;
use millrace_client::offsets::Offsets;
use millrace_client::request_error::RequestError;
use millrace_client::share::ShareMember;

use super::group_set::{Group, GroupSet, Member, at_coordinator};
use super::setup::require;

pub type ShareGroups = GroupSet<ShareMember>;

impl Member for ShareMember {
    fn leave(&self, client: &mut BlockingClient) -> Result<(), RequestError> {
        Self::leave(self, client)
    }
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
        let mut all = Self::new(settings, names, configs)?;
        all.for_each(|cluster, Group { name, .. }| {
            at_coordinator(cluster, name, |client| client.alter_share_offsets(name, offsets))
        })?;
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
}

impl Group<ShareMember> {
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
        require(
            assigned.len() >= partitions && self.members.iter().all(|it| it.epoch() == epoch),
            &format!("for the assignment of share group `{}`", self.name),
        )
    }
}
