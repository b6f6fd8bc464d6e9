//! The broker's side of the web console. The console's threads call `host`, which passes jobs through `queues` to a `worker` on a shard.

mod host;
mod login;
mod other_brokers;
mod queues;
mod reports;
mod worker;

pub(crate) use self::host::connect;
pub(crate) use self::queues::ConsoleQueues;
