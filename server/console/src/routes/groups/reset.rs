//! Resets the offsets of a group.

use millrace_admin::groups::GroupKind;
use millrace_admin::groups::streams::committed_inputs;
use millrace_admin::reset::{PartitionReset, ResetError, ResetTarget, partitions_of};
use millrace_client::cluster::Cluster;
use millrace_client::offsets::Offsets;
use millrace_client::partition::NamedPartition;
use serde::{Deserialize, Serialize};

use super::described::Described;
use crate::call::{Call, Reply};
use crate::change::{Change, Command};
use crate::error::ApiError;
use crate::host::{Operation, Resource};

/// The start of the year 9000. The command takes years of four digits.
const TIME_MS_MAX: i64 = 221_845_392_000_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ResetOffsets {
    name: String,
    to: String,
    value: Option<i64>,
    topic: Option<String>,
    partitions: Option<Vec<i32>>,
    /// The result of a preview.
    offsets: Option<Vec<OffsetChange>>,
}

#[derive(Deserialize, Serialize, PartialEq)]
#[serde(deny_unknown_fields)]
struct OffsetChange {
    topic: String,
    partition: i32,
    old: Option<i64>,
    new: i64,
}

#[derive(Default, Serialize)]
struct ResetSummary {
    offsets: Vec<OffsetChange>,
    skipped: i64,
    read_again: i64,
    /// The number of partitions that do not have the target, and get the nearest end of their log.
    adjusted: usize,
}

pub(super) fn reset(call: &Call<'_>) -> Result<Reply, ApiError> {
    let request: ResetOffsets = call.body()?;
    let group = Described::inactive(call, &request.name)?;
    let (target, command) = request.target(request.scope(call, &group)?)?;
    let mut cluster = call.cluster();
    let committed = group.kind.committed(&mut cluster, group.name)?;
    let partitions = request.select(&mut cluster, group.kind, &committed)?;
    require_read(call, group.name, &partitions)?;
    // Records may have arrived since the preview, so the same target could now skip more.
    let previewed = request.offsets.as_deref().map(new_offsets);
    let target = previewed.as_ref().map_or(target, ResetTarget::Each);
    let summary = ResetSummary::of(target.plan(&mut cluster, &partitions, &committed)?, &committed);
    if request.offsets.as_ref().is_some_and(|previewed| *previewed != summary.offsets) {
        let message = "The group's offsets or its partitions have changed since the preview.";
        return Err(ApiError::conflict(message).remedy("Nothing was reset. Check a new preview."));
    }
    let change = Change::new(command.flag("--execute")).loses(summary.loss(group.kind), group.name);
    if change.is_approved(call)? {
        group.kind.commit(&mut cluster, group.name, &new_offsets(&summary.offsets))?;
    }
    change.reply_with(&summary)
}

impl ResetOffsets {
    /// The command with the flags that select the partitions.
    fn scope(&self, call: &Call<'_>, group: &Described<'_>) -> Result<Command, ApiError> {
        let command = group.command(call, "--reset-offsets");
        let (one, all) = match group.kind {
            GroupKind::Streams => ("--input-topic", "--all-input-topics"),
            _ => ("--topic", "--all-topics"),
        };
        match (&self.topic, &self.partitions) {
            (None, None) => Ok(command.flag(all)),
            (None, Some(_)) => Err(ApiError::invalid("The field partitions needs a topic.")),
            (Some(topic), None) => Ok(command.option(one, topic)),
            (Some(topic), Some(indexes)) => {
                let indexes: Vec<_> = indexes.iter().map(i32::to_string).collect();
                Ok(command.option(one, &format!("{topic}:{}", indexes.join(","))))
            }
        }
    }

    /// Also adds the target to the command.
    fn target(&self, command: Command) -> Result<(ResetTarget<'static>, Command), ApiError> {
        Ok(match (self.to.as_str(), self.value) {
            ("earliest", None) => (ResetTarget::Earliest, command.flag("--to-earliest")),
            ("latest", None) => (ResetTarget::Latest, command.flag("--to-latest")),
            ("time", Some(ms @ 0..TIME_MS_MAX)) => {
                (ResetTarget::Time(ms), command.option("--to-datetime", &utc(ms)))
            }
            ("offset", Some(offset @ 0..)) => {
                (ResetTarget::Offset(offset), command.option("--to-offset", &offset.to_string()))
            }
            ("shift", Some(shift)) => {
                (ResetTarget::Shift(shift), command.option("--shift-by", &shift.to_string()))
            }
            _ => {
                return Err(ApiError::invalid("The target is not valid.").remedy(
                    "Reset to earliest or latest without a value, to a time from 1970 on, to an offset from 0 on, or by a shift.",
                ));
            }
        })
    }

