//! Decides when a planned switch loses and repeats nothing.

use std::collections::BTreeMap;

use millrace_formats::types::NodeId;
use millrace_protocol::messages::millrace_mirror::{MirrorPartitionReport, MirrorTopicReport};

use super::status::MirrorStatus;

/// Follows the reports of a mirror.
pub struct Switch {
    quiet_ms: u64,
    waits_for_groups: bool,
    /// The offsets of the source, by what moves them, each with the time at which it was first seen, and whether it has ever changed.
    offsets: BTreeMap<String, (i64, u64, bool)>,
    /// The surveys of the brokers when nothing was left to wait for.
    surveys: Option<BTreeMap<NodeId, i64>>,
}

impl Switch {
    pub const fn new(quiet_ms: u64, waits_for_groups: bool) -> Self {
        Self { quiet_ms, waits_for_groups, offsets: BTreeMap::new(), surveys: None }
    }

    /// What the switch still has to wait for.
    pub fn obstacles(&mut self, status: &MirrorStatus, now_ms: u64) -> Vec<String> {
        let is_open =
            |topic: &&MirrorTopicReport| matches!(topic.state.as_str(), "MIRRORING" | "PAUSED");
        if !status.topics.values().any(|topic| is_open(&topic)) {
            return Vec::new();
        }
        let (mut found, mut is_quiet) = (status.problems.clone(), true);
        for topic in status.topics.values().filter(is_open) {
            let name = &topic.name;
            if topic.state == "PAUSED" {
                found.push(format!("topic {name} is paused: run --resume"));
                continue;
            }
            found.extend(
                topic
                    .partitions
                    .iter()
                    .find_map(|it| Some(format!("{name}-{}: {}", it.index, obstacle(it)?))),
            );
            let ends = topic.partitions.iter().try_fold(0, |sum, it| {
                (it.source_offset >= 0).then(|| it.source_offset.wrapping_add(sum))
            });
            let mut offsets =
                Vec::from_iter(ends.map(|sum| {
                    (format!("producers still write to topic {name} in the source"), sum)
                }));
            for group in topic.groups.iter().filter(|it| self.waits_for_groups && !it.is_local) {
                found.extend(group.is_active.then(|| {
                    format!("group {} of topic {name} has members in the source, or an open transaction", group.name)
                }));
                offsets.push((
                    format!(
                        "group {} still commits offsets of topic {name} in the source",
                        group.name
                    ),
                    group.offset_sum,
                ));
            }
            for (cause, sum) in offsets {
                let known = self.offsets.entry(cause.clone()).or_insert((sum, now_ms, false));
                if known.0 != sum {
                    *known = (sum, now_ms, true);
                }
                if now_ms.saturating_sub(known.1) < self.quiet_ms.max(1) {
                    is_quiet = false;
                    found.extend(known.2.then_some(cause));
                }
            }
        }
        if found.is_empty() && !is_quiet {
            found.push(format!("the source has to stay quiet for {} ms", self.quiet_ms));
        }
        if !found.is_empty() {
            self.surveys = None;
        } else if !self.has_last_survey(status) {
            found.push("the brokers copy the offsets of groups once more".to_owned());
        }
        found
    }

    /// Whether only a survey of the source is missing.
    pub const fn awaits_survey(&self) -> bool {
        self.surveys.is_some()
    }

    fn has_last_survey(&mut self, status: &MirrorStatus) -> bool {
        // A broker that has started meanwhile counts anew.
        self.surveys.take_if(|earlier| {
            status.surveys.iter().any(|(id, count)| earlier.get(id).is_none_or(|it| count < it))
        });
        status.has_surveyed_since(self.surveys.get_or_insert_with(|| status.surveys.clone()))
    }
}

fn obstacle(partition: &MirrorPartitionReport) -> Option<String> {
    let missing = partition.source_offset - partition.copied_offset;
    if !partition.problem.is_empty() {
        Some(partition.problem.to_string())
    } else if !partition.is_current || missing < 0 {
        Some("the source has not confirmed the end of the copy yet".to_owned())
    } else if missing > 0 {
        Some(format!("{missing} records are not copied yet"))
    } else {
        let open = partition.transactions.first()?;
        Some(format!(
            "the transaction of producer {} is open from offset {}",
            open.id, open.first_offset
        ))
    }
}
