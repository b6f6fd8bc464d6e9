//! Runs several futures concurrently within one task.
//!
//! The futures are always polled in the order given. The `join_all` of futures-util does so only for up to 30 futures.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::Poll;

enum MaybeDone<F: Future> {
    Running(Pin<Box<F>>),
    Done(F::Output),
}

/// Waits for all futures and returns their outputs in the same order.
pub async fn join_all<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    let mut states: Vec<MaybeDone<F>> =
        futures.into_iter().map(|future| MaybeDone::Running(Box::pin(future))).collect();
    poll_fn(|cx| {
        let mut is_running = false;
        for state in &mut states {
            if let MaybeDone::Running(future) = state {
                match future.as_mut().poll(cx) {
                    Poll::Ready(output) => *state = MaybeDone::Done(output),
                    Poll::Pending => is_running = true,
                }
            }
        }
        if is_running { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;
    let outputs = states.into_iter().filter_map(|state| match state {
        MaybeDone::Done(output) => Some(output),
        MaybeDone::Running(_) => None,
    });
    outputs.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, yield_now};
    use std::cell::RefCell;

    #[test]
    fn futures_run_concurrently_and_outputs_keep_their_order() {
        let started = RefCell::new(Vec::new());
        let future = async |n: usize| {
            started.borrow_mut().push(n);
            for _ in 0..3 - n {
                yield_now().await;
            }
            assert_eq!(started.borrow().len(), 3, "all start before any ends");
            n
        };
        assert_eq!(block_on(join_all((0..3).map(future))), [0, 1, 2]);
        assert_eq!(block_on(join_all(Vec::<std::future::Ready<()>>::new())).len(), 0);
    }
}
