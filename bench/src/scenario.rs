//! Predefined workloads, embedded from `bench/scenarios`.

pub struct Scenario {
    pub name: &'static str,
    text: &'static str,
}

macro_rules! scenarios {
    ($($name:literal,)*) => {
        pub const SCENARIOS: &[Scenario] = &[$(Scenario {
            name: $name,
            text: include_str!(concat!("../scenarios/", $name, ".toml")),
        },)*];
    };
}

// The table of `compare` has this order. Rows that start the same brokers are adjacent, so that they share them.
scenarios! {
    "producers-1", "producers-4", "producers-50", "producers-400",
    "bulk-produce", "heavy-produce", "small-produce",
    "app", "app-shards", "app-5-groups", "app-lz4", "app-zstd", "app-gzip", "app-snappy", "app-moderate", "java",
    "transactions-1", "transactions-64", "replay-recent",
    "cloud-zstd", "cloud-zstd-200", "cloud-zstd-wal", "ten-times",
    "queue", "queue-workers", "queue-latency", "queue-groups",
    "replay", "replay-shards", "replay-large", "tls-produce", "tls-consume",
    "cluster", "cluster-app", "cluster-app-shards", "cluster-app-lz4", "cluster-app-moderate", "follower-reads",
    "ext4", "xfs", "replay-producers",
    "two-shards", "small-shards", "cloud-shards", "cloud-shards-16", "cloud-shards-max", "cloud-shards-16-max",
    "pacing", "acls", "greedy-client", "console-closed", "console-open",
    "keyed-small", "partitions-1000", "catch-up", "replay-repeated", "retention", "slow-consumer", "console-pages",
    "shards", "wide-app", "wide-tail", "wide-replay",
    "kill", "disk-full", "soak",
}

pub fn predefined(name: &str) -> Option<&'static Scenario> {
    SCENARIOS.iter().find(|known| known.name.eq_ignore_ascii_case(name))
}

/// Removes `base` from a scenario, and adds the flags of the predefined scenario that it names, except those that are set.
pub fn inherit_flags(table: &mut toml::Table) -> Result<(), String> {
    let Some(base) = table.remove("base") else { return Ok(()) };
    let base = base.as_str().and_then(predefined);
    let (_, inherited) =
        base.ok_or("`base` must be the name of a predefined scenario")?.command()?;
    let own = table.get("flags").and_then(toml::Value::as_table).into_iter().flatten();
    let spell = |(name, _): (&String, _)| name.to_ascii_lowercase().replace('-', "_");
    let set: Vec<String> = own.chain(&*table).map(spell).collect();
    if let toml::Value::Table(flags) = table.entry("flags").or_insert(toml::Table::new().into()) {
        flags.extend(inherited.into_iter().filter(|(name, _)| !set.contains(name)));
    }
    Ok(())
}

impl Scenario {
    fn table(&self) -> Result<toml::Table, String> {
        self.text.parse().map_err(|error| format!("scenario {}: {error}", self.name))
    }

    /// A summary, and the weaknesses that the scenario exposes.
    pub fn description(&self) -> Result<(String, String), String> {
        let table = self.table()?;
        let field = |name: &str| {
            let text = table.get(name).and_then(toml::Value::as_str);
            text.map(str::to_owned).ok_or(format!("scenario {} has no `{name}`", self.name))
        };
        Ok((field("description")?, field("exposes")?))
    }

    /// The section `row`, if the scenario is part of the table of `compare`.
    pub fn row(&self) -> Result<Option<toml::Value>, String> {
        Ok(self.table()?.remove("row"))
    }

    /// The command that it runs, and the flags.
    pub fn command(&self) -> Result<(String, toml::Table), String> {
        let mut table = self.table()?;
        inherit_flags(&mut table)?;
        let command = table.get("command").and_then(toml::Value::as_str).unwrap_or("run");
        let flags = table.get("flags").and_then(toml::Value::as_table).cloned();
        Ok((command.to_owned(), flags.unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, workload_file};
    use clap::Parser;

    #[test]
    fn every_scenario_is_a_valid_command_line() {
        for scenario in SCENARIOS {
            scenario.description().expect("a description");
            let (command, flags) = scenario.command().expect("a command");
            let mut args = vec!["bench".to_owned(), command];
            for (name, value) in &flags {
                workload_file::push_flag(name, value, &mut args).expect("a valid value");
            }
            args.push("--millrace".into());
            let parsed = Cli::try_parse_from(&args);
            if let Err(error) = parsed {
                panic!("{}: {error}", scenario.name);
            }
        }
    }
}
