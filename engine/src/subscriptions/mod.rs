//! Tells readers on any shard which logs have something for them (`docs/internals/decisions/0043-subscriptions.md`).
//!
//! The first read of a partition from a shard gives that shard a view of the log: its offsets, in shared memory. Readers look there
//! instead of calling. Those that wait subscribe to their partitions, and the owner sends a notice only to shards with such readers.

mod delayed_fetch;
mod publisher;
mod subscriber;
mod view;

pub use delayed_fetch::{AwaitedLog, DelayedFetch};
pub use publisher::Publisher;
pub use subscriber::{Subscriber, SubscriberId, Subscriptions};
pub use view::Notice;
