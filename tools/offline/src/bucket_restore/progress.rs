//! Tells the operator what a long restore is doing.

use std::cell::Cell;
use std::time::{Duration, Instant};

use millrace_client::clock::now;

const FIRST_PAUSE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_secs(5);

pub(super) struct Progress {
    pub print: fn(&str),
    began: Instant,
    /// The time since the beginning at which the next line may appear.
    due: Cell<Duration>,
}

impl Progress {
    pub fn new(print: fn(&str)) -> Self {
        Self { print, began: now(), due: Cell::new(FIRST_PAUSE) }
    }

    pub fn elapsed(&self) -> Duration {
        now() - self.began
    }

    /// Prints a line, unless the last one is recent.
    pub fn show(&self, line: impl FnOnce() -> String) {
        if self.elapsed() >= self.due.get() {
            self.due.set(self.elapsed() + PAUSE);
            (self.print)(&line());
        }
    }
}
