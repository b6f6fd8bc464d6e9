//! Kafka's wire protocol: frames, headers, API versions, error codes and messages.
//!
//! All modules are for users. Later releases keep their paths and signatures (`docs/reference/rust-api.md`).

pub mod api_key;
pub mod error_code;
pub mod frame;
pub mod header;
pub mod messages;

pub use api_key::{ApiKey, ApiSpec};
pub use error_code::ErrorCode;
pub use header::{HeaderError, RequestHeader};
