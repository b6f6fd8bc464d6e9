//! `millrace-bench report`: renders saved results.

use std::path::{Path, PathBuf};

use clap::Args;
use millrace_formats::deprecated::json::{self, Document};
use millrace_formats::user_file::{self, FileFormat};

use crate::compare::comparison::Comparison;
use crate::report::html::{NamedRun, Page};
use crate::report::{save, sweep_figures};
use crate::result::RunResult;
use crate::session::SessionError;
use crate::{sweep, terminal};

/// Renders saved results side by side on one HTML page.
#[derive(Debug, Args)]
pub struct ReportArgs {
    /// result.json files, or directories that contain one.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// HTML file to write.
    #[arg(long, default_value = "report.html")]
    out: PathBuf,
    /// Also print the results.
    #[arg(long)]
    text: bool,
}

fn read_error(path: &Path, reason: impl std::fmt::Display) -> SessionError {
    SessionError::Usage(format!("cannot read the result {}: {reason}", path.display()))
}

fn load_json<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T, SessionError> {
    let text =
        user_file::read(path, FileFormat::SavedResult).map_err(|error| read_error(path, error))?;
    json::from_slice(Document::Result, text.as_bytes()).map_err(|error| read_error(path, error))
}

impl ReportArgs {
    fn render_sweep(&self, path: &Path) -> Result<(), SessionError> {
        if self.files.len() > 1 {
            return Err(read_error(path, "a sweep needs a page of its own (name no other file)"));
        }
        let sweep = load_json(path)?;
        if self.text {
            sweep_figures::lines(&sweep).iter().for_each(|line| terminal::print_line(line));
        }
        save::write_sweep_html(&self.out, &sweep)?;
        terminal::print_line(&format!("wrote {}", self.out.display()));
        Ok(())
    }

    pub fn execute(&self) -> Result<(), SessionError> {
        let mut runs: Vec<(String, RunResult)> = Vec::new();
        let mut comparison: Option<Comparison> = None;
        for file in &self.files {
            let path = if file.is_dir() { file.join("result.json") } else { file.clone() };
            let value: serde_json::Value = load_json(&path)?;
            let kind = value.get("kind").and_then(serde_json::Value::as_str);
            if kind == Some(sweep::KIND) {
                return self.render_sweep(&path);
            }
            if kind != Some("comparison") {
                let result: RunResult = load_json(&path)?;
                runs.push((save::run_label(&result), result));
                continue;
            }
            let found: Comparison = load_json(&path)?;
            for (side, label) in [("a", &found.a.label), ("b", &found.b.label)] {
                let result = load_json(&path.with_file_name(side).join("result.json"))?;
                runs.push((label.clone(), result));
            }
            // A page can show only one comparison. With several, it shows only their runs.
            comparison = (self.files.len() == 1).then_some(found);
        }
        let labels: Vec<String> = runs.iter().map(|run| run.0.clone()).collect();
        for (index, (label, _)) in runs.iter_mut().enumerate() {
            if labels.iter().filter(|other| *other == label).count() > 1 {
                *label = format!("{label} #{}", index + 1);
            }
        }
        if self.text {
            for (label, result) in &runs {
                terminal::print_line(label);
                crate::report::text::format_summary(result)
                    .iter()
                    .for_each(|line| terminal::print_line(line));
            }
            if let Some(comparison) = &comparison {
                comparison.lines().iter().for_each(|line| terminal::print_line(line));
            }
        }
        let names: Vec<&str> = runs.iter().map(|run| run.0.as_str()).collect();
        let content = Page {
            title: format!("millrace-bench: {}", names.join(" and ")),
            runs: runs
                .iter()
                .map(|(label, result)| NamedRun { label: label.clone(), result })
                .collect(),
            comparison: comparison.as_ref(),
        };
        save::write_html(&self.out, &content)?;
        terminal::print_line(&format!("wrote {}", self.out.display()));
        Ok(())
    }
}
