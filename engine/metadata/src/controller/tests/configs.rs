//! Calls that alter configurations.

use super::*;
use crate::configs::{ConfigResource, ResourceKind};
use crate::controller::call::{
    AlterConfigResult, AlterConfigs, ConfigChange, IncrementalAlterConfigs, ResourceChanges,
    ResourceValues,
};

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

fn change(name: &str, op: i8, value: Option<&str>) -> ConfigChange {
    ConfigChange { name: name.into(), op, value: value.map(ToOwned::to_owned) }
}

fn resource(kind: ResourceKind, name: &str, changes: Vec<ConfigChange>) -> ResourceChanges {
    ResourceChanges { kind: kind.0, name: name.into(), changes }
}

fn outcome(results: &[AlterConfigResult]) -> Vec<String> {
    let one =
        |one: &AlterConfigResult| one.result.as_ref().map_or_else(describe, |()| "ok".to_owned());
    results.iter().map(one).collect()
}

impl Harness {
    fn alter(&mut self, resources: Vec<ResourceChanges>, validate_only: bool) -> Vec<String> {
        outcome(&self.call(IncrementalAlterConfigs { resources, validate_only }))
    }

    fn alter_topic(&mut self, changes: Vec<ConfigChange>) -> String {
        self.alter(vec![resource(ResourceKind::TOPIC, "a", changes)], false).remove(0)
    }

    fn replace(&mut self, name: &str, values: &[(&str, Option<&str>)]) -> String {
        let own = |(name, value): &(&str, Option<&str>)| {
            ((*name).to_owned(), value.map(ToOwned::to_owned))
        };
        let values = values.iter().map(own).collect();
        let resources =
            vec![ResourceValues { kind: ResourceKind::TOPIC.0, name: name.into(), values }];
        outcome(&self.call(AlterConfigs { resources, validate_only: false })).remove(0)
    }

    fn topic_configs(&self) -> ConfigMap {
        self.image.configs.get_topic("a").map(|map| (**map).clone()).unwrap_or_default()
    }
}

fn host() -> Harness {
    let mut host = Harness::new();
    host.create(topic("a", 1, 1)).unwrap();
    host
}

