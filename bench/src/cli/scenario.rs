//! `millrace-bench scenario`: predefined workloads.

use std::ffi::OsString;
use std::path::Path;

use clap::Args;

use super::workload_file::{self, Invocation};
use crate::scenario::{SCENARIOS, predefined};
use crate::terminal;

/// Runs a predefined workload that exposes a known weakness of brokers.
#[derive(Debug, Args)]
pub struct ScenarioArgs {
    /// List all scenarios.
    #[arg(long)]
    list: bool,
    /// Name of the scenario, or the path of a scenario or workload file.
    #[arg(required_unless_present = "list")]
    name: Option<String>,
    /// Further flags of `run`, `verify` or `compare`, whichever the scenario uses: the target (--bootstrap HOST:PORT, --millrace
    /// or --kafka), --out DIR, and any flag of the scenario to override it.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "FLAGS")]
    flags: Vec<OsString>,
}

impl ScenarioArgs {
    /// Returns the command line of the scenario, or `None` after `--list`.
    pub fn expand(self, cli: &clap::Command) -> Result<Option<Vec<OsString>>, String> {
        if self.list {
            for scenario in SCENARIOS {
                let (description, exposes) = scenario.description()?;
                terminal::print_line(&format!("{:<20} {description}", scenario.name));
                terminal::print_line(&format!("{:<20}   exposes: {exposes}", ""));
            }
            return Ok(None);
        }
        let Invocation { command, flags, .. } = find(&self.name.unwrap_or_default(), cli)?;
        let mut args: Vec<OsString> = vec!["millrace-bench".into(), command.into()];
        args.extend(flags.into_iter().map(OsString::from));
        args.extend(self.flags);
        let shown: Vec<_> = args.iter().map(|arg| arg.to_string_lossy()).collect();
        terminal::print_line(&shown.join(" "));
        Ok(Some(args))
    }
}

/// A predefined scenario takes precedence over a file with the same name.
pub fn find(name: &str, cli: &clap::Command) -> Result<Invocation, String> {
    let Some(scenario) = predefined(name) else {
        if name.contains(['/', '.']) || Path::new(name).is_file() {
            return workload_file::read(Path::new(name), None, cli);
        }
        let names: Vec<&str> = SCENARIOS.iter().map(|scenario| scenario.name).collect();
        return Err(format!(
            "unknown scenario `{name}` (expected {}, or a file)",
            names.join(", ")
        ));
    };
    let (command, flags) = scenario.command()?;
    Ok(Invocation { command, flags: workload_file::to_flags(&flags)?, row: scenario.row()? })
}
