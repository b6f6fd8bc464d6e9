//! Reaches tiered storage, which one shard hosts, from any shard.

use std::any::Any;
use std::cell::RefCell;
use std::rc::{Rc, Weak};

use millrace_engine::rpc::ShardClient;
use millrace_engine::shard::call::CallServer;
use millrace_formats::types::ShardId;
use millrace_tiering::Tiering;
use millrace_tiering::host::Local;

/// The content of a call from [`with_tiering`].
pub type TieringWork = Box<dyn FnOnce(Rc<Tiering>) -> Local<'static, Box<dyn Any + Send>> + Send>;

/// The tiered storage of a shard. Its tasks own it, because it refers to the broker in turn.
#[derive(Default)]
pub struct HostedTiering(RefCell<Weak<Tiering>>);

impl HostedTiering {
    /// `None` on other shards than the hosting one, and without tiered storage.
    pub fn get(&self) -> Option<Rc<Tiering>> {
        self.0.borrow().upgrade()
    }

    pub fn set(&self, tiering: &Rc<Tiering>) {
        self.0.replace(Rc::downgrade(tiering));
    }

    /// Starts the work of a call. The result is its reply.
    pub fn start(&self, work: TieringWork) -> Local<'static, Box<dyn Any + Send>> {
        struct Absent;
        match self.get() {
            Some(tiering) => work(tiering),
            None => Box::pin(async { Box::new(Absent) as Box<dyn Any + Send> }),
        }
    }
}

/// The last shard, because the first one also processes the metadata.
pub fn hosting_shard(client: &ShardClient) -> ShardId {
    client.shards().saturating_sub(1)
}

/// Runs `work` on the hosting shard, to its end even if the result is dropped. `None` without tiered storage.
pub fn with_tiering<T: Send + 'static, F: Future<Output = T> + 'static>(
    client: &ShardClient,
    work: impl FnOnce(Rc<Tiering>) -> F + Send + 'static,
) -> Local<'static, Option<T>> {
    let work: TieringWork = Box::new(|tiering| {
        let started = work(tiering);
        Box::pin(async move { Box::new(started.await) as Box<dyn Any + Send> })
    });
    let reply = client.call(hosting_shard(client), CallServer(Box::new(work)));
    Box::pin(async move { reply.await.downcast().ok().map(|result| *result) })
}
