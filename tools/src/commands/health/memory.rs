//! `health --memory`: what each broker uses its memory for.

use std::collections::BTreeMap;
use std::process::ExitCode;

use millrace_admin::admin::Admin;
use millrace_admin::configs::{self, ConfigKind, config_value};
use millrace_admin::survey::Survey;
use millrace_admin::text::show_bytes;
use serde_json::json;

use crate::commands::error::CommandError;
use crate::output::Output;

/// A line `use=bytes` for each use.
const MEMORY_USE: &str = "millrace.memory.use";

pub(super) fn run(admin: &mut Admin, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
    let responses = Survey::begin(admin)?.ask_each(|id, client| {
        configs::describe(client, ConfigKind::Broker, &[id.to_string()], Some(&[MEMORY_USE]), false)
    });
    for (id, response) in responses {
        let entries = response.map(|mut found| found.pop().unwrap_or_default().1);
        let lines = match entries.as_ref().map(|entries| config_value(entries, MEMORY_USE)) {
            Ok(Some(lines)) => lines,
            Ok(None) => {
                out.error(format!(
                    "broker {id} does not report its memory: it is not millrace 0.6 or newer, or cannot start a thread"
                ))?;
                continue;
            }
            Err(error) => {
                out.error(format!("broker {id}: {error}"))?;
                continue;
            }
        };
        let parse = |(name, bytes): (_, &str)| Some((name, bytes.parse::<u64>().ok()?));
        let uses: Vec<_> = lines.lines().filter_map(|line| parse(line.split_once('=')?)).collect();
        out.line(format!("broker {id}"))?;
        for (name, bytes) in &uses {
            out.line(format!("  {name:<12}{:>11}", show_bytes(*bytes)))?;
        }
        out.push("brokers", json!({"id": id, "memory_bytes": BTreeMap::from_iter(uses)}));
    }
    Ok(ExitCode::SUCCESS)
}
