//! Everything nondeterministic that a shard uses, behind one type.
//!
//! [`Env`] provides files, sockets, clocks, random numbers and tasks. [`ring`] implements it with io_uring or epoll on the
//! threads that [`runtime`] starts; [`sim`] simulates it from a seed in a single thread. Code without an `Env` cannot do I/O.

pub mod backend;
pub mod clock;
#[cfg(test)]
mod conformance_tests;
pub mod disk_turns;
mod dispatch;
mod env;
pub mod event;
mod file;
pub mod host_check;
pub mod join_all;
pub mod memory;
pub mod network;
pub mod ring;
pub mod runtime;
pub mod shard_queue;
pub mod shortage;
#[cfg(feature = "simulation")]
pub mod sim;
mod sockets;
pub mod taken_names;
mod task_panic;
pub mod timers;
mod wake;
pub mod write_progress;

pub use self::env::{Env, EnvFile};
pub use self::file::{DirEntry, File, OpenMode, temporary_path};
pub use self::ring::LoginWork;
pub use self::shortage::lacks_resources;
pub use self::sockets::{DetachedStream, EnvListener, EnvStream, Received};
pub use self::wake::{Pause, Wake};
