//! Runs the steps that a group's request takes on other shards and brokers.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use millrace_formats::types::Nanos;
use millrace_io::Env;
use millrace_io::event::{Slot, race};
use millrace_io::join_all::join_all;

use crate::protocol::ErrorCode;

/// How many operations of one request are under way at a time.
const OPERATIONS_MAX: usize = 256;

/// The result for each key.
pub(in crate::api) type Results<K, T> = BTreeMap<K, Result<T, ErrorCode>>;

/// Runs an operation once for each distinct key. Those that have not finished at the deadline fail with `REQUEST_TIMED_OUT`.
pub(in crate::api) async fn for_each<K: Ord, T>(
    env: &Env,
    deadline: Nanos,
    keys: impl IntoIterator<Item = K>,
    operation: impl AsyncFn(&K) -> Result<T, ErrorCode>,
) -> Results<K, T> {
    let mut results: Results<K, T> =
        keys.into_iter().map(|key| (key, Err(ErrorCode::RequestTimedOut))).collect();
    let workers = results.len().min(OPERATIONS_MAX);
    let remaining = RefCell::new(results.iter_mut());
    let next = || remaining.borrow_mut().next().filter(|_| env.now() < deadline);
    let workers = join_all((0..workers).map(|_| async {
        while let Some((key, result)) = next() {
            *result = operation(key).await;
        }
    }));
    race(env.sleep_until(deadline), async { drop(workers.await) }).await;
    results
}

/// Runs a future in a task of its own, so that it completes even if the client disconnects.
pub(in crate::api) async fn detached<T: 'static>(
    env: &Env,
    future: impl Future<Output = T> + 'static,
) -> T {
    let slot = Rc::new(Slot::default());
    let result = Rc::clone(&slot);
    env.spawn(async move { result.put(future.await) });
    slot.take().await
}
