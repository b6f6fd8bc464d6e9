//! The choice between io_uring and epoll.

use super::host_check::{StartError, check_epoll_support, check_rings};
pub use super::ring::Backend;

/// The host does not support the backend that the broker needs.
#[derive(Debug, thiserror::Error)]
pub enum BackendUnavailable {
    /// The backend of `millrace.io.backend`.
    #[error("millrace.io.backend is {0}, but {1}; or set millrace.io.backend to auto")]
    Forced(Backend, StartError),
    /// Neither backend.
    #[error("io_uring is not available, and {0}")]
    Both(StartError),
}

/// A backend that works on this host.
#[derive(Debug)]
pub struct BackendChoice {
    /// The backend.
    pub backend: Backend,
    /// Why io_uring cannot be used, if the backend was not forced.
    fallback_cause: Option<StartError>,
}

impl BackendChoice {
    /// Checks the backend that is `forced`. Without one, prefers io_uring if that many `rings` can be created. Touches no file.
    ///
    /// # Errors
    /// If the forced backend does not work, or neither does.
    pub fn new(forced: Option<Backend>, rings: usize) -> Result<Self, BackendUnavailable> {
        if let Some(backend) = forced {
            let checked = match backend {
                Backend::IoUring => check_rings(rings),
                Backend::Epoll => check_epoll_support(),
            };
            checked.map_err(|cause| BackendUnavailable::Forced(backend, cause))?;
            return Ok(Self { backend, fallback_cause: None });
        }
        let Err(cause) = check_rings(rings) else {
            return Ok(Self { backend: Backend::IoUring, fallback_cause: None });
        };
        check_epoll_support().map_err(BackendUnavailable::Both)?;
        Ok(Self { backend: Backend::Epoll, fallback_cause: Some(cause) })
    }

    /// Logs one line unless the backend is io_uring. It is no warning, because nothing needs to be changed.
    pub fn log(&self) {
        if self.backend == Backend::Epoll {
            let message = self.fallback_cause.as_ref().map(StartError::to_string);
            let message = message.as_deref().unwrap_or("millrace.io.backend is epoll");
            // The remedy follows the semicolon.
            let cause = message.split_once(';').map_or(message, |(cause, _)| cause);
            tracing::info!("I/O backend: epoll and file threads, because {cause}");
        }
    }
}
