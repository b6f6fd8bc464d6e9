//! Safe wrappers of system calls that the standard library does not offer.
//!
//! Together with `baseline::direct_io` these are the only modules of this crate with `unsafe` code.

mod affinity;
mod epoll;
mod event_waiter;
mod signal;
mod syscall;
mod timer;
mod usage;

pub use affinity::{CpuSet, available_cores, pin_to_core, set_thread_affinity, thread_affinity};
pub use epoll::{Poll, PollEvent};
pub use event_waiter::EventWaiter;
pub use rustix::fs::sync as sync_disks;
pub use signal::{Signal, install_signal_handlers, is_interrupted, send_signal};
pub use timer::minimize_timer_slack;
pub use usage::{Rusage, children_usage, process_usage, thread_usage};
