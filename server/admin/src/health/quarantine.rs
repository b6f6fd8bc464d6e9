//! Records that brokers keep until an operator decides: quarantined ones, and those that suspended retention would delete.

use super::DISKS;
use crate::configs::{ConfigEntries, config_value};
use crate::findings::{Report, Severity};
use crate::survey::Responses;

/// A broker of millrace describes this like a setting, if a request names it.
pub(super) const COUNT: &str = "millrace.quarantined.directories";
pub(super) const SUSPENDED: &str = "millrace.retention.suspended";

pub fn check(states: &Responses<ConfigEntries>, report: &mut Report) {
    for (id, entries) in states {
        let Some(entries) = report.or_fail(DISKS, entries.as_ref()) else { continue };
        if let Some(count) = config_value(entries, COUNT).filter(|count| *count != "0") {
            report
                .add(Severity::Warning, DISKS, "brokers have quarantined directories")
                .item(format!("broker {id}: {count}"))
                .remedy("adopt or remove them (docs/operate/quarantine.md)");
        }
        if config_value(entries, SUSPENDED).is_some_and(|it| it.eq_ignore_ascii_case("true")) {
            report
                .add(Severity::Warning, DISKS, "retention is suspended, so the disks will fill")
                .item(format!("broker {id}"))
                .remedy(format!(
                    "check the settings of all topics, then `millrace-tools configs --alter --broker-defaults --delete-config {SUSPENDED}`"
                ));
        }
    }
}
