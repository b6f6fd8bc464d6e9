//! `cluster-mirrors --list` and `--describe`.

use std::collections::BTreeSet;
use std::io;

use millrace_admin::admin::Admin;
use millrace_admin::mirrors;
use millrace_admin::mirrors::status::{Aborted, MirrorStatus, PartitionRow};
use millrace_protocol::messages::MillraceMirrorRequest;
use serde_json::{Value, json};

use crate::commands::error::{CommandError, invalid};
use crate::commands::table::{self, Column, or_missing};
use crate::output::Output;

/// Returns at least one mirror if the request names it.
pub(super) fn ask(
    admin: &mut Admin,
    request: &MillraceMirrorRequest,
) -> Result<Vec<MirrorStatus>, CommandError> {
    let found = mirrors::describe(&mut admin.cluster, request)?;
    if found.is_empty() && !request.mirror.is_empty() {
        return invalid("The mirror does not exist.");
    }
    Ok(found)
}

fn servers(mirror: &MirrorStatus) -> &str {
    mirror.settings.get("bootstrap.servers").and_then(Option::as_deref).unwrap_or_default()
}

fn summary(mirror: &MirrorStatus) -> Value {
    json!({
        "mirror": mirror.name, "source_cluster_id": mirror.source_id, "settings": mirror.settings,
        "patterns": mirror.patterns, "topics": Vec::from_iter(mirror.topics.keys()),
    })
}

pub(super) fn list(mirrors: &[MirrorStatus], out: &mut Output<'_>) -> io::Result<()> {
    out.extend("mirrors", mirrors.iter().map(summary));
    let columns = [
        Column::fitted("MIRROR", 10, mirrors.iter().map(|it| &it.name)),
        Column::fitted("TOPICS", 6, mirrors.iter().map(|it| it.topics.len())),
        Column::fitted("CLUSTER-ID", 10, mirrors.iter().map(|it| &it.source_id)),
        Column::fixed("BOOTSTRAP-SERVER", 0, mirrors.iter().map(servers)),
    ];
    table::print(&columns, out)
}

pub(super) fn print(mirrors: &[MirrorStatus], out: &mut Output<'_>) -> io::Result<()> {
    out.extend("mirrors", mirrors.iter().map(details));
    for mirror in mirrors {
        out.line(format!(
            "Mirror {} of cluster {} at {}",
            mirror.name,
            mirror.source_id,
            servers(mirror)
        ))?;
        let numbers = |title: &'static str, get: fn(PartitionRow<'_>) -> Option<i64>| {
            Column::fitted(title, title.len(), mirror.rows().map(get).map(or_missing))
        };
        let columns = [
            Column::fitted("TOPIC", 10, mirror.rows().map(|it| it.topic)),
            numbers("PARTITION", |it| Some(it.partition.into())),
            numbers("SOURCE-OFFSET", |it| it.source_offset),
            numbers("DESTINATION-OFFSET", |it| it.destination_offset),
            numbers("LAG", |it| it.lag),
            numbers("LAG-SECONDS", |it| it.lag_ms.map(|ms| ms / 1000)),
            Column::fixed("STATE", 0, mirror.rows().map(|it| it.state)),
        ];
        table::print(&columns, out)?;
        out.line(format!("Groups with copied offsets: {}", groups(mirror, false).len()))?;
        warnings(mirror).iter().try_for_each(|warning| out.line(format!("Warning: {warning}")))?;
    }
    Ok(())
}

fn groups(mirror: &MirrorStatus, is_local: bool) -> BTreeSet<&str> {
    let all = mirror.topics.values().flat_map(|topic| &topic.groups);
    all.filter(|group| group.is_local == is_local).map(|group| group.name.as_str()).collect()
}

fn warnings(mirror: &MirrorStatus) -> Vec<String> {
    let mut lines = mirror.problems.clone();
    for (topic, it) in mirror.partitions() {
        let name = format!("{}-{}", topic.name, it.index);
        lines.extend((!it.problem.is_empty()).then(|| format!("{name}: {}", it.problem)));
        if topic.is_stopped() && it.lag > 0 {
            lines.push(format!(
                "{name}: only the source has its offsets from {} to {}: check whether producers still write there",
                it.copied_offset, it.source_offset - 1
            ));
        }
    }
    for Aborted { topic, partition, producer, ended_in } in mirror.aborted() {
        let mut line = format!(
            "{topic}-{partition}: the stop has aborted the transaction of producer {} from offset {}",
            producer.id, producer.first_offset
        );
        line.extend((!ended_in.is_empty()).then(|| {
            format!(", which is partial if the source has committed it in {}", ended_in.join(", "))
        }));
        lines.push(line);
    }
    lines.extend(
        groups(mirror, true)
            .iter()
            .map(|it| format!("group {it} is in use in this cluster, and keeps its own offsets")),
    );
    lines
}

fn details(mirror: &MirrorStatus) -> Value {
    let aborted = mirror.aborted().into_iter().map(|it| {
        json!({
            "topic": it.topic, "partition": it.partition, "producer_id": it.producer.id,
            "first_offset": it.producer.first_offset, "ended_in": it.ended_in,
        })
    });
    let mut object = summary(mirror);
    object["partitions"] = json!(Vec::from_iter(mirror.rows()));
    object["aborted_transactions"] = aborted.collect();
    object["copied_groups"] = json!(groups(mirror, false));
    object["warnings"] = json!(warnings(mirror));
    object
}
