//! The object store behind tiered storage, and the format of its objects.
//!
//! This crate is internal, and may change in any release.

mod client;
pub mod config;
pub mod format;
mod manifests;
mod store;
mod writer;

pub use client::StoreClient;
pub use config::StoreConfig;
pub use store::{
    Condition, ErrorKind, Listed, Object, Pending, Store, StoreError, Upload, Version,
};
pub use writer::ObjectWriter;
