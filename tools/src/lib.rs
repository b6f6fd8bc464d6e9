//! Offline tools for log directories, and the simulation of a whole broker.
//!
//! [`inspect`], [`verify`] and [`compare`] only read. [`repair`] changes files only if the loss is accepted. All
//! of them parse files with the engine's own code, so they interpret a directory exactly as the
//! broker does.

pub mod backup;
mod chunks;
pub mod compare;
pub mod directory;
pub mod inspect;
pub mod metadata;
mod quantity;
pub mod repair;
pub mod segment;
#[cfg(feature = "simulate")]
#[doc(hidden)]
pub mod simulate;
pub mod verify;
pub mod wal;
pub mod wal_dir;
