//! The node as the tasks of its thread share it.

use std::cell::RefCell;
use std::future::poll_fn;
use std::task::{Poll, Waker};

use futures_lite::future::or;
use millrace_formats::types::Clock;
use millrace_io::Env;
use millrace_io::event::Event;

use crate::node::Node;

pub struct Shared {
    pub env: Env,
    node: RefCell<Node>,
    waiting: RefCell<Vec<Waker>>,
    /// Raised when there are jobs for the disk, and when there are links without a task.
    pub has_jobs: Event,
    pub has_links: Event,
}

pub fn clock(env: &Env) -> Clock {
    Clock { monotonic: env.now(), wall_ms: env.wall_ms() }
}

impl Shared {
    pub fn new(env: Env, node: Node) -> Self {
        Self {
            env,
            node: RefCell::new(node),
            waiting: RefCell::default(),
            has_jobs: Event::default(),
            has_links: Event::default(),
        }
    }

    /// Uses the node, and then wakes the tasks that have something to do.
    pub fn with<T>(&self, change: impl FnOnce(&mut Node) -> T) -> T {
        let mut node = self.node.borrow_mut();
        node.clock = clock(&self.env);
        let (progress, jobs) = (node.progress(), node.jobs.issued);
        let result = change(&mut node);
        let (has_progress, has_jobs) = (node.progress() != progress, node.jobs.issued != jobs);
        let has_links = !node.links.unserved.is_empty();
        drop(node);
        if has_jobs {
            self.has_jobs.raise();
        }
        if has_links {
            self.has_links.raise();
        }
        if has_progress {
            self.wake_all();
        }
        result
    }

    pub fn wake_all(&self) {
        self.waiting.take().into_iter().for_each(Waker::wake);
    }

    /// Waits until `check` has a result.
    pub async fn until<T>(&self, mut check: impl FnMut(&mut Node) -> Option<T>) -> T {
        poll_fn(|cx| {
            let Some(result) = self.with(&mut check) else {
                self.waiting.borrow_mut().push(cx.waker().clone());
                return Poll::Pending;
            };
            Poll::Ready(result)
        })
        .await
    }

    /// Like [`Self::until`], for at most this time.
    pub async fn within<T>(&self, ms: u64, check: impl FnMut(&mut Node) -> Option<T>) -> Option<T> {
        let timeout = async {
            self.sleep(ms).await;
            None
        };
        or(async { Some(self.until(check).await) }, timeout).await
    }

    pub async fn sleep(&self, ms: u64) {
        self.env.sleep_until(self.env.now().plus_ms(ms)).await;
    }

    /// Waits until all jobs so far are durable. Returns false if the node has failed.
    pub async fn flushed(&self) -> bool {
        let issued = self.with(|node| node.jobs.issued);
        self.until(|node| {
            (node.failure.is_some() || node.jobs.completed >= issued)
                .then(|| node.failure.is_none())
        })
        .await
    }
}
