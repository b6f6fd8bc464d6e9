//! The dynamic settings of a broker.

use std::sync::Arc;

use millrace_admin::findings::{Report, Severity};
use millrace_config::BrokerConfig;
use millrace_config::definitions::{self, Status};
use millrace_config::dynamic::ServerProperties;
use millrace_metadata::broker_config::{BrokerOverrides, DynamicBrokerConfig};
use millrace_metadata::configs::ConfigMap;

use super::node::{Described, Values, placeholder};

pub(super) const DYNAMIC: &str = "dynamic-settings";

pub(super) fn check(config: BrokerConfig, described: &Described, report: &mut Report) {
    let broker = format!("broker {}", described.id);
    let mut complete = |values: &Values| {
        let values = values.iter().map(|(name, value)| {
            let value = value.clone().unwrap_or_else(|| {
                let message = format!("{name}: the broker does not reveal its value");
                if is_sasl(name) {
                    report.add(Severity::NotChecked, DYNAMIC, message).item(&broker).remedy(format!(
                        "millrace does not start if it differs from server.properties: put it there, and delete it with \
                         `kafka-configs --alter --delete-config {name}`"
                    ));
                } else {
                    // No option of the command could supply it.
                    report.add(Severity::Warning, DYNAMIC, message).item(&broker);
                }
                // A value that differs from the file may be refused, which would be a guess.
                let of_file = config.settings.unknown().find(|(key, _)| key == name).map(|it| it.1);
                of_file
                    .or(config.settings.explicit(name))
                    .map_or_else(|| placeholder(name), str::to_owned)
            });
            (name.clone(), value)
        });
        Arc::new(values.collect::<ConfigMap>())
    };
    let mut overrides =
        BrokerOverrides { broker: complete(&described.own), default: complete(&described.default) };
    let rules = ServerProperties(Arc::new(config));
    // The broker names only the first cause. The next one appears without the setting that has caused it.
    while let Some(refusal) = rules.refusal(&overrides) {
        report.add(Severity::Refused, DYNAMIC, &refusal).item(&broker);
        let mut candidates = names(&overrides).map(|name| without(&overrides, name));
        let Some(rest) = candidates.find(|it| rules.refusal(it).as_ref() != Some(&refusal)) else {
            return;
        };
        drop(candidates);
        overrides = rest;
    }
    let current = rules.current(&overrides);
    let is_hidden = |name: &str| described.own.get(name).is_some_and(Option::is_none);
    for name in names(&overrides).filter(|name| !(is_sasl(name) && is_hidden(name))) {
        let base = name.strip_prefix("listener.name.").and_then(|it| it.split_once('.'));
        let status = definitions::find(base.map_or(name, |(_, base)| base)).map(|it| it.status);
        let (severity, reason) = match status {
            Some(Status::Ignored(why)) => (Severity::NoEffect, why),
            Some(Status::Unsupported(why)) => (Severity::Differs, why),
            _ if names(current.settings.overrides()).any(|it| it == name) => continue,
            _ => (
                Severity::Differs,
                "millrace ignores the dynamic value, and uses server.properties",
            ),
        };
        report.add(severity, DYNAMIC, format!("{name}: {reason}")).item(&broker);
    }
}

fn is_sasl(name: &str) -> bool {
    name.split('.').any(|part| part == "sasl")
}

fn names(overrides: &BrokerOverrides) -> impl Iterator<Item = &str> {
    overrides.broker.keys().chain(overrides.default.keys()).map(String::as_str)
}

fn without(overrides: &BrokerOverrides, name: &str) -> BrokerOverrides {
    let mut rest = overrides.clone();
    Arc::make_mut(&mut rest.broker).remove(name);
    Arc::make_mut(&mut rest.default).remove(name);
    rest
}
