//! The durability guarantee of an acknowledgement, derived from the configuration of the target and its file system.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::filesystem;
use crate::client::setup::Target;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Durability {
    /// What an acknowledged record has reached: `flushed` (the disk), `page-cache`, `memory` (a file system such as tmpfs),
    /// `none` or `unknown`.
    pub guarantee: String,
    pub description: String,
    pub settings: BTreeMap<String, String>,
}

const BROKER_SETTINGS: [&str; 5] = [
    "log.flush.interval.messages",
    "log.flush.interval.ms",
    "log.flush.scheduler.interval.ms",
    "min.insync.replicas",
    "default.replication.factor",
];
const TOPIC_SETTINGS: [&str; 3] = ["flush.messages", "flush.ms", "min.insync.replicas"];

const MILLRACE_PREFIX: &str = "millrace.";

/// `acks` is that of the producers. `broker_pids` is empty if the brokers are not known processes of this machine.
pub fn read(target: &Target, acks: i16, broker_pids: &[u32]) -> Durability {
    let mut settings = BTreeMap::new();
    for (name, value) in &target.broker_configs {
        if BROKER_SETTINGS.contains(&name.as_str()) || name.starts_with(MILLRACE_PREFIX) {
            settings.insert(format!("broker {name}"), value.clone());
        }
    }
    for (name, value) in &target.topic_configs {
        if TOPIC_SETTINGS.contains(&name.as_str()) || name.starts_with(MILLRACE_PREFIX) {
            settings.insert(format!("topic {name}"), value.clone());
        }
    }
    let millrace_durability: Vec<&String> = target
        .broker_configs
        .iter()
        .filter(|(name, _)| name.starts_with(MILLRACE_PREFIX) && name.contains("durability"))
        .map(|(_, value)| value)
        .collect();
    let (guarantee, description) =
        match (acks, millrace_durability.first(), target.topic_configs.get("flush.messages")) {
            (0, _, _) => ("none", "acks=0, the broker does not acknowledge".into()),
            (_, Some(value), _) if value.as_str() == "written" => {
                ("page-cache", "acknowledged before the flush, millrace.durability=written".into())
            }
            (_, Some(value), _) => (
                "flushed",
                format!(
                    "flushed to the disk before the acknowledgement, millrace.durability={value}"
                ),
            ),
            (_, None, Some(messages)) if messages == "1" => {
                ("flushed", "every append is flushed to the disk before it is acknowledged".into())
            }
            (_, None, Some(_)) => {
                ("page-cache", "acknowledged from the page cache and flushed later".into())
            }
            (_, None, None) => {
                ("unknown", "the configuration of the target is not readable".into())
            }
        };
    let in_memory = broker_pids.first().and_then(|pid| directories_in_memory(target, *pid));
    let (guarantee, description) = match (guarantee, in_memory.as_deref()) {
        ("none", _) => (guarantee, description),
        (_, Some(directories @ [_, ..])) => {
            let directories = directories.join(", ");
            (
                "memory",
                format!(
                    "the file system of {directories} is in memory, so no flush reaches a disk"
                ),
            )
        }
        ("flushed", None) => (guarantee, description + "; its file system could not be checked"),
        _ => (guarantee, description),
    };
    Durability { guarantee: guarantee.into(), description, settings }
}

/// The log directories of the first broker, process `pid`, that are not on a disk. `None` if that is unknown.
fn directories_in_memory(target: &Target, pid: u32) -> Option<Vec<&str>> {
    let setting = |name| target.broker_configs.get(name).filter(|value| !value.is_empty());
    let mut in_memory = Vec::new();
    for directory in setting("log.dirs").or_else(|| setting("log.dir"))?.split(',').map(str::trim) {
        if filesystem::is_in_memory_for(pid, Path::new(directory))? {
            in_memory.push(directory);
        }
    }
    Some(in_memory)
}
