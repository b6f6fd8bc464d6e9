//! `kafka-storage info`.

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use millrace_engine::log::meta_properties::MetaProperties;
use serde_json::json;

use super::read_meta;
use crate::output::Output;

pub(super) fn print(dirs: &[PathBuf], out: &mut Output<'_>) -> io::Result<ExitCode> {
    let (mut found, mut problems) = (Vec::new(), Vec::new());
    let mut first: Option<MetaProperties> = None;
    for dir in dirs {
        let shown = dir.display();
        if !dir.is_dir() {
            let reason = if dir.exists() { "is not a directory" } else { "does not exist" };
            problems.push(format!("{shown} {reason}"));
            continue;
        }
        found.push(shown.to_string());
        match read_meta(dir) {
            Ok(Some(meta)) => {
                let first = first.get_or_insert_with(|| meta.clone());
                if first.cluster_id != meta.cluster_id {
                    problems.push("Mismatched cluster IDs between storage directories.".into());
                } else if first.node_id != meta.node_id {
                    problems.push("Mismatched node IDs between storage directories.".into());
                }
            }
            Ok(None) => problems.push(format!("{shown} is not formatted.")),
            Err(error) => problems.push(error.to_string()),
        }
    }
    print_list(("log directory", "log directories"), &found, out)?;
    let to_json = |meta: &MetaProperties| {
        let directory_id = meta.directory_id.map(|id| id.to_string());
        json!({"cluster_id": meta.cluster_id, "node_id": meta.node_id, "directory_id": directory_id, "version": meta.version})
    };
    out.set("directories", &found);
    out.set("metadata", first.as_ref().map(to_json));
    if let Some(meta) = first {
        let text = meta.to_text();
        let properties: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
        out.line(format!("Found metadata: {{{}}}", properties.join(", ")))?;
        writeln!(out)?;
        if meta.version == 0 {
            problems.push("The directories are formatted for a cluster with ZooKeeper.".into());
        }
    }
    problems.iter().for_each(|problem| out.record_error(problem));
    print_list(("problem", "problems"), &problems, out)?;
    Ok(if problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print_list((one, many): (&str, &str), items: &[String], out: &mut Output<'_>) -> io::Result<()> {
    if items.is_empty() {
        return Ok(());
    }
    writeln!(out, "Found {}:", if items.len() == 1 { one } else { many })?;
    items.iter().try_for_each(|item| out.line(format!("  {item}")))?;
    writeln!(out)
}
