//! The log levels of the process, which clients can change under the names of Kafka's loggers (KIP-412).
//!
//! `RUST_LOG` gives the levels at the start. As in Log4j, a level for a part of a logger's modules takes precedence over the logger's.

use std::collections::BTreeMap;
use std::sync::{MutexGuard, PoisonError};

use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::{EnvFilter, Registry, reload};

pub(crate) const ROOT: &str = "root";
/// Logs each request at `DEBUG`.
pub(crate) const REQUESTS: &str = "kafka.request.logger";

/// Each logger with the beginnings of its targets. None includes libraries, whose details may contain secrets.
const LOGGERS: [(&str, &[&str]); 11] = [
    ("kafka.authorizer.logger", &["kafka.authorizer.logger"]),
    ("kafka.cluster", &["millrace::cluster"]),
    ("kafka.coordinator.transaction", &["millrace_coordinators::transaction"]),
    ("kafka.log", &["millrace_engine::storage", "millrace_engine::boot", "millrace_engine::shard"]),
    ("kafka.network", &["millrace::net", "millrace::tls_stream"]),
    (REQUESTS, &[REQUESTS]),
    ("kafka.server", &["millrace::api", "millrace::http"]),
    ("org.apache.kafka.controller", &["millrace_metadata", "millrace::controller"]),
    ("org.apache.kafka.coordinator.group", &["millrace_coordinators::group"]),
    ("org.apache.kafka.raft", &["millrace_controller"]),
    (ROOT, &["millrace", "kafka"]),
];

/// Modules that releases had under another path, and their targets. `RUST_LOG` may use either.
const MOVED: [(&str, &str); 11] = [
    ("millrace::admin", "millrace::http"),
    ("millrace::admin::http", "millrace::http::routes"),
    ("millrace::config", "millrace_config"),
    ("millrace_engine::coordinator", "millrace_coordinators::coordinator"),
    ("millrace_engine::group", "millrace_coordinators::group"),
    ("millrace_engine::io", "millrace_io"),
    ("millrace_engine::memory", "millrace_io::memory"),
    ("millrace_engine::metadata", "millrace_metadata"),
    ("millrace_engine::share", "millrace_coordinators::share"),
    ("millrace_engine::topic_config", "millrace_metadata::topic_config"),
    ("millrace_engine::transaction", "millrace_coordinators::transaction"),
];

/// The errors with which the process ends are never hidden, so `FATAL` acts like `ERROR`.
pub(crate) const LEVELS: [(&str, Level); 6] = [
    ("TRACE", Level::TRACE),
    ("DEBUG", Level::DEBUG),
    ("INFO", Level::INFO),
    ("WARN", Level::WARN),
    ("ERROR", Level::ERROR),
    ("FATAL", Level::ERROR),
];

/// An entry of [`LEVELS`].
pub(crate) type NamedLevel = (&'static str, Level);

struct LogLevels {
    /// `RUST_LOG`.
    initial: String,
    changed: BTreeMap<&'static str, NamedLevel>,
    /// `None` if another program has installed the subscriber.
    filter: Option<reload::Handle<EnvFilter, Registry>>,
}

#[expect(clippy::disallowed_types, reason = "only requests for loggers take it, never a log line")]
static STATE: std::sync::Mutex<LogLevels> = std::sync::Mutex::new(LogLevels {
    initial: String::new(),
    changed: BTreeMap::new(),
    filter: None,
});

fn state() -> MutexGuard<'static, LogLevels> {
    STATE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Adds directives for the modules that have moved out of a directive's target. More specific ones come later, so that they count.
fn with_moved_modules(directives: &str) -> String {
    let split = |it| str::split_at(it, str::find(it, ['=', '[']).unwrap_or(str::len(it)));
    let mut given: Vec<_> = directives.split(',').map(split).collect();
    given.sort_by_key(|(target, _)| target.len());
    let mut text = String::new();
    for (target, level) in given {
        for (old, new) in MOVED.iter().filter(|(_, new)| !new.starts_with(target)) {
            let inner = target.strip_prefix(old).or_else(|| old.starts_with(target).then_some(""));
            text.extend(inner.map(|inner| format!("{new}{inner}{level},")));
        }
    }
    text + directives
}

impl LogLevels {
    /// Of two directives for the same target, the later one counts.
    fn directives(&self) -> String {
        let mut text =
            format!("{REQUESTS}=warn,object_store=warn,{}", with_moved_modules(&self.initial));
        for (name, targets) in LOGGERS {
            if let Some((_, level)) = self.changed.get(name) {
                text.extend(targets.iter().map(|target| format!(",{target}={level}")));
            }
        }
        text.split(',').filter(|it| !it.is_empty()).collect::<Vec<_>>().join(",")
    }

    fn describe(&self) -> Vec<(&'static str, &'static str)> {
        let effective: Targets = self.directives().parse().unwrap_or_default();
        let describe = |(name, targets): (&'static str, &[&str])| {
            let inherited = LEVELS.iter().find(|(_, it)| effective.would_enable(targets[0], it));
            (name, self.changed.get(name).or(inherited).map_or("OFF", |(level, _)| *level))
        };
        LOGGERS.map(describe).to_vec()
    }
}

/// The filter for the subscriber of the process.
pub(crate) fn filter() -> reload::Layer<EnvFilter, Registry> {
    let mut state = state();
    let valid =
        std::env::var(EnvFilter::DEFAULT_ENV).ok().filter(|it| EnvFilter::try_new(it).is_ok());
    state.initial = valid.unwrap_or_else(|| "info".to_owned());
    let (layer, handle) = reload::Layer::new(EnvFilter::new(state.directives()));
    state.filter = Some(handle);
    layer
}

/// The logger with this name, if there is one.
pub(crate) fn find(name: &str) -> Option<&'static str> {
    LOGGERS.iter().map(|(known, _)| *known).find(|known| *known == name)
}

