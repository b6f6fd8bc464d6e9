//! Runs a part of a request on the shard that owns its state.

use std::any::Any;
use std::pin::Pin;
use std::rc::Rc;

use millrace_engine::shard::call::CallServer;
use millrace_formats::types::ShardId;

use super::Broker;

/// The result of work that has started.
pub(crate) type Started<T> = Pin<Box<dyn Future<Output = T>>>;

type Work = Box<dyn FnOnce(Rc<Broker>) -> Started<Box<dyn Any + Send>> + Send>;

/// Calls `work` on a shard, in the order of these calls, and even if the result is dropped. The future of `work` may then be dropped too.
pub(crate) fn on_shard<T: Send + 'static, F: Future<Output = T> + 'static>(
    broker: &Rc<Broker>,
    shard: ShardId,
    work: impl FnOnce(Rc<Broker>) -> F + Send + 'static,
) -> Started<T> {
    if shard == broker.client.shard() {
        broker.client.note_use(shard);
        return Box::pin(work(Rc::clone(broker)));
    }
    let work: Work = Box::new(|broker| {
        let started = work(broker);
        Box::pin(async move { Box::new(started.await) as Box<dyn Any + Send> })
    });
    let reply = broker.client.call(shard, CallServer(Box::new(work)));
    Box::pin(
        async move { *reply.await.downcast::<T>().expect("the reply is the result of the work") },
    )
}

/// Like [`on_shard`], for work without a result.
pub(crate) fn tell_shard(
    broker: &Rc<Broker>,
    shard: ShardId,
    work: impl FnOnce(&Rc<Broker>) + Send + 'static,
) {
    drop(on_shard(broker, shard, |broker| {
        work(&broker);
        std::future::ready(())
    }));
}

/// Does the work that other shards send, until the shard stops.
pub async fn serve_other_shards(broker: Rc<Broker>) {
    loop {
        for (caller, CallServer(work)) in broker.client.next_server_calls().await {
            let started = match work.downcast::<Work>() {
                Ok(work) => work(Rc::clone(&broker)),
                Err(other) => broker
                    .tiering
                    .start(*other.downcast().expect("`with_tiering` makes the other calls")),
            };
            let client = broker.client.clone();
            broker.client.env().spawn(async move { client.answer(caller, started.await) });
        }
    }
}
