//! Work that many callers need, and that runs once for all of them.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use millrace_formats::types::Nanos;

use crate::signal::Signal;
use crate::{Host, TieringError};

/// At most one run is under way. It has a task of its own, so it finishes although its callers give up.
#[derive(Default)]
pub(crate) struct SharedTask {
    started: Cell<u64>,
    finished: Cell<u64>,
    /// When the last finished run began, and its result.
    last: RefCell<Option<(Nanos, Result<(), TieringError>)>>,
    signal: Signal,
}

impl SharedTask {
    /// The result of a run that began after this call, or after `time`. `work` only runs if no other caller starts such a run.
    pub async fn run(
        self: &Rc<Self>,
        host: &dyn Host,
        time: Nanos,
        work: impl Future<Output = Result<(), TieringError>> + 'static,
    ) -> Result<(), TieringError> {
        let (earlier_runs, mut work) = (self.started.get(), Some(work));
        let check = || {
            if let Some((began, result)) = &*self.last.borrow()
                && (*began > time || self.finished.get() > earlier_runs)
            {
                return Some(result.clone());
            }
            if self.started == self.finished {
                let (this, began, work) = (Rc::clone(self), host.now(), work.take()?);
                self.started.update(|count| count + 1);
                host.spawn(async move {
                    // An executor may run a new task at once, before the caller has begun to wait.
                    futures_lite::future::yield_now().await;
                    let result = work.await;
                    this.last.replace(Some((began, result)));
                    this.finished.update(|count| count + 1);
                    this.signal.notify();
                });
            }
            None
        };
        self.signal.until(check).await
    }

    pub fn has_failed(&self) -> bool {
        matches!(*self.last.borrow(), Some((_, Err(_))))
    }
}
