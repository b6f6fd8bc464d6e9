//! Writes the output directory of a run or comparison.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use millrace_formats::deprecated::json::{Document, WithDeprecated};
use serde::Serialize;

use super::csv;
use super::html::{NamedRun, Page, render_page, render_sweep};
use crate::compare::comparison::Comparison;
use crate::session::{Measurement, SessionError};
use crate::sweep::Sweep;
use crate::terminal;

fn write_error(path: &Path, source: io::Error) -> SessionError {
    SessionError::Write { path: path.to_path_buf(), source }
}

/// All files that any command writes.
const RESULT_FILES: [&str; 6] =
    ["report.html", "result.json", "seconds.csv", "latency.hlog", "pairs.csv", "knee.json"];
const TARGET_DIRECTORIES: [&str; 2] = ["a", "b"];

/// Creates the output directory and checks that it is writable, so that a run does not fail at its end. Warns if it
/// contains an earlier result.
pub fn prepare_directory(directory: &Path) -> Result<(), SessionError> {
    create_directory(directory)?;
    let probe = directory.join(".millrace-bench");
    write_file(&probe, &[])?;
    fs::remove_file(&probe).map_err(|source| write_error(&probe, source))?;
    if RESULT_FILES.iter().any(|name| directory.join(name).exists()) {
        let text = "contains an earlier result, which will be replaced";
        terminal::print_line(&format!("{} {text}", directory.display()));
    }
    Ok(())
}

fn create_directory(directory: &Path) -> Result<(), SessionError> {
    if directory.exists() && !directory.is_dir() {
        let text = "exists and is not a directory";
        return Err(write_error(directory, io::Error::new(io::ErrorKind::NotADirectory, text)));
    }
    fs::create_dir_all(directory).map_err(|source| write_error(directory, source))
}

/// Removes the files of an earlier result. Runs and comparisons have different files, so they do not replace each
/// other's.
pub fn remove_old_results(directory: &Path) -> Result<(), SessionError> {
    let sides = TARGET_DIRECTORIES.map(|side| directory.join(side));
    for parent in sides.iter().map(PathBuf::as_path).chain([directory]) {
        for path in RESULT_FILES.map(|name| parent.join(name)) {
            match fs::remove_file(&path) {
                Err(error) if !is_not_found(&error) => return Err(write_error(&path, error)),
                _ => {}
            }
        }
    }
    for side in &sides {
        // Fails if the directory contains other files, which are kept.
        fs::remove_dir(side).ok();
    }
    Ok(())
}

fn is_not_found(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

pub fn write_file(path: &Path, bytes: &[u8]) -> Result<(), SessionError> {
    fs::write(path, bytes).map_err(|source| write_error(path, source))
}

pub fn write_json(path: &Path, value: &impl Serialize) -> Result<(), SessionError> {
    let bytes = serde_json::to_vec_pretty(value)
        .map_err(|error| write_error(path, io::Error::other(error)))?;
    write_file(path, &bytes)
}

pub fn write_html(path: &Path, content: &Page<'_>) -> Result<(), SessionError> {
    let text = render_page(content).map_err(|error| write_error(path, io::Error::other(error)))?;
    write_file(path, text.as_bytes())
}

/// Writes all files of a run except the HTML page.
pub fn write_data(directory: &Path, measured: &Measurement) -> Result<(), SessionError> {
    create_directory(directory)?;
    let Measurement { result, outcome, .. } = measured;
    write_json(&directory.join("result.json"), &WithDeprecated(Document::Result, result))?;
    write_file(&directory.join("seconds.csv"), csv::format_seconds(result).as_bytes())?;
    let path = directory.join("latency.hlog");
    let mut log = Vec::new();
    let written = outcome.recorder.histogram_log.write(&mut log, outcome.start_unix_ns);
    written.map_err(|source| write_error(&path, source))?;
    write_file(&path, &log)
}

/// Replaces the result in `directory`.
pub fn write_run(directory: &Path, measured: &Measurement) -> Result<(), SessionError> {
    remove_old_results(directory)?;
    write_data(directory, measured)?;
    let label = run_label(&measured.result);
    let content = Page {
        title: format!("millrace-bench: {label}"),
        runs: vec![NamedRun { label, result: &measured.result }],
        comparison: None,
    };
    write_html(&directory.join("report.html"), &content)
}

/// Replaces the result in `directory`.
pub fn write_comparison(
    directory: &Path,
    comparison: &Comparison,
    (a, b): (&Measurement, &Measurement),
) -> Result<(), SessionError> {
    remove_old_results(directory)?;
    write_data(&directory.join("a"), a)?;
    write_data(&directory.join("b"), b)?;
    write_json(&directory.join("result.json"), &WithDeprecated(Document::Result, comparison))?;
    write_file(&directory.join("pairs.csv"), comparison.csv().as_bytes())?;
    let content = Page {
        title: format!("millrace-bench: {} and {}", comparison.a.label, comparison.b.label),
        runs: vec![
            NamedRun { label: comparison.a.label.clone(), result: &a.result },
            NamedRun { label: comparison.b.label.clone(), result: &b.result },
        ],
        comparison: Some(comparison),
    };
    write_html(&directory.join("report.html"), &content)
}

/// Replaces the result in `directory`.
pub fn write_sweep(directory: &Path, sweep: &Sweep) -> Result<(), SessionError> {
    remove_old_results(directory)?;
    write_json(&directory.join("result.json"), sweep)?;
    write_sweep_html(&directory.join("report.html"), sweep)
}

pub fn write_sweep_html(path: &Path, sweep: &Sweep) -> Result<(), SessionError> {
    let text = render_sweep(sweep).map_err(|error| write_error(path, io::Error::other(error)))?;
    write_file(path, text.as_bytes())
}

pub fn run_label(result: &crate::result::RunResult) -> String {
    let kind = result.target.kind.as_deref().unwrap_or("broker");
    format!("{kind} at {}", result.target.bootstrap)
}
