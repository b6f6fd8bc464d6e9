//! The formats that the millrace broker shares with its clients: record batches, the binary encoding of messages, and text.
//!
//! [`codec`], [`record`], [`text`], [`types`] and [`message!`] are for users.
//! Later releases keep their paths and signatures (`docs/reference/rust-api.md`).
//! The hidden modules are internal, and may change in any release.

pub mod codec;
#[cfg_attr(doc, doc(hidden))]
pub mod config_providers;
#[cfg_attr(doc, doc(hidden))]
pub mod coordinator_record;
#[cfg_attr(doc, doc(hidden))]
pub mod deprecated;
#[cfg_attr(doc, doc(hidden))]
pub mod partitioner;
#[cfg_attr(doc, doc(hidden))]
pub mod persistent_map;
pub mod proc_file;
pub mod record;
#[cfg_attr(doc, doc(hidden))]
pub mod scram;
pub mod splitmix;
pub mod text;
pub mod types;
#[cfg_attr(doc, doc(hidden))]
pub mod user_file;
