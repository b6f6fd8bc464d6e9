//! Lets all shards work for the start, while they wait for shard 0 to hand them their state.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::mpsc::channel;

use futures_lite::future::BoxedLocal;
use millrace_io::Env;

use super::error::BootError;
use crate::rpc::ShardClient;

type Task = Box<dyn FnOnce(Env) -> BoxedLocal<()> + Send>;

/// Runs the first task on shard 0, the second on shard 1 and so on, all at the same time. Returns their results in this order.
///
/// # Errors
/// [`BootError::Stopped`] if the broker shuts down, because the other shards may have ended.
pub(super) async fn run_on_shards<T: Send + 'static>(
    client: &ShardClient,
    tasks: Vec<impl AsyncFnOnce(Env) -> T + Send + 'static>,
) -> Result<Vec<T>, BootError> {
    let (env, count) = (client.env(), tasks.len());
    let mut tasks = tasks.into_iter();
    let Some(own) = tasks.next() else { return Ok(Vec::new()) };
    let (sender, finished) = channel();
    for (shard, task) in (1..).zip(tasks) {
        let (sender, waker) = (sender.clone(), env.waker());
        let task: Task = Box::new(move |env| {
            Box::pin(async move {
                drop(sender.send((shard, task(env).await)));
                waker.wake();
            })
        });
        client.send_start_task(shard, Box::new(task));
    }
    let mut results = BTreeMap::from([(0, own(env.clone()).await)]);
    loop {
        results.extend(finished.try_iter());
        if results.len() == count {
            return Ok(results.into_values().collect());
        }
        if client.is_stopping() {
            return Err(BootError::Stopped);
        }
        env.notified().await;
    }
}

/// Runs a task that shard 0 has sent.
pub(super) async fn run_received(env: &Env, task: Box<dyn Any + Send>) {
    let task = task.downcast::<Task>().expect("all shards have the same kind of environment");
    task(env.clone()).await;
}
