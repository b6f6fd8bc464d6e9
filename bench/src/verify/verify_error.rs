//! Why the records could not be verified.

use std::io;
use std::path::PathBuf;

use millrace_client::request_error::RequestError;

#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// The broker did not recover within the retry timeout.
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("state file {path}: {source}")]
    StateFile { path: PathBuf, source: io::Error },
    #[error("cannot compress a batch: {0}")]
    Compress(io::Error),
    #[error("{0}")]
    Unreadable(String),
}
