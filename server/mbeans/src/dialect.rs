//! The ways to name an attribute in Prometheus.

use crate::bean::Attribute;
use crate::exporter::Rules;
use crate::series::{Series, safe_name};

/// Decides which attributes have a series, and its name and labels.
#[derive(Debug)]
pub enum Dialect {
    /// The names that Strimzi's dashboards and alerts use.
    Strimzi,
    /// Those of a file of the JMX exporter.
    Exporter(Box<Rules>),
}

impl Dialect {
    /// `value` is the attribute as Java prints it. Sets `reads_value` if another value could have another result.
    pub(crate) fn series(
        &mut self,
        attribute: Attribute<'_>,
        value: &str,
        reads_value: &mut bool,
    ) -> Option<Series> {
        match self {
            Self::Strimzi => {
                let mut series = strimzi_series(attribute)?;
                if attribute.name == "current-state" {
                    series.labels.push(("current_state".to_owned(), value.to_owned()));
                    series.value = Some(1.0);
                }
                Some(series)
            }
            Self::Exporter(rules) => rules.series(attribute, value, reads_value),
        }
    }
}

fn strimzi_series(attribute: Attribute<'_>) -> Option<Series> {
    let Attribute { bean, name, .. } = attribute;
    let type_name = match bean.type_name {
        "GroupMetadataManager" | "group-coordinator-metrics" => return None,
        "raft-metrics" => "raftmetrics",
        "broker-metadata-metrics" => "brokermetadatametrics",
        other => other,
    };
    let quantile = name.strip_suffix("thPercentile");
    let share = bean.name.strip_suffix("Percent").filter(|_| attribute.tag_values.is_empty());
    let (stem, suffix) = match (name, share, bean.name.strip_suffix("PerSec")) {
        ("connections", ..) => (name, "_software"),
        ("Value" | "MeanRate", Some(stem), _) => (stem, "_percent"),
        ("Count", _, Some(stem)) => (stem, "_total"),
        ("Count", ..) => (bean.name, "_count_total"),
        _ if name == "Value" || bean.is_plain() || quantile.is_some() => (bean.name, ""),
        _ => return None,
    };
    let name = safe_name(&[bean.domain, "_", type_name, "_", stem, suffix].concat(), true);
    let tags = attribute.tags().map(|(key, value)| (key.to_owned(), value.to_owned()));
    let quantile = quantile.map(|digits| ("quantile".to_owned(), format!("0.{digits}")));
    Some(Series {
        metric_type: if name.ends_with("_total") { "counter" } else { "gauge" },
        name,
        help: None,
        labels: tags.chain(quantile).collect(),
        value: None,
        factor: 1.0,
    })
}
