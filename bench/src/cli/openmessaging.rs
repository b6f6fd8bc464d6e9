//! Converts workload files of the OpenMessaging Benchmark to flags.
//!
//! Several topics become one topic with the partitions, producers and consumers of all of them. `payloadFile` is
//! ignored; payloads are generated.

use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, Error, IgnoredAny, MapAccess, Visitor};
use serde_yaml_ng::{Mapping, Value};

/// More than exist.
const SETTINGS_MAX: usize = 64;

/// Settings without an equivalent: names, payload files, and the search for the maximum rate.
const IGNORED_SETTINGS: [&str; 13] = [
    "name",
    "randomBytesRatio",
    "randomizedPayloadPoolSize",
    "payloadFile",
    "messageRateReceivedForSubscription",
    "producerStartRate",
    "acceptableBacklog",
    "producerIncrementRate",
    "producerIncrementSeconds",
    "backlogDrainRatio",
    "producerPauseBeforeDrain",
    "producerPauseDuringDrain",
    "logIntervalMillis",
];

/// Unknown settings are rejected, because they are probably misspelled.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct WorkloadFile {
    topics: u64,
    partitions_per_topic: u64,
    message_size: u64,
    use_randomized_payloads: bool,
    key_distributor: String,
    subscriptions_per_topic: u64,
    producers_per_topic: u64,
    consumer_per_subscription: u64,
    producer_rate: f64,
    #[serde(rename = "consumerBacklogSizeGB")]
    consumer_backlog_size_gb: f64,
    test_duration_minutes: f64,
    warmup_duration_minutes: f64,
}

impl Default for WorkloadFile {
    fn default() -> Self {
        Self {
            topics: 1,
            partitions_per_topic: 1,
            message_size: 1024,
            use_randomized_payloads: false,
            key_distributor: "NO_KEY".into(),
            subscriptions_per_topic: 1,
            producers_per_topic: 1,
            consumer_per_subscription: 1,
            producer_rate: 0.0,
            consumer_backlog_size_gb: 0.0,
            test_duration_minutes: 1.0,
            warmup_duration_minutes: 1.0,
        }
    }
}

/// Converts numbers and booleans that are quoted, or in the notation of YAML 1.1: `10_000`, `yes`.
fn unquote(value: &mut Value) {
    let Some(text) = value.as_str().map(|text| text.trim().to_ascii_lowercase()) else { return };
    match text.as_str() {
        "true" | "yes" | "on" => *value = Value::Bool(true),
        "false" | "no" | "off" => *value = Value::Bool(false),
        _ => {
            if let Ok(number) = text.replace('_', "").parse() {
                *value = Value::Number(number);
            }
        }
    }
}

/// The settings as texts. Lists and mappings are not read, because aliases can expand them without limit.
#[derive(Default)]
struct Settings(Mapping);

impl<'de> Deserialize<'de> for Settings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for Settings {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("settings with their values")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<Self, A::Error> {
        while let Some(name) = entries.next_key::<String>()? {
            if IGNORED_SETTINGS.contains(&name.as_str()) {
                entries.next_value::<IgnoredAny>()?;
            } else if self.0.contains_key(&name) {
                return Err(Error::custom(format!("{name} is set twice")));
            } else if self.0.len() == SETTINGS_MAX {
                return Err(Error::custom("it has too many settings"));
            } else {
                self.0.insert(name.into(), entries.next_value::<String>()?.into());
            }
        }
        Ok(self)
    }
}

