//! The series that nodes can have in a dialect.

use millrace_protocol::{ApiKey, ErrorCode};

use crate::bean::{Attribute, Group};
use crate::dialect::Dialect;
use crate::series::Series;
use crate::snapshot::Readings;
use crate::table::{
    ErrorBeans, FetcherBeans, GROUPS, RequestStageBeans, RequestTimeBeans, STAGED_REQUESTS,
    TopicBeans,
};

/// Stands for any topic, partition or other value. Patterns for words and for numbers both match it.
const ANY: &str = "987654321";
/// The metrics of the exporter that come from no MBean, and that millrace has too.
const OF_PROCESS: [&str; 6] = [
    "process_cpu_seconds_total",
    "process_max_fds",
    "process_open_fds",
    "process_resident_memory_bytes",
    "process_start_time_seconds",
    "process_threads",
];
/// How the names of the metrics of a Kafka node usually begin.
const PREFIXES: &str = "java_ jmx_ jvm_ process_ kafka_cluster_ kafka_controller_ kafka_coordinator_ kafka_log_ kafka_network_ \
                        kafka_server_ kafka_tier_ kafka_utils_";

/// The requests that only controllers get.
const UNTIMED: &str = "AllocateProducerIds AlterPartition AssignReplicasToDirs BeginQuorumEpoch BrokerHeartbeat BrokerRegistration \
                       ControllerRegistration EndQuorumEpoch Envelope FetchSnapshot UpdateRaftVoter Vote";

/// Answers whether a selector of PromQL can find a series.
#[derive(Debug)]
pub struct Catalog {
    series: Vec<Series>,
}

impl Catalog {
    /// Applies a dialect to the whole table.
    #[must_use]
    pub fn new(mut dialect: Dialect) -> Self {
        let mut series = Vec::new();
        for group in GROUPS {
            for tag_values in &examples(group) {
                for bean in group.beans {
                    for name in bean.attributes() {
                        let attribute = Attribute { group, bean, tag_values, name };
                        let value = if *name == "current-state" { ANY } else { "1" };
                        series.extend(dialect.series(attribute, value, &mut false));
                    }
                }
            }
        }
        Self { series }
    }

    /// Whether a series can have this name and these values of labels. Prometheus may add labels, so unknown ones match.
    /// `None` if the metric seems to come from another program.
    #[must_use]
    pub fn has(&self, name: &str, labels: &[(String, String)]) -> Option<bool> {
        let mut named = self.series.iter().filter(|series| fits(&series.name, name)).peekable();
        if named.peek().is_none() {
            let is_of_node =
                PREFIXES.split(' ').any(|it| name.to_ascii_lowercase().starts_with(it));
            return is_of_node.then(|| OF_PROCESS.contains(&name));
        }
        let allows = |(key, own): &(String, String)| {
            labels.iter().all(|it| it.0 != *key || fits(own, &it.1))
        };
        // Prometheus adds no such label, and the metadata log has no series.
        let lacks = |series: &Series, (key, value): &(String, String)| {
            ["topic", "partition"].contains(&key.as_str())
                && !value.is_empty()
                && (value == "__cluster_metadata" || series.labels.iter().all(|it| it.0 != *key))
        };
        Some(named.any(|series| {
            series.labels.iter().all(allows) && !labels.iter().any(|it| lacks(series, it))
        }))
    }
}

fn fits(example: &str, text: &str) -> bool {
    match example.split_once(ANY).zip(example.rsplit_once(ANY)) {
        Some(((start, _), (_, end))) => text.starts_with(start) && text.ends_with(end),
        None => example == text,
    }
}

/// The values of the tags of a group. The last tag is listed if Kafka has further values.
fn examples(group: &Group) -> Vec<Vec<String>> {
    let apis = || ApiKey::ALL.iter().map(|api| api.spec().name).chain(STAGED_REQUESTS);
    if group.tags == ["request", "version"] {
        return apis().map(|name| vec![name.to_owned(), ANY.to_owned()]).collect();
    }
    let last = match group.name {
        name if name == FetcherBeans::GROUP.name => vec!["Replica"],
        name if name == RequestTimeBeans::GROUP.name => {
            apis().filter(|name| !UNTIMED.split(' ').any(|it| it == *name)).collect()
        }
        name if name == TopicBeans::GROUP.name => vec![ANY, ""],
        name if name == RequestStageBeans::GROUP.name => STAGED_REQUESTS.into(),
        name if name == ErrorBeans::GROUP.name => {
            let codes = (-1..=i16::MAX).filter(|code| *code != 0);
            codes.filter_map(ErrorCode::from_code).map(ErrorCode::name).collect()
        }
        _ => vec![ANY],
    };
    let with = |last: &str| {
        let values = (0..group.tags.len()).rev().map(|left| if left == 0 { last } else { ANY });
        values.map(str::to_owned).collect()
    };
    last.into_iter().map(with).collect()
}
