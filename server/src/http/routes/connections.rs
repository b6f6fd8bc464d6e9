//! Limits the connections to the admin port. New ones replace old ones, so that no client can lock probes out by staying.

use std::net::IpAddr;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Extension;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use futures_lite::future::poll_once;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{Instant, Sleep, sleep};

use crate::limits::{
    ADMIN_CONNECTIONS_MAX, ADMIN_FLOOD_GRACE_MS, ADMIN_GRACE_MS, ADMIN_PROTECTED_CONNECTIONS_MAX,
};

/// The open connections, from the oldest to the newest.
pub(super) struct Connections {
    open: Vec<OpenConnection>,
    protections: Arc<Semaphore>,
    /// How many connections in a row were already waiting when their turn came.
    queued: usize,
}

struct OpenConnection {
    task: JoinHandle<()>,
    grace: Option<Grace>,
    protection: Protection,
}

/// Timers that end when the client has had its time for a first request.
struct Grace {
    usual: Sleep,
    in_flood: Sleep,
}

/// Whether a connection stays open when others need room.
#[derive(Clone)]
pub(super) struct Protection {
    available: Arc<Semaphore>,
    granted: Arc<OnceLock<OwnedSemaphorePermit>>,
    /// Set once the connection counts against the limit of the console, and no longer against that of probes and scrapers.
    pub(super) console_client: Arc<OnceLock<Arc<IpAddr>>>,
    opened: Instant,
}

impl Protection {
    pub(super) fn age(&self) -> Duration {
        self.opened.elapsed()
    }

    fn request(&self) {
        if let Ok(permit) = Arc::clone(&self.available).try_acquire_owned() {
            self.granted.get_or_init(|| permit);
        }
    }
}

/// Protects the connection of a request that has passed the checks of access, so that other clients cannot interrupt a scraper.
pub(super) async fn protect(
    Extension(protection): Extension<Protection>,
    request: Request,
    next: Next,
) -> Response {
    protection.request();
    next.run(request).await
}

impl Connections {
    pub(super) fn new() -> Self {
        let protections = Arc::new(Semaphore::new(ADMIN_PROTECTED_CONNECTIONS_MAX));
        Self { open: Vec::new(), protections, queued: 0 }
    }

    /// Waits for `accept`, and notes whether connections are queueing up.
    pub(super) async fn next<T>(&mut self, accept: impl Future<Output = T>) -> T {
        let mut accept = pin!(accept);
        if let Some(accepted) = poll_once(accept.as_mut()).await {
            self.queued = self.queued.saturating_add(1);
            return accepted;
        }
        self.queued = 0;
        accept.await
    }

    /// Makes room for a connection, and runs its task.
    pub(super) async fn add<F>(&mut self, serve: impl FnOnce(Protection) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.make_room().await;
        let protection = Protection {
            available: Arc::clone(&self.protections),
            granted: Arc::default(),
            console_client: Arc::default(),
            opened: Instant::now(),
        };
        let task = tokio::spawn(serve(protection.clone()));
        let grace = Some(Grace {
            usual: sleep(Duration::from_millis(ADMIN_GRACE_MS)),
            in_flood: sleep(Duration::from_millis(ADMIN_FLOOD_GRACE_MS)),
        });
        self.open.push(OpenConnection { task, grace, protection });
    }

    async fn make_room(&mut self) {
        loop {
            self.open.retain(|it| {
                !it.task.is_finished() && it.protection.console_client.get().is_none()
            });
            let oldest = self.open.iter().position(|it| it.protection.granted.get().is_none());
            let Some(index) = oldest.filter(|_| self.open.len() >= ADMIN_CONNECTIONS_MAX) else {
                return;
            };
            if let Some(grace) = self.open[index].grace.take() {
                let is_flood = self.queued >= ADMIN_CONNECTIONS_MAX;
                (if is_flood { grace.in_flood } else { grace.usual }).await;
                // A request that has arrived is answered even if this thread was late.
                yield_now().await;
                continue;
            }
            tracing::debug!("closing a connection to the admin port to make room for a new one");
            let task = self.open.remove(index).task;
            task.abort();
            // The socket is closed when the task has ended.
            drop(task.await);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::{self, error::TryRecvError};

    use super::*;

    #[test]
    fn new_connections_replace_the_oldest_ones_that_are_not_protected() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let (mut connections, mut clients) = (Connections::new(), Vec::new());
            for index in 0..ADMIN_CONNECTIONS_MAX + 2 {
                let (socket, client) = oneshot::channel::<()>();
                clients.push(client);
                let serve = |protection: Protection| {
                    if index > 0 {
                        protection.request();
                    }
                    async move {
                        let _socket = socket;
                        std::future::pending::<()>().await;
                    }
                };
                connections.add(serve).await;
            }
            let closed: Vec<usize> = (0..clients.len())
                .filter(|index| clients[*index].try_recv() == Err(TryRecvError::Closed))
                .collect();
            assert_eq!(closed, [0, ADMIN_PROTECTED_CONNECTIONS_MAX + 1]);
        });
    }

    #[test]
    fn a_long_queue_of_idle_connections_is_drained_quickly() {
        const ROUNDS: usize = 100;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let mut connections = Connections::new();
            let drain = async {
                for _ in 0..ROUNDS * ADMIN_CONNECTIONS_MAX {
                    connections.next(std::future::ready(())).await;
                    connections.add(|_| std::future::pending()).await;
                }
            };
            // With the usual grace, the last connection would wait longer than this.
            let limit = Duration::from_millis((ROUNDS as u64 - 2) * ADMIN_GRACE_MS);
            tokio::time::timeout(limit, drain).await.unwrap();
            connections.next(futures_lite::future::yield_now()).await;
            assert_eq!(connections.queued, 0);
        });
    }
}