#[test]
fn incremental_changes_apply_to_the_current_value() {
    let mut host = host();
    type Values<'a> = &'a [(&'a str, &'a str)];
    let steps: [(Vec<ConfigChange>, Values<'_>); 7] = [
        (vec![change("retention.ms", SET, Some("7"))], &[("retention.ms", "7")]),
        (
            vec![change("cleanup.policy", APPEND, Some("compact"))],
            &[("cleanup.policy", "delete,compact"), ("retention.ms", "7")],
        ),
        (
            vec![change("cleanup.policy", APPEND, Some("compact,delete"))],
            &[("cleanup.policy", "delete,compact"), ("retention.ms", "7")],
        ),
        (
            vec![change("cleanup.policy", SUBTRACT, Some("delete"))],
            &[("cleanup.policy", "compact"), ("retention.ms", "7")],
        ),
        (vec![change("retention.ms", DELETE, None)], &[("cleanup.policy", "compact")]),
        (vec![change("segment.ms", DELETE, None)], &[("cleanup.policy", "compact")]),
        (vec![change("cleanup.policy", DELETE, Some("ignored"))], &[]),
    ];
    for (changes, expected) in steps {
        assert_eq!(host.alter_topic(changes.clone()), "ok", "{changes:?}");
        assert_eq!(host.topic_configs(), config_map(expected), "{changes:?}");
    }
}

#[test]
fn unchanged_values_are_written_for_brokers_but_not_for_topics() {
    let mut host = host();
    host.alter_topic(vec![change("retention.ms", SET, Some("7"))]);
    let written = host.batches_written;
    assert_eq!(host.alter_topic(vec![change("retention.ms", SET, Some("7"))]), "ok");
    assert_eq!(host.batches_written, written);
    for (i, name) in ["", "1", ""].into_iter().enumerate() {
        let changes = vec![change("num.io.threads", SET, Some("4"))];
        let results = host.alter(vec![resource(ResourceKind::BROKER, name, changes)], false);
        assert_eq!(results, ["ok"]);
        assert_eq!(host.batches_written, written + i + 1);
    }
    let default = host.image.configs.get(&ConfigResource::broker("")).unwrap();
    assert_eq!(**default, config_map(&[("num.io.threads", "4")]));
    let changes = vec![change("ssl.protocols", APPEND, Some("TLSv1.2"))];
    host.alter(vec![resource(ResourceKind::BROKER, "1", changes)], false);
    let own = host.image.configs.get(&ConfigResource::broker("1")).unwrap();
    assert_eq!(own["ssl.protocols"], "TLSv1.3,TLSv1.2");
}

#[test]
fn invalid_changes_are_rejected_with_kafkas_messages() {
    let mut host = host();
    let long = "x".repeat(32_768);
    let topic = |changes| resource(ResourceKind::TOPIC, "a", changes);
    let broker =
        |name| resource(ResourceKind::BROKER, name, vec![change("num.io.threads", SET, Some("4"))]);
    let retention = || vec![change("retention.ms", SET, Some("7"))];
    let cases = [
        (
            topic(vec![change("nonsense", SET, Some("1"))]),
            "InvalidConfig: Unknown topic config name: nonsense",
        ),
        (
            topic(vec![change("retention.ms", APPEND, Some("1"))]),
            "InvalidConfig: Can't APPEND to key retention.ms because its type is not LIST.",
        ),
        (
            topic(vec![change("nonsense", SUBTRACT, Some("1"))]),
            "InvalidConfig: Can't SUBTRACT to key nonsense because its type is not LIST.",
        ),
        (
            topic(vec![change("retention.ms", 9, Some("1"))]),
            "InvalidRequest: Unknown operations type 9",
        ),
        (
            topic(vec![change("retention.ms", SET, None), change("segment.ms", APPEND, None)]),
            "InvalidRequest: Null value not supported for : retention.ms, segment.ms",
        ),
        (
            topic([retention(), retention()].concat()),
            "InvalidRequest: Error due to duplicate config keys",
        ),
        (
            topic(vec![change("cleanup.policy", SET, Some(&long))]),
            "InvalidConfig: The configuration value cannot be added because it exceeds the \
            maximum value size of 32767 bytes.",
        ),
        (
            resource(ResourceKind::TOPIC, "b", retention()),
            "UnknownTopicOrPartition: The topic 'b' does not exist.",
        ),
        (
            resource(ResourceKind::TOPIC, "", retention()),
            "InvalidRequest: Default topic resources are not allowed.",
        ),
        (resource(ResourceKind(99), "a", retention()), "InvalidRequest: Unknown resource type 99"),
        (broker("2"), "InvalidRequest: Unexpected broker id, expected 1, but received 2"),
        (broker("one"), "InvalidRequest: Node id must be an integer, but it is: one"),
        (
            resource(ResourceKind::BROKER, "1", retention()),
            "InvalidRequest: Cannot update these configs dynamically: Set(retention.ms)",
        ),
    ];
    let written = host.batches_written;
    for (resource, error) in cases {
        assert_eq!(host.alter(vec![resource], false), [error]);
    }
    let bad_value = host.alter_topic(vec![change("retention.ms", SET, Some("soon"))]);
    assert!(bad_value.starts_with("InvalidConfig: "), "{bad_value}");
    assert_eq!(host.batches_written, written);
}

#[test]
fn resources_of_a_call_succeed_or_fail_independently() {
    let mut host = host();
    host.create(topic("b", 1, 1)).unwrap();
    let set = |name, value| {
        resource(ResourceKind::TOPIC, name, vec![change("retention.ms", SET, Some(value))])
    };
    let resources = vec![set("a", "1"), set("b", "bad"), set("c", "1")];
    let expected = |results: Vec<String>| {
        assert_eq!(results[0], "ok");
        assert!(results[1].starts_with("InvalidConfig"));
        assert!(results[2].starts_with("UnknownTopicOrPartition"));
    };
    expected(host.alter(resources.clone(), true));
    assert!(host.topic_configs().is_empty());
    expected(host.alter(resources, false));
    assert_eq!(host.topic_configs(), config_map(&[("retention.ms", "1")]));
    let duplicates = host.alter(vec![set("a", "2"), set("a", "3")], false);
    assert_eq!(duplicates, ["InvalidRequest: Each resource must appear at most once."; 2]);
}

#[test]
fn replacing_a_configuration_removes_the_other_values() {
    let mut host = host();
    assert_eq!(host.replace("a", &[("retention.ms", Some("1")), ("segment.ms", Some("2"))]), "ok");
    assert_eq!(host.replace("a", &[("segment.ms", Some("3"))]), "ok");
    assert_eq!(host.topic_configs(), config_map(&[("segment.ms", "3")]));
    let null = host.replace("a", &[("segment.ms", None)]);
    assert_eq!(null, "InvalidRequest: Null value not supported for : segment.ms");
    assert_eq!(host.replace("a", &[]), "ok");
    assert!(host.topic_configs().is_empty());
    assert!(host.replace("z", &[]).starts_with("UnknownTopicOrPartition"));
}

#[test]
fn defaults_of_the_broker_apply_to_the_validation_of_topics() {
    let mut host = host();
    let lag = |kind, name, key, value| resource(kind, name, vec![change(key, SET, Some(value))]);
    let topic = |value| lag(ResourceKind::TOPIC, "a", "min.compaction.lag.ms", value);
    let broker = |value| lag(ResourceKind::BROKER, "", "log.cleaner.max.compaction.lag.ms", value);
    assert_eq!(host.alter(vec![topic("9")], true), ["ok"]);
    assert_eq!(host.alter(vec![broker("8")], false), ["ok"]);
    let refused = host.alter(vec![topic("9")], true).remove(0);
    assert!(refused.starts_with("InvalidConfig: conflict topic config setting"), "{refused}");
}
