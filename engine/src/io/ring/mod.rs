//! The production backend: one io_uring per shard, on a glommio executor.
//!
//! From the bottom up:
//! * `queues`: the submission and completion queues; `buffers`: the provided receive buffers; `wake`:
//!   waking the shard from other threads.
//! * `core`: operations in flight and their waiting tasks; `op`: one operation as a future.
//! * `listener`, `stream` (with `receive` and `send`): TCP. `file_system`, `file`: disk. `blocking`: system
//!   calls without an io_uring operation. `sys`: direct system calls. `file_lock`: locks that outlast all operations.
//! * `reactor`: the task that submits operations, delivers completions and sleeps. Other tasks only queue
//!   operations; the reactor submits those of one event-loop iteration with a single system call.
//! * `env`, `network`: the `Env` that the rest of the engine uses.
//!
//! Memory that the kernel reads or writes belongs to the operation until it has completed. If the future is
//! dropped earlier, the operation is orphaned and the ring keeps the memory.

mod blocking;
mod buffers;
mod core;
mod env;
mod file;
pub(crate) mod file_lock;
mod file_system;
mod listener;
mod network;
mod op;
mod queues;
pub(super) mod reactor;
mod receive;
mod send;
mod stream;
pub(super) mod sys;
mod transfer_lock;
mod wake;

pub use self::core::{Ring, RingOptions, RingStats};
pub use self::env::RingEnv;
pub use self::file::RingFile;
pub use self::file_system::DirectIoUnsupported;
pub use self::listener::Listener;
pub use self::receive::ReceivedBytes;
pub use self::stream::Stream;
pub use self::wake::RingWaker;

#[cfg(test)]
mod tests;
