//! `--delete-internal-topic` and `--delete-all-internal-topics`.

use std::collections::{BTreeMap, BTreeSet};

use millrace_admin::groups::streams::{describe_group, source_topics, subtopologies};
use millrace_client::cluster::Cluster;
use millrace_protocol::ErrorCode;
use serde_json::json;

use super::StreamsGroupsArgs;
use crate::commands::consumer_groups::print_failure;
use crate::commands::error::{CommandError, exception, invalid};
use crate::output::Output;

/// The topics of each group that has some.
pub(super) type InternalTopics<'a> = BTreeMap<&'a str, BTreeSet<String>>;

/// Whether Kafka Streams gives such a name to a topic that it creates. Other topics in a topology may have other users.
fn has_generated_name(topic: &str, group: &str) -> bool {
    let ends = [
        "-changelog",
        "-repartition",
        "-subscription-registration-topic",
        "-subscription-response-topic",
    ];
    let numbered = topic.strip_suffix("-topic").and_then(|rest| rest.rsplit_once('-'));
    let is_of_join = numbered.is_some_and(|(rest, number)| {
        let role = rest.rsplit_once("-KTABLE-FK-JOIN-SUBSCRIPTION-");
        matches!(role, Some((_, "REGISTRATION" | "RESPONSE"))) && number.parse::<u64>().is_ok()
    });
    topic.starts_with(&format!("{group}-"))
        && (is_of_join || ends.iter().any(|end| topic.ends_with(end)))
}

/// Finds the topics that the command line selects. It has to precede the deletion of the groups.
pub(super) fn select<'a>(
    args: &StreamsGroupsArgs,
    cluster: &mut Cluster,
    groups: impl Iterator<Item = &'a String>,
    out: &mut Output<'_>,
) -> Result<InternalTopics<'a>, CommandError> {
    let (named, mut all) = (&args.delete_internal_topic, InternalTopics::new());
    for name in groups.filter(|_| args.delete_all_internal_topics || !named.is_empty()) {
        let group = describe_group(cluster, name)?;
        let sources = source_topics(&group);
        let internal = subtopologies(&group).flat_map(|part| {
            part.repartition_source_topics.iter().chain(&part.state_changelog_topics)
        });
        for topic in internal.map(|it| it.name.as_str()).filter(|it| !sources.contains(it)) {
            let is_generated = named.is_empty() && has_generated_name(topic, name);
            if is_generated || named.iter().any(|it| it == topic) {
                all.entry(name).or_default().insert(topic.to_owned());
            } else if named.is_empty() {
                let text = format!(
                    "The internal topic '{topic}' is not inferred as internal and thus will not be deleted with the group '{name}'."
                );
                print_failure(&text, out)?;
            }
        }
    }
    match named.iter().find(|topic| !all.values().any(|own| own.contains(*topic))) {
        Some(topic) => {
            invalid(format!("{topic} is no repartition or changelog topic of the group"))
        }
        None => Ok(all),
    }
}

/// Returns whether all topics are gone.
pub(super) fn delete(
    cluster: &mut Cluster,
    topics: &InternalTopics<'_>,
    out: &mut Output<'_>,
) -> Result<bool, CommandError> {
    let mut is_complete = true;
    out.set("deleted_topics", json!([]));
    for topic in topics.values().flatten() {
        match cluster.retry_with_controller(|client| client.delete_topic(topic)) {
            Ok(()) => out.push("deleted_topics", topic),
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
            Err(error) => {
                is_complete = false;
                out.error(format!(
                    "Failed to delete internal topic {topic}: {}",
                    exception(&error)
                ))?;
            }
        }
    }
    Ok(is_complete)
}

#[cfg(test)]
mod tests {
    use super::has_generated_name;

    #[test]
    fn only_names_of_kafka_streams_count_as_generated() {
        for (topic, is_generated) in [
            ("app-totals-changelog", true),
            ("app-join-subscription-response-topic", true),
            ("app-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-0000000006-topic", true),
            ("app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-copy-topic", false),
            ("app-user-registration-topic", false),
            ("other-totals-changelog", false),
        ] {
            assert_eq!(has_generated_name(topic, "app"), is_generated, "{topic}");
        }
    }
}
