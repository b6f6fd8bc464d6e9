//! A deterministic simulation of a machine with several shards, in one thread and from one seed.
//!
//! * `world`: tasks, which run in an order that the seed determines; time, which passes only when no task can
//!   run; and disk operations in flight.
//! * `disk`: files and directories, and what a power failure would leave of them. `sparse_file` holds the
//!   content of a file, `namespace` the directory tree. `tree` copies directories.
//! * `fault`: operations that fail, stall, or return wrong data. `descriptors`: the limit of open files.
//! * `socket`: TCP connections; `wire`: the network between machines.
//! * `machine`: the [`Sim`] that tests control. `env`: the [`Env`](crate::Env) that shards use.
//!
//! The same seed gives the same run. [`Sim::trace_hash`] covers every task poll, every disk operation and
//! every result, so two runs with the same hash were identical.
//!
//! ```
//! # use millrace_io::{File, OpenMode, sim::Sim};
//! # use std::path::Path;
//! let sim = Sim::new(7);
//! let env = sim.env(0);
//! sim.run(async move {
//!     let file = env.open(Path::new("/a"), OpenMode::CreateNew).await?;
//!     file.allocate(4096).await?;
//!     env.sync_dir(Path::new("/")).await?;
//!     file.sync_data().await
//! })
//! .expect("ends")?;
//! sim.power_cut();
//! let env = sim.env(0);
//! let size = sim.run(async move { env.open(Path::new("/a"), OpenMode::ReadOnly).await?.size().await });
//! assert_eq!(size.expect("ends")?, 4096);
//! # Ok::<(), std::io::Error>(())
//! ```

mod descriptors;
mod disk;
pub(crate) mod env;
mod fault;
mod hash;
mod machine;
mod namespace;
mod oneshot;
pub mod prng;
mod socket;
mod sparse_file;
mod tree;
mod wire;
mod world;

pub use self::descriptors::Descriptors;
pub use self::env::{SimEnv, SimFile};
pub use self::fault::{Fault, FaultRule, OpKind};
pub use self::machine::{Sim, Stalled};
pub use self::socket::{DetachedStream, SimListener, SimStream};
pub use self::tree::{FileCopy, TreeCopy};
pub use self::wire::{Link, Wire};

#[cfg(test)]
mod tests;
