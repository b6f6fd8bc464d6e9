//! A throttle that any later run can remove, and that leaves the settings of operators alone.
//!
//! The settings themselves show what belongs to these commands. Their rates have a plus sign. Their items in a list of throttled replicas
//! are between two items for a partition that cannot exist.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::request_error::RequestError;
use millrace_formats::types::NodeId;
use millrace_protocol::messages::describe_configs::DescribeConfigsResponseConfig;

use crate::admin::Admin;
use crate::configs::{ConfigKind, OF_ALL_BROKERS, OF_BROKER};
use crate::reassignment::requests::{self, Changes, RATES, Reassignments, THROTTLED_REPLICAS};
use crate::reassignment::snapshot::is_stopped;
use crate::text::show_bytes;

pub const RATE_MIN: u64 = 1024;
pub const DEFAULT_RATE: u64 = 50 << 20;
const BEGIN: &str = "2147483647:0";
const END: &str = "2147483647:1";

/// A list of throttled replicas.
#[derive(Default)]
struct ReplicaList {
    theirs: Vec<String>,
    ours: BTreeSet<String>,
}

impl ReplicaList {
    fn parse(text: &str) -> Self {
        let (mut list, mut is_ours) = (Self::default(), false);
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            match item {
                BEGIN | END => is_ours = item == BEGIN,
                _ if is_ours => drop(list.ours.insert(item.to_owned())),
                _ => list.theirs.push(item.to_owned()),
            }
        }
        list
    }

    /// `None` for an empty list.
    fn text(&self) -> Option<String> {
        let is_covered = |item: &&String| self.theirs.iter().any(|it| it == "*" || it == *item);
        let ours: Vec<_> = self.ours.iter().filter(|it| !is_covered(it)).map(|it| &**it).collect();
        let mut items: Vec<_> = self.theirs.iter().map(String::as_str).collect();
        if !ours.is_empty() {
            items.extend([&[BEGIN], &ours[..], &[END]].concat());
        }
        Some(items.join(",")).filter(|text| !text.is_empty())
    }
}

pub(super) struct Throttle {
    /// `None` selects the operator's rate for all brokers, or else [`DEFAULT_RATE`].
    rate: Option<u64>,
    /// What this process has written. A broker may not show it yet, and old versions of Kafka hide the values of rates.
    topics: BTreeSet<String>,
    rates: BTreeMap<NodeId, Vec<&'static str>>,
}

impl Throttle {
    pub(super) fn new(rate: Option<u64>) -> Self {
        Self { rate, topics: BTreeSet::new(), rates: BTreeMap::new() }
    }

    /// Throttles `moves`, and drops the items of partitions that are not `moving` any more.
    pub(super) fn apply(
        &mut self,
        admin: &mut Admin,
        moves: &Reassignments,
        moving: &Reassignments,
    ) -> Result<(), RequestError> {
        let copying = moves.values().filter(|it| !it.adding.is_empty());
        for id in copying.flat_map(|it| &it.replicas).collect::<BTreeSet<_>>() {
            if !self.rates.contains_key(id) {
                unless_stopped(self.limit_broker(admin, *id))?;
            }
        }
        let wanted = requests::throttled_replicas(moves);
        let names = self.topics.iter().chain(wanted.keys()).cloned().collect();
        self.rewrite_lists(admin, names, wanted, moving).map(drop)
    }

    fn limit_broker(&mut self, admin: &mut Admin, id: NodeId) -> Result<(), RequestError> {
        let (entries, mut changes) = (rates_of(admin, id)?, Changes::new());
        for key in RATES {
            match entries.iter().find(|entry| entry.name == key) {
                Some(entry) if entry.config_source == OF_BROKER && !is_our_rate(entry) => {
                    let rate = entry.value.as_ref().and_then(|value| value.parse().ok());
                    let rate = rate.map_or(String::new(), |it| format!(" of {}/s", show_bytes(it)));
                    (admin.warn)(&format!(
                        "broker {id} keeps its own {key}{rate}: change it with `configs --alter`"
                    ));
                }
                Some(entry) if entry.config_source == OF_ALL_BROKERS && self.rate.is_none() => {}
                _ => changes.push((key, Some(format!("+{}", self.rate.unwrap_or(DEFAULT_RATE))))),
            }
        }
        self.rates.insert(id, changes.iter().map(|(key, _)| *key).collect());
        if changes.is_empty() { Ok(()) } else { requests::change_broker(admin, id, changes) }
    }