/// The name and the level of each logger.
pub(crate) fn describe() -> Vec<(&'static str, &'static str)> {
    state().describe()
}

/// Sets the levels of loggers until the process ends. Without a level, a logger has that of the start or of `root` again.
pub(crate) fn change(changes: &[(&'static str, Option<NamedLevel>)]) {
    let mut state = state();
    for &(name, level) in changes {
        match level {
            Some(level) => state.changed.insert(name, level),
            None => state.changed.remove(name),
        };
    }
    if let Some(filter) = &state.filter {
        // This fails only if there is no subscriber any more.
        drop(filter.reload(EnvFilter::new(state.directives())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_module_paths_keep_their_effect() {
        let given = "warn,millrace_engine::group=error,millrace_engine=debug,millrace_engine::io::ring=trace";
        let targets: Targets = with_moved_modules(given).parse().unwrap();
        for (target, expected) in [
            ("millrace_coordinators::group::classic", "ERROR"),
            ("millrace_metadata::controller", "DEBUG"),
            ("millrace_io::ring::core", "TRACE"),
            ("millrace::http", "WARN"),
        ] {
            let lowest = LEVELS.iter().find(|(_, it)| targets.would_enable(target, it));
            assert_eq!(lowest.unwrap().0, expected, "{target}");
        }
    }

    #[test]
    fn a_level_for_a_part_takes_precedence() {
        let level = |name| LEVELS.into_iter().find(|(it, _)| *it == name).unwrap();
        for (initial, changed, expected) in [
            ("info", vec![], ["INFO", "INFO", "WARN", "INFO"]),
            ("info", vec![(ROOT, "DEBUG")], ["DEBUG", "DEBUG", "WARN", "DEBUG"]),
            ("millrace=debug", vec![(ROOT, "WARN")], ["WARN", "WARN", "WARN", "WARN"]),
            ("millrace=debug", vec![], ["OFF", "DEBUG", "WARN", "DEBUG"]),
            (
                "warn,kafka.authorizer.logger=info",
                vec![(ROOT, "FATAL")],
                ["INFO", "ERROR", "WARN", "FATAL"],
            ),
            (
                "info",
                vec![("kafka.network", "TRACE"), (REQUESTS, "DEBUG"), (ROOT, "WARN")],
                ["WARN", "TRACE", "DEBUG", "WARN"],
            ),
        ] {
            let changed = changed.into_iter().map(|(name, it)| (name, level(it))).collect();
            let levels = LogLevels { initial: initial.into(), changed, filter: None };
            let found: BTreeMap<_, _> = levels.describe().into_iter().collect();
            let names = ["kafka.authorizer.logger", "kafka.network", REQUESTS, ROOT];
            assert_eq!(names.map(|name| found[name]), expected, "{}", levels.directives());
        }
    }
}
