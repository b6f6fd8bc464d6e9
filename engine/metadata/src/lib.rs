//! The metadata of the cluster: KRaft records, the images and deltas that they produce, and the
//! controller that writes them.
//!
//! ```text
//!  calls ──▶ controller ──▶ records, update ──▶ metadata log ──(durable)──▶ publisher ──▶ shards
//! ```
//!
//! The metadata depends only on the records of the log. [`image_builder`] applies them, whether
//! they come from the controller's current call, from the log at start-up or, in a cluster, from
//! another controller. The result is an [update](delta::MetadataUpdate): a new image together with
//! what changed, which the [`publisher`] sends to every shard.

pub mod access;
pub mod acl;
pub mod acl_table;
pub mod batches;
pub mod bootstrap;
pub mod broker_config;
pub mod cleaner_settings;
pub mod cluster;
pub mod configs;
pub mod controller;
pub mod delta;
pub mod dir_assignments;
pub mod features;
pub mod group_config;
pub mod image;
pub mod image_builder;
pub mod loader;
mod loads;
pub mod log_summary;
pub mod mirrors;
pub mod observer;
pub mod owners;
pub mod placement;
pub mod preferred_dirs;
pub mod publisher;
pub mod quorum_state;
pub mod quota_kind;
pub mod record;
pub mod shard_assignments;
pub mod snapshot;
pub mod snapshot_schedule;
pub mod support;
pub mod topic_config;
pub mod topics;

#[cfg(test)]
mod tests;

pub use image::MetadataImage;
