//! The number of groups by protocol and state.

use std::collections::BTreeMap;

use millrace_coordinators::group::GroupState::{
    self, Assigning, CompletingRebalance, Dead, Empty, NotReady, PreparingRebalance, Reconciling,
    Stable,
};
use millrace_coordinators::group::call::GroupType;
use millrace_coordinators::group::stats::GroupStats;
use millrace_mbeans::Snapshot;
use millrace_mbeans::table::{ClassicGroupBeans, GroupProtocolBeans};

use super::prometheus::{Exposition, MetricType};

/// For each protocol, the metric of its states, its help, and the states.
const PROTOCOLS: [(GroupType, &str, &str, &[GroupState]); 4] = [
    (
        GroupType::Classic,
        "kafka_server_group_coordinator_metrics_classic_group_count",
        "Groups with the classic protocol, by state.",
        &[Empty, PreparingRebalance, CompletingRebalance, Stable, Dead],
    ),
    (
        GroupType::Consumer,
        "kafka_server_group_coordinator_metrics_consumer_group_count",
        "Groups with the consumer protocol, by state.",
        &[Empty, Assigning, Reconciling, Stable, Dead],
    ),
    (
        GroupType::Share,
        "kafka_server_group_coordinator_metrics_share_group_count",
        "Share groups, by state.",
        &[Empty, Stable, Dead],
    ),
    (
        GroupType::Streams,
        "kafka_server_group_coordinator_metrics_streams_group_count",
        "Groups with the streams protocol, by state.",
        &[Empty, NotReady, Assigning, Reconciling, Stable, Dead],
    ),
];

/// Counts groups by the names of their protocol and state.
#[derive(Debug, Clone, Default)]
pub struct GroupCounts(BTreeMap<(&'static str, &'static str), usize>);

impl GroupCounts {
    pub(super) fn count(&mut self, group: &GroupStats) {
        *self.0.entry((group.group_type.name(), group.state.name())).or_default() += 1;
    }

    pub(super) fn add(&mut self, other: &Self) {
        other.0.iter().for_each(|(key, count)| *self.0.entry(*key).or_default() += count);
    }

    fn in_state(&self, protocol: GroupType, state: GroupState) -> usize {
        self.0.get(&(protocol.name(), state.name())).copied().unwrap_or(0)
    }

    fn total(&self, protocol: GroupType) -> usize {
        self.0.iter().filter(|(key, _)| key.0 == protocol.name()).map(|(_, count)| count).sum()
    }

    pub(super) fn put_beans(&self, out: &mut Snapshot) {
        for (protocol, ..) in PROTOCOLS {
            out.put([&protocol.name()], GroupProtocolBeans { count: self.total(protocol).into() });
        }
        let [empty, preparing, completing, stable, dead] =
            [Empty, PreparingRebalance, CompletingRebalance, Stable, Dead]
                .map(|state| self.in_state(GroupType::Classic, state).into());
        let all = self.total(GroupType::Classic).into();
        out.put([], ClassicGroupBeans { all, empty, preparing, completing, stable, dead });
    }

    /// Writes every series, also those that are zero.
    pub(super) fn put(&self, out: &mut Exposition) {
        let name = "kafka_server_group_coordinator_metrics_group_count";
        let mut family =
            out.family(MetricType::Gauge, name, "Groups that this broker coordinates.");
        for (protocol, ..) in PROTOCOLS {
            family.put(&[("protocol", &protocol.name())], self.total(protocol));
        }
        for (protocol, name, help, states) in PROTOCOLS {
            let mut family = out.family(MetricType::Gauge, name, help);
            for &state in states {
                family.put(&[("state", &state.name())], self.in_state(protocol, state));
            }
        }
    }
}