    fn select(
        &self,
        cluster: &mut Cluster,
        kind: GroupKind,
        committed: &Offsets,
    ) -> Result<Vec<NamedPartition>, ApiError> {
        let name = &self.name;
        let mut partitions = match (&self.topic, kind) {
            (Some(topic), _) => partitions_of(cluster, std::slice::from_ref(topic))?,
            (None, GroupKind::Streams) => committed_inputs(cluster, name)?,
            // These include the partitions without a start offset.
            (None, GroupKind::Share) => {
                cluster.with_coordinator(name, |it| it.share_offsets(name))?.into_keys().collect()
            }
            (None, _) => committed.keys().cloned().collect(),
        };
        if let Some(indexes) = &self.partitions {
            let mut is_selected = vec![false; partitions.len()];
            for index in indexes {
                let missing = || ApiError::invalid(format!("The topic has no partition {index}."));
                *is_selected.get_mut(*index as usize).ok_or_else(missing)? = true;
            }
            partitions.retain(|it| is_selected.get(it.index as usize) == Some(&true));
        }
        if partitions.is_empty() {
            return Err(
                ApiError::invalid("There are no offsets to reset.").remedy("Choose a topic.")
            );
        }
        Ok(partitions)
    }
}

impl ResetSummary {
    fn of(plan: Vec<PartitionReset>, committed: &Offsets) -> Self {
        let mut summary = Self::default();
        for PartitionReset { partition, start, end, wanted, offset: new } in plan {
            let old = committed.get(&partition).copied();
            // Only records that still exist can be skipped.
            let distance = old.map_or(0, |old| new - old.max(start).min(end));
            summary.skipped += distance.max(0);
            summary.read_again += (-distance).max(0);
            summary.adjusted += usize::from(wanted != Some(new));
            let NamedPartition { topic, index: partition } = partition;
            summary.offsets.push(OffsetChange { topic, partition, old, new });
        }
        summary
    }

    fn loss(&self, kind: GroupKind) -> String {
        let records = |count| format!("{count} record{}", if count == 1 { "" } else { "s" });
        let mut loss = "The group's current offsets are overwritten.".to_owned();
        if self.skipped > 0 {
            loss += &format!(" It skips {}.", records(self.skipped));
        }
        if self.read_again > 0 {
            loss += &format!(" It reads {} again.", records(self.read_again));
        }
        if self.offsets.iter().any(|it| it.old.is_none()) {
            loss += " Where it has no offset yet, it skips all records before the new one.";
        }
        loss + match kind {
            GroupKind::Share => " Acknowledgements and delivery counts are lost.",
            GroupKind::Streams => " The application's state stores are not reset.",
            GroupKind::Classic | GroupKind::Consumer => "",
        }
    }
}

impl From<ResetError> for ApiError {
    fn from(error: ResetError) -> Self {
        match error {
            ResetError::Request(error) => error.into(),
            ResetError::NothingToShift(partition) => {
                Self::invalid(format!("The group has no offset in {partition} to shift."))
                    .remedy("Choose other partitions, or another target.")
            }
        }
    }
}

/// The coordinator would reset the permitted topics and refuse the others, which would leave half a reset. A reset that it refuses as a
/// whole is sent to it, so that the audit log has the attempt.
fn require_read(
    call: &Call<'_>,
    group: &str,
    partitions: &[NamedPartition],
) -> Result<(), ApiError> {
    let mut topics: Vec<_> = partitions.iter().map(|it| it.topic.as_str()).collect();
    topics.dedup();
    let permitted = call.permitted(Operation::Read, Resource::Topic, &topics)?;
    let may_read_group = call.may(Operation::Read, Resource::Group, group)?;
    let missing = match permitted.iter().position(|it| !it) {
        Some(index) if call.is_preview || (may_read_group && permitted.contains(&true)) => {
            format!("the topic {}", topics[index])
        }
        None if call.is_preview && !may_read_group => "the group".to_owned(),
        _ => return Ok(()),
    };
    Err(ApiError::forbidden(format!("The reset needs the permission Read on {missing}.")))
}

fn new_offsets(changes: &[OffsetChange]) -> Offsets {
    let mut offsets = Offsets::new();
    offsets.extend(changes.iter().map(|it| (NamedPartition::new(&it.topic, it.partition), it.new)));
    offsets
}

/// Formats milliseconds since 1970 as in ISO 8601.
fn utc(ms: i64) -> String {
    let (mut year, mut month, mut day) = (1970, 1, ms / 86_400_000 + 1);
    loop {
        let days = match month {
            2 => 28 + i64::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        };
        if day <= days {
            break;
        }
        (year, month, day) = (year + month / 12, month % 12 + 1, day - days);
    }
    let (hour, minute, second) = (ms / 3_600_000 % 24, ms / 60_000 % 60, ms / 1_000 % 60);
    format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{:03}Z", ms % 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_in_utc() {
        assert_eq!(utc(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(utc(1_709_210_096_007), "2024-02-29T12:34:56.007Z");
        assert_eq!(utc(TIME_MS_MAX - 1), "8999-12-31T23:59:59.999Z");
    }
}
