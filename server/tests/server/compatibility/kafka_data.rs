//! The table of what Kafka writes or lets operators configure is complete, and agrees with the code that acts on it.

use std::sync::Arc;

use millrace::config::definitions::{self, Status};
use millrace::config::dynamic::ServerProperties;
use millrace::config::{HostEnvironment, load};
use millrace::document::kafka_data;
use millrace_engine::log::file_names::FileKind;
use millrace_metadata::bootstrap::SUPPORTED_FEATURES;
use millrace_metadata::broker_config::{BrokerOverrides, DynamicBrokerConfig};
use millrace_metadata::features::KRAFT_VERSION;
use millrace_metadata::record::MetadataRecord;
use millrace_metadata::support::table::{ANY_OTHER, Handling, Kind, TABLE, handling};
use millrace_metadata::topic_config;

fn names(kind: Kind) -> Vec<&'static str> {
    let rows = TABLE.iter().filter(|(of, _)| *of == kind).flat_map(|(_, rows)| *rows);
    let names = rows.flat_map(|(names, _)| *names).copied();
    sorted(names.filter(|name| *name != ANY_OTHER))
}

fn sorted(names: impl IntoIterator<Item = &'static str>) -> Vec<&'static str> {
    let mut names: Vec<_> = names.into_iter().collect();
    names.sort_unstable();
    names
}

#[test]
fn documentation_is_up_to_date() {
    super::check_page("reference/kafka-data.md", &kafka_data::markdown());
}

#[test]
fn every_record_type_and_topic_setting_has_exactly_one_row() {
    assert_eq!(names(Kind::Record), sorted(MetadataRecord::NAMES.iter().copied()));
    let settings = topic_config::DEFINITIONS.iter().map(|setting| setting.name);
    assert_eq!(names(Kind::TopicSetting), sorted(settings));
}

#[test]
fn features_are_refused_unless_they_are_supported() {
    let is_accepted =
        |name: &&str| !matches!(handling(Kind::Feature, name), Some(Handling::Refused(_)));
    let supported = SUPPORTED_FEATURES.iter().map(|(name, ..)| *name).chain([KRAFT_VERSION]);
    assert_eq!(sorted(names(Kind::Feature).into_iter().filter(is_accepted)), sorted(supported));
}

#[test]
fn every_file_of_a_segment_has_a_row() {
    for kind in FileKind::ALL {
        let name = format!("00000000000000000000{}", kind.suffix());
        assert!(matches!(handling(Kind::File, &name), Some(Handling::Honoured(_))), "{name}");
    }
}

#[test]
fn every_broker_setting_that_is_not_implemented_has_a_row() {
    for setting in definitions::all() {
        let (name, row) = (setting.name, handling(Kind::BrokerSetting, setting.name));
        let is_consistent = match setting.status {
            Status::Supported | Status::Cluster(_) | Status::Controller(_) => {
                matches!(row, None | Some(Handling::Honoured(_) | Handling::HonouredOrRefused(_)))
            }
            Status::Ignored(_) => matches!(row, None | Some(Handling::NoEffect(_))),
            Status::Unsupported(_) => {
                matches!(
                    row,
                    Some(Handling::NoEffect(_) | Handling::Reported(_) | Handling::Refused(_))
                )
            }
            Status::Refused(_) => matches!(row, Some(Handling::Refused(_))),
        };
        assert!(is_consistent, "{name} is {:?}, but its row is {row:?}", setting.status);
    }
}

#[test]
fn dynamic_settings_are_refused_if_access_or_retention_depends_on_them() {
    let environment = HostEnvironment { cores: 1, host_name: None };
    let loaded =
        load(b"listeners=PLAINTEXT://127.0.0.1:9092", &[], &environment).expect("it is valid");
    let properties = ServerProperties(Arc::new(loaded.config));
    let providers = ("config.providers", "file");
    for (values, cause) in [
        (&[("listeners", "SSL://127.0.0.1:9092")][..], Some("listeners=SSL")),
        (&[("listener.security.protocol.map", "PLAINTEXT:SASL_SSL")], Some("protocol.map")),
        (
            &[providers, ("log.retention.ms", "${file:/etc/kafka:retention}")],
            Some("log.retention.ms"),
        ),
        (&[("listeners", "PLAINTEXT://127.0.0.1:9092"), ("num.io.threads", "3")], None),
        (&[providers, ("ssl.key.password", "${file:/etc/kafka:key}"), ("unknown", "1")], None),
    ] {
        let values = values.iter().map(|&(name, text)| (name.to_owned(), text.to_owned()));
        let overrides =
            BrokerOverrides { broker: Arc::new(values.collect()), ..Default::default() };
        match (properties.refusal(&overrides), cause) {
            (Some(message), Some(cause)) => assert!(message.contains(cause), "{message}"),
            (refusal, cause) => assert_eq!(refusal.as_deref(), cause),
        }
    }
}
