//! Rebalances, denials and throttles. The console keeps them when brokers forget them or restart.

use std::hash::{BuildHasher, RandomState};
use std::mem::take;

use crate::paging::sorted;
use crate::report::{Client, Denial, Rebalance, Throttle};

#[derive(Clone)]
pub(crate) enum Event {
    /// With the name of its group.
    Rebalance(String, Rebalance),
    Denial(Denial),
    Throttle(Throttle),
}

/// Each with the broker that has reported it.
pub(super) type Events = Vec<(i32, Event)>;

/// Events within a limit of memory. The groups or principals with the most events lose their oldest ones first.
pub(super) struct Archive {
    hasher: RandomState,
    /// Ordered by owner, and then the newest first.
    entries: Vec<Entry>,
    bytes_max: usize,
    /// The time of the newest event that did not fit.
    pub(super) dropped_ms: Option<i64>,
}

struct Entry {
    owner: u64,
    /// The same in each report of the event, while its counters grow.
    id: u64,
    time_ms: i64,
    bytes: usize,
    broker: i32,
    event: Box<Event>,
}

impl Archive {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { hasher: RandomState::new(), entries: Vec::new(), bytes_max, dropped_ms: None }
    }

    /// Adds events with their brokers. They replace earlier reports of themselves.
    pub(super) fn add(&mut self, events: Events) {
        if events.is_empty() {
            return;
        }
        let entries = events.into_iter().rev().map(|(broker, event)| self.entry(broker, event));
        let mut entries: Vec<_> = entries.collect();
        let ids = sorted(entries.iter().map(|it| it.id).collect(), &u64::cmp);
        entries.extend(
            take(&mut self.entries).into_iter().filter(|it| ids.binary_search(&it.id).is_err()),
        );
        self.entries = sorted(entries, &|a, b| (a.owner, b.time_ms).cmp(&(b.owner, a.time_ms)));
        if self.entries.iter().map(|it| it.bytes).sum::<usize>() > self.bytes_max {
            self.trim();
        }
    }

    /// The events of a group, the newest first.
    pub(super) fn rebalances(&self, group: &str) -> Vec<Rebalance> {
        let found = self.entries.iter().filter_map(|entry| match &*entry.event {
            Event::Rebalance(name, rebalance) if name == group => Some(rebalance.clone()),
            _ => None,
        });
        found.collect()
    }

    /// Removes the rebalances of the selected groups.
    pub(super) fn forget(&mut self, is_selected: &dyn Fn(&str) -> bool) {
        self.entries
            .retain(|it| !matches!(&*it.event, Event::Rebalance(name, _) if is_selected(name)));
    }

    pub(super) fn since(&self, time_ms: i64) -> Events {
        let recent = self.entries.iter().filter(|it| it.time_ms >= time_ms);
        recent.map(|it| (it.broker, Event::clone(&it.event))).collect()
    }

    fn trim(&mut self) {
        let entries = &self.entries;
        let ranks: Vec<_> =
            entries.chunk_by(|a, b| a.owner == b.owner).flat_map(|it| 0..it.len()).collect();
        let order = sorted((0..entries.len()).collect(), &|&a: &usize, &b: &usize| {
            (ranks[a], entries[b].time_ms).cmp(&(ranks[b], entries[a].time_ms))
        });
        let (mut kept, mut bytes) = (vec![true; entries.len()], 0);
        for index in order {
            bytes += entries[index].bytes;
            if bytes > self.bytes_max {
                kept[index] = false;
                self.dropped_ms = self.dropped_ms.max(Some(entries[index].time_ms));
            }
        }
        let mut kept = kept.into_iter();
        self.entries.retain(|_| kept.next() == Some(true));
        self.entries.shrink_to_fit();
    }

    fn entry(&self, broker: i32, event: Event) -> Entry {
        // The owner comes first in `identity`. The texts in `rest` can change, and only count as memory.
        let (mut identity, mut rest): (Vec<&String>, Vec<&String>) = (Vec::new(), Vec::new());
        let (origin, time_ms) = match &event {
            Event::Rebalance(group, it) => {
                identity.extend([group, &it.cause]);
                rest.extend(&it.client_reason);
                if let Some(member) = &it.member {
                    rest.extend([&member.member_id, &member.client_id, &member.client_host]);
                    rest.extend(&member.instance_id);
                }
                (it.time_ms.rotate_left(20) ^ it.sequence as i64, it.time_ms)
            }
            Event::Denial(it) => {
                identity = texts(&it.client);
                identity.extend([&it.operation, &it.resource_type, &it.resource_name]);
                rest.push(&it.request);
                if let Some(acl) = &it.acl {
                    rest.extend([&acl.principal, &acl.host, &acl.resource_name]);
                }
                (it.id as i64, it.last_seen_ms)
            }
            Event::Throttle(it) => {
                identity = texts(&it.client);
                identity.push(&it.quota);
                rest.push(&it.entity);
                (it.id as i64, it.last_seen_ms)
            }
        };
        let text_bytes: usize = identity.iter().chain(&rest).map(|it| it.len()).sum();
        Entry {
            owner: self.hasher.hash_one((0, 0_i64, &identity[..1])),
            id: self.hasher.hash_one((broker, origin, &identity[..])),
            time_ms,
            bytes: size_of::<Entry>() + size_of::<Event>() + text_bytes,
            broker,
            event: Box::new(event),
        }
    }
}

fn texts(it: &Client) -> Vec<&String> {
    vec![&it.principal, &it.host, &it.client_id, &it.software_name, &it.software_version]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_that_rebalances_constantly_displaces_only_its_own_events() {
        let event = |group: &str, time_ms| {
            (1, Event::Rebalance(group.into(), Rebalance { time_ms, ..Rebalance::default() }))
        };
        let mut archive = Archive::new(10_000);
        archive.add(vec![event("calm", 1), event("calm", 2)]);
        archive.add(vec![event("calm", 2), event("calm", 3)]);
        assert_eq!(archive.dropped_ms, None);
        (4..=500).for_each(|time| archive.add(vec![event("busy", time)]));
        let times =
            |group| archive.rebalances(group).iter().map(|it| it.time_ms).collect::<Vec<_>>();
        assert_eq!(times("calm"), [3, 2, 1]);
        assert_eq!(times("busy")[..2], [500, 499]);
        assert!(times("busy").len() < 50 && archive.dropped_ms > Some(450));
    }
}