    /// Returns whether items of these commands remain.
    fn rewrite_lists(
        &mut self,
        admin: &mut Admin,
        names: BTreeSet<String>,
        mut wanted: BTreeMap<String, [BTreeSet<String>; 2]>,
        moving: &Reassignments,
    ) -> Result<bool, RequestError> {
        let names: Vec<_> = names.into_iter().collect();
        let configs = requests::ask(admin, |client| {
            requests::describe_configs(client, ConfigKind::Topic, &names, &THROTTLED_REPLICAS)
        })?;
        let mut in_use = requests::throttled_replicas(moving);
        let (mut changes, mut throttled) = (Vec::new(), BTreeSet::new());
        for (topic, entries) in configs {
            let [wanted, in_use] =
                [&mut wanted, &mut in_use].map(|lists| lists.remove(&topic).unwrap_or_default());
            let mut values = Changes::new();
            for (side, key) in THROTTLED_REPLICAS.into_iter().enumerate() {
                let entry = entries.iter().find(|entry| entry.name == key);
                let text = entry.and_then(|entry| entry.value.as_deref()).unwrap_or_default();
                let mut list = ReplicaList::parse(text);
                let before = list.text();
                list.ours.retain(|item| in_use[side].contains(item));
                list.ours.extend(wanted[side].iter().cloned());
                if !list.ours.is_empty() {
                    throttled.insert(topic.clone());
                }
                if list.text() != before || self.topics.contains(&topic) {
                    values.push((key, list.text()));
                }
            }
            if !values.is_empty() {
                changes.push((topic, values));
            }
        }
        self.topics.extend(throttled.iter().cloned());
        requests::change_topics(admin, &changes)?;
        self.topics = throttled;
        Ok(!self.topics.is_empty())
    }

    /// Removes what any run has set for these topics and brokers, except what the reassignments `moving` still need.
    pub(super) fn remove(
        &mut self,
        admin: &mut Admin,
        mut topics: BTreeSet<String>,
        mut brokers: BTreeSet<NodeId>,
        moving: &Reassignments,
    ) -> Result<(), RequestError> {
        topics.extend(self.topics.iter().cloned());
        brokers.extend(self.rates.keys());
        if self.rewrite_lists(admin, topics, BTreeMap::new(), moving)? {
            // The other run sets the rate of a broker only once, and may use any broker for its next moves.
            return Ok(());
        }
        for id in brokers {
            let written = self.rates.remove(&id).unwrap_or_default();
            if !unless_stopped(free_broker(admin, id, &written))? {
                (admin.warn)(&format!(
                    "broker {id} is not running, and may keep throttled rates: `rebalance --cancel` removes them when it is back"
                ));
            }
        }
        Ok(())
    }
}

/// The rate that any task has set for a broker, and has not removed yet.
pub fn rate_of_tasks(admin: &mut Admin, id: NodeId) -> Result<Option<u64>, RequestError> {
    Ok(rates_of(admin, id)?.into_iter().find(is_our_rate).and_then(|it| it.value?.parse().ok()))
}

fn free_broker(admin: &mut Admin, id: NodeId, written: &[&str]) -> Result<(), RequestError> {
    let entries = rates_of(admin, id)?;
    let is_ours = |key: &&str| match entries.iter().find(|entry| entry.name == *key) {
        Some(entry) if entry.config_source == OF_BROKER && entry.value.is_some() => {
            is_our_rate(entry)
        }
        _ => written.contains(key),
    };
    let changes: Changes = RATES.into_iter().filter(is_ours).map(|key| (key, None)).collect();
    if changes.is_empty() { Ok(()) } else { requests::change_broker(admin, id, changes) }
}

/// Returns whether the broker was running.
fn unless_stopped(result: Result<(), RequestError>) -> Result<bool, RequestError> {
    result.map(|()| true).or_else(|error| if is_stopped(&error) { Ok(false) } else { Err(error) })
}

fn rates_of(
    admin: &mut Admin,
    id: NodeId,
) -> Result<Vec<DescribeConfigsResponseConfig>, RequestError> {
    let found = admin.ask_node(id, |client| {
        requests::describe_configs(client, ConfigKind::Broker, &[id.to_string()], &RATES)
    })?;
    Ok(found.into_values().flatten().collect())
}

/// Only a synonym has the value as it was written.
fn is_our_rate(entry: &DescribeConfigsResponseConfig) -> bool {
    let synonym = entry.synonyms.iter().find(|synonym| synonym.source == OF_BROKER);
    synonym.and_then(|it| it.value.as_ref()).is_some_and(|value| value.starts_with('+'))
}

#[cfg(test)]
mod tests {
    use super::ReplicaList;

    #[test]
    fn items_of_an_operator_survive_adding_and_removing_ours() {
        for (theirs, added) in [("", 2), ("0:1", 1), ("5:3,0:2", 2), ("*", 0)] {
            let mut list = ReplicaList::parse(theirs);
            list.ours.extend(["0:1".to_owned(), "7:2".to_owned()]);
            let mut list = ReplicaList::parse(&list.text().unwrap());
            assert_eq!(list.ours.len(), added, "{theirs}");
            list.ours.clear();
            assert_eq!(list.text().unwrap_or_default(), theirs);
        }
    }
}