pub fn to_flags(text: &str) -> Result<Vec<String>, String> {
    let read: Result<Option<Settings>, _> = serde_yaml_ng::from_str(text);
    let Settings(mut settings) = read.map_err(|error| error.to_string())?.unwrap_or_default();
    settings.values_mut().for_each(unquote);
    // Errors name the setting only if they come from a text.
    let plain = serde_yaml_ng::to_string(&settings).map_err(|error| error.to_string())?;
    let file: WorkloadFile = serde_yaml_ng::from_str(&plain).map_err(|error| {
        let error = error.to_string();
        error.split(" at line ").next().unwrap_or_default().to_owned()
    })?;
    if file.topics == 0 || file.partitions_per_topic == 0 {
        return Err("topics and partitionsPerTopic must be at least 1".into());
    }
    let rate = if file.producer_rate > 0.0 {
        file.producer_rate.to_string()
    } else {
        "max".to_owned() // With 0, the OpenMessaging Benchmark searches for the maximum rate.
    };
    let keys = match file.key_distributor.to_ascii_uppercase().as_str() {
        "NO_KEY" => "none",
        "KEY_ROUND_ROBIN" | "RANDOM_NANO" => "uniform:1M",
        other => return Err(format!("unknown keyDistributor {other}")),
    };
    let groups = file.subscriptions_per_topic;
    let consumers = file.consumer_per_subscription.saturating_mul(file.topics);
    let payload = if file.use_randomized_payloads { "random" } else { "json" };
    let mut flags = vec![
        format!("--rate={rate}"),
        format!("--partitions={}", file.topics.saturating_mul(file.partitions_per_topic)),
        format!("--record-size={}", file.message_size),
        format!("--producers={}", file.topics.saturating_mul(file.producers_per_topic)),
        format!("--consumers={consumers}"),
        format!("--groups={}", if consumers > 0 { groups } else { 0 }),
        format!("--keys={keys}"),
        format!("--payload={payload}"),
        format!("--duration={}m", file.test_duration_minutes),
        format!("--warmup={}m", file.warmup_duration_minutes),
    ];
    if file.consumer_backlog_size_gb > 0.0 {
        flags.push(format!("--prefill={}GB", file.consumer_backlog_size_gb));
        flags.push("--read-from=earliest".into());
    }
    Ok(flags)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workload_file_is_converted_to_flags() {
        let text = "name: 1 producer / 1 consumers on 1 topic\n\ntopics: 1\npartitionsPerTopic: 10\nkeyDistributor: \"NO_KEY\"\nmessageSize: 1024\npayloadFile: \"payload/payload-1Kb.data\"\nsubscriptionsPerTopic: 1\nconsumerPerSubscription: 2\nproducersPerTopic: 4\nproducerRate: 50000\nconsumerBacklogSizeGB: 0\ntestDurationMinutes: 5\n";
        let flags = to_flags(text).expect("a valid file");
        for flag in [
            "--rate=50000",
            "--partitions=10",
            "--producers=4",
            "--consumers=2",
            "--groups=1",
            "--duration=5m",
        ] {
            assert!(flags.contains(&flag.to_owned()), "{flag} in {flags:?}");
        }
        assert!(super::to_flags("topics: many").is_err());
        assert!(super::to_flags("keyDistributor: OTHER").is_err());
        assert!(super::to_flags("").is_ok_and(|flags| flags.contains(&"--rate=max".to_owned())));
        let error =
            super::to_flags("topics: 1\npartitionsPerTopc: 2\n").expect_err("an unknown setting");
        assert!(error.contains("partitionsPerTopc") && error.contains("partitionsPerTopic"));
    }

    #[test]
    fn aliases_do_not_multiply() {
        let lists: String =
            (1..30).map(|n| format!(", &a{n} [*a{0}, *a{0}, *a{0}]", n - 1)).collect();
        let ignored = format!("name: [&a0 x{lists}]");
        assert_eq!(to_flags(&ignored), to_flags(""));
        let error = to_flags(&format!("{ignored}\ntopics: *a29")).expect_err("a list");
        assert!(error.starts_with("topics: "), "{error}");
        let many: String = (0..100).map(|n| format!("\nk{n}: *a0")).collect();
        assert!(to_flags(&(ignored + &many)).is_err_and(|it| it.contains("too many settings")));
        assert!(to_flags("topics: 1\ntopics: 2").is_err_and(|it| it.contains("set twice")));
        assert_eq!(
            to_flags("topics: &a 0x10\nmessageSize: *a\nproducerRate: 1e3"),
            Ok(to_flags("topics: 16\nmessageSize: 16\nproducerRate: 1000").expect("a valid file"))
        );
    }

    #[test]
    fn quotes_and_letter_case_do_not_matter() {
        let plain = "messageSize: 10000\nuseRandomizedPayloads: true\nkeyDistributor: RANDOM_NANO";
        let typed =
            "messageSize: '10_000'\nuseRandomizedPayloads: Yes\nkeyDistributor: random_nano";
        assert_eq!(to_flags(typed), Ok(to_flags(plain).expect("a valid file")));
        let error = to_flags("topics: 1\nmessageSize: 1 KB").expect_err("not a number");
        assert!(error.starts_with("messageSize: "), "{error}");
    }
}
