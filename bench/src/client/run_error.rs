//! Why a run could not start.

use std::io;

use millrace_client::properties::SettingError;
use millrace_client::request_error::RequestError;

#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Setting(#[from] SettingError),
    #[error("{what}: {source}")]
    Io { what: &'static str, source: io::Error },
    /// The target does not support the workload.
    #[error("{0}")]
    Incompatible(String),
    #[error("Java clients: {0}")]
    Java(String),
    #[cfg(feature = "librdkafka")]
    #[error("librdkafka: {0}")]
    Librdkafka(#[from] rdkafka::error::KafkaError),
}
