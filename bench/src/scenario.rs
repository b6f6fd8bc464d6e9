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

scenarios! {
    "producers-1", "producers-4", "producers-50", "producers-400",
    "bulk-produce", "heavy-produce", "small-produce",
    "keyed-small", "partitions-1000", "catch-up", "retention", "slow-consumer",
    "kill", "disk-full", "soak",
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

    /// The command that it runs, and the flags.
    pub fn command(&self) -> Result<(String, toml::Table), String> {
        let table = self.table()?;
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
