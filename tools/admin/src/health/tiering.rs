//! Tiered storage, as each broker sees it.

use millrace_formats::types::NodeId;

use super::TIERING;
use crate::configs::{self, ConfigEntries, ConfigKind, config_value};
use crate::findings::{Report, Severity};
use crate::survey::{Responses, Survey};

/// A broker of millrace describes this like a setting, if a request names it.
const STATUS: &str = "millrace.tiering.status";

/// Returns whether any broker is configured for tiered storage.
pub fn check(
    survey: &mut Survey<'_>,
    settings: &Responses<ConfigEntries>,
    report: &mut Report,
) -> bool {
    if !settings.values().flatten().any(is_enabled) {
        return false;
    }
    let responses = survey.ask_each(|id, client| {
        let found = configs::describe(
            client,
            ConfigKind::Broker,
            &[id.to_string()],
            Some(&[STATUS]),
            false,
        );
        Ok(found?.pop().unwrap_or_default().1)
    });
    for (id, entries) in responses {
        let Some(entries) = report.or_fail(TIERING, entries) else { continue };
        let (severity, message) = match config_value(&entries, STATUS) {
            Some("ok") => continue,
            Some(problem) => {
                add_problem(id, problem, report);
                continue;
            }
            None if settings.get(&id).into_iter().flatten().all(is_enabled) => {
                (Severity::NotChecked, "brokers do not report the state of their store")
            }
            None => {
                (Severity::Warning, "some brokers have no store, so they cannot have tiered topics")
            }
        };
        report.add(severity, TIERING, message).item(format!("broker {id}"));
    }
    true
}

/// This is a warning, because clients continue until a disk is full, which has a check of its own.
pub fn add_problem(broker: NodeId, problem: &str, report: &mut Report) {
    report
        .add(Severity::Warning, TIERING, "brokers have a problem with tiered storage")
        .item(format!("broker {broker}: {problem}"))
        .remedy("read their logs, and watch their disks (docs/operate/tiered-storage.md#failures)");
}

fn is_enabled(settings: &ConfigEntries) -> bool {
    config_value(settings, "remote.log.storage.system.enable") == Some("true")
}
