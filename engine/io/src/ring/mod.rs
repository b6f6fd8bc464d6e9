//! The production [`Env`](super::Env). Each shard has an io_uring of its own, or epoll and file threads.
//!
//! From the bottom up:
//! * `operation`: what a backend executes; `uring`, `epoll`: the backends; `queues`: one of them. `buffers`: the
//!   provided receive buffers; `wake`: waking the shard from other threads.
//! * `core`: operations in flight and their waiting tasks; `op`: one operation as a future; `descriptor`: closing after the last one.
//! * `listener`, `stream` (with `receive`, `send` and `splice`): TCP. `file_system`, `file`, `buffered`, `whole_flush`: disk. `blocking`: system
//!   calls without an operation. `sys`: direct system calls. `file_lock`: locks that outlast all operations.
//! * `reactor`: submits operations, delivers completions and sleeps. Tasks only queue
//!   operations; the reactor submits those of one event-loop iteration with a single system call.
//! * `env`: the `Env` that the rest of the engine uses.
//!
//! Memory that the kernel reads or writes belongs to the operation until it has completed. If the future is
//! dropped earlier, the operation is orphaned and the ring keeps the memory.

mod blocking;
mod buffered;
mod buffers;
mod core;
mod descriptor;
mod env;
mod epoll;
mod executor;
mod file;
pub mod file_lock;
mod file_system;
mod listener;
pub(super) mod locked_memory;
mod op;
mod operation;
mod options;
mod queues;
pub(super) mod reactor;
mod receive;
mod send;
mod splice;
mod stream;
pub(super) mod sys;
mod transfer_lock;
mod uring;
mod waiting;
mod wake;
mod whole_flush;

pub use self::blocking::on_idle_helper;
pub use self::buffered::uses_buffered_files;
pub use self::core::Ring;
pub use self::env::RingEnv;
pub use self::file::RingFile;
pub use self::listener::Listener;
pub use self::options::RingOptions;
pub use self::queues::Backend;
pub use self::receive::ReceivedBytes;
pub use self::stream::Stream;
pub use self::waiting::LoginWork;
pub use self::wake::RingWaker;

#[cfg(test)]
pub(super) mod tests;
