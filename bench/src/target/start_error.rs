//! Why a broker could not be started.

use std::fs;
use std::io;
use std::path::PathBuf;

use millrace_client::request_error::RequestError;

const LOG_TAIL_LINES: usize = 15;

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    MissingDependency(String),
    #[error("{what}: {source}")]
    Io { what: String, source: io::Error },
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("{name} {problem}; last lines of {log}:\n{tail}")]
    NotReady { name: String, problem: String, log: PathBuf, tail: String },
}

impl StartError {
    /// Quotes the end of the log.
    pub fn not_ready(name: String, problem: String, log: PathBuf) -> Self {
        let text = fs::read_to_string(&log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n");
        Self::NotReady { name, problem, log, tail }
    }
}

/// For `map_err`.
pub fn io_error(what: impl Into<String>) -> impl FnOnce(io::Error) -> StartError {
    let what = what.into();
    move |source| StartError::Io { what, source }
}
