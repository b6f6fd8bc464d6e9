//! The settings and the replicas of topics.

use millrace_admin::configs::{ConfigEntries, config_value};
use millrace_admin::findings::{Report, Severity};
use millrace_admin::survey::Survey;
use millrace_base::limits::BATCH_BYTES_MAX;
use millrace_config::describe::ConfigSource;
use millrace_metadata::MetadataImage;
use millrace_metadata::configs::ResourceKind;
use millrace_metadata::image_builder::ImageBuilder;
use millrace_metadata::record::{Config, MetadataRecord};
use millrace_metadata::support::table::{self, Handling, Kind};
use millrace_metadata::support::{is_tiered, topic_refusal};

const TOPICS: &str = "topics";
/// It has no effect on a broker, but controllers of both products honour it.
const OF_CONTROLLERS: &str = "unclean.leader.election.enable";

/// Returns a topic that uses tiered storage, if there is one.
pub(super) fn check(survey: &mut Survey<'_>, report: &mut Report) -> Option<String> {
    let dirs = survey.log_dirs();
    survey.check_hidden_topics(&dirs, TOPICS, report);
    let names: Vec<_> = survey.metadata.topics.keys().cloned().collect();
    let mut tiered = None;
    let read = survey.topic_configs(&names, None, &mut |topic, entries| {
        if check_topic(&topic, &entries, report) {
            tiered = Some(topic);
        }
    });
    report.or_fail(TOPICS, read);
    for (name, topic) in survey.metadata.topics.iter().filter(|_| survey.brokers.len() > 1) {
        if topic.partitions.iter().any(|it| it.replica_nodes.len() == 1) {
            report
                .add(
                    Severity::Warning,
                    TOPICS,
                    "topics with one replica are offline while their broker is replaced",
                )
                .item(name)
                .remedy("raise their replication factor with `millrace-tools rebalance`");
        }
    }
    tiered
}

/// Returns whether the topic is tiered. The settings of each broker decide whether it has a store.
fn check_topic(topic: &str, entries: &ConfigEntries, report: &mut Report) -> bool {
    let mut builder = ImageBuilder::new(&MetadataImage::default());
    for entry in entries.iter().filter(|it| it.config_source == ConfigSource::Topic as i8) {
        let applied = builder.apply(MetadataRecord::Config(Config {
            resource_type: ResourceKind::TOPIC.0,
            resource_name: topic.into(),
            name: entry.name.clone(),
            value: entry.value.clone(),
        }));
        report.or_fail(TOPICS, applied);
        let reason = match table::handling(Kind::TopicSetting, &entry.name) {
            Some(Handling::NoEffect(reason)) if entry.name != OF_CONTROLLERS => reason,
            None if entry.name == "message.timestamp.difference.max.ms" => {
                let message = format!("as in Kafka 4, {} no longer applies", entry.name);
                let remedy = "set message.timestamp.before.max.ms and message.timestamp.after.max.ms instead";
                report.add(Severity::Warning, TOPICS, message).item(topic).remedy(remedy);
                continue;
            }
            None => "It is unknown.",
            Some(_) => continue,
        };
        report.add(Severity::NoEffect, TOPICS, format!("{}: {reason}", entry.name)).item(topic);
    }
    if let Some(refusal) = topic_refusal(&builder.image().configs, topic, true) {
        report.add(Severity::Refused, TOPICS, refusal).item(topic);
    }
    let batch_bytes = config_value(entries, "max.message.bytes").and_then(|it| it.parse().ok());
    if batch_bytes > Some(BATCH_BYTES_MAX) {
        let message =
            format!("a batch has at most {BATCH_BYTES_MAX} bytes, whatever max.message.bytes says");
        let remedy = "keep partitions with a larger one on Kafka (docs/concepts/differences.md#records-and-topics)";
        report.add(Severity::Differs, TOPICS, message).item(topic).remedy(remedy);
    }
    is_tiered(&builder.image().configs, topic)
}

#[cfg(test)]
mod tests {
    use millrace_protocol::messages::describe_configs::DescribeConfigsResponseConfig;

    use super::*;

    #[test]
    fn settings_of_a_topic_get_the_verdict_of_the_broker() {
        for (name, value, expected) in [
            ("remote.storage.enable", "true", None),
            ("remote.storage.enable", "false", None),
            ("cleanup.policy", "archive", Some(Severity::Refused)),
            ("max.message.bytes", "200000000", Some(Severity::Differs)),
            ("preallocate", "true", Some(Severity::NoEffect)),
            ("message.timestamp.difference.max.ms", "1", Some(Severity::Warning)),
            (OF_CONTROLLERS, "true", None),
        ] {
            let entry = DescribeConfigsResponseConfig {
                name: name.into(),
                value: Some(value.into()),
                config_source: ConfigSource::Topic as i8,
                ..Default::default()
            };
            let mut report = Report::default();
            let is_tiered = check_topic("orders", &vec![entry], &mut report);
            assert_eq!(is_tiered, (name, value) == ("remote.storage.enable", "true"));
            assert!(expected.map_or(report.headline().is_none(), |it| report.has(it)), "{name}");
        }
    }
}
