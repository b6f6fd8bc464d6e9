//! Why a command has failed.

use std::io;

use millrace_client::consumer::ConsumerError;
use millrace_client::properties::SettingError;
use millrace_client::request_error::RequestError;
use millrace_client::workload::WorkloadError;

use crate::client::setup::SetupError;
use crate::perf_tools::ToolError;
use crate::session::SessionError;
use crate::target::start_error::StartError;
use crate::verify::verify_error::VerifyError;

#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("{0}")]
    Usage(String),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error("{label}: {source}")]
    Run { label: String, source: SessionError },
    #[error("{label}: {source}")]
    Tool { label: String, source: ToolError },
    #[error(transparent)]
    Session(#[from] SessionError),
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error(transparent)]
    Verify(#[from] VerifyError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Setting(#[from] SettingError),
    #[error(transparent)]
    Workload(#[from] WorkloadError),
    #[error("share consumer: {0}")]
    ShareConsumer(#[from] ConsumerError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{0}")]
    Incomplete(String),
    #[error("{0}")]
    Other(String),
}

impl CommandError {
    pub fn usage(text: &str) -> Self {
        Self::Usage(text.into())
    }

    /// Whether the command line, or a file that it names, is wrong.
    pub fn is_usage_error(&self) -> bool {
        matches!(
            self,
            Self::Usage(_)
                | Self::Start(StartError::Usage(_))
                | Self::Session(SessionError::Usage(_))
                | Self::Run { source: SessionError::Usage(_), .. }
        )
    }
}
