//! How requests reach brokers: over blocking sockets, or over a simulated network.

use std::pin::pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use millrace_protocol::messages::Request;

use crate::blocking_client::BlockingClient;
use crate::clock;
use crate::cluster::Cluster;
use crate::request_error::RequestError;

/// The connections and the clock of a client.
pub trait Transport {
    /// Sends a request once, to the broker at `address` or to any broker, in the newest common version up to `version_max`.
    fn call<R: Request + Clone + 'static>(
        &mut self,
        address: Option<&str>,
        version_max: i16,
        request: &R,
    ) -> impl Future<Output = Result<R::Response, RequestError>>;

    /// Sends the next requests for any broker to another one. A transport that chooses at random has nothing to do.
    fn switch_broker(&mut self) {}

    /// Waits.
    fn sleep(&self, time: Duration) -> impl Future<Output = ()>;

    /// The monotonic time since any fixed moment.
    fn elapsed(&self) -> Duration;

    /// The timestamp of new records.
    fn unix_ms(&self) -> i64;

    /// How long the transport waits for a response.
    fn request_timeout(&self) -> Duration;

    /// Whether the user has asked the program to stop.
    fn is_interrupted(&self) -> bool;
}

impl Transport for Cluster {
    async fn call<R: Request + Clone + 'static>(
        &mut self,
        address: Option<&str>,
        version_max: i16,
        request: &R,
    ) -> Result<R::Response, RequestError> {
        let exchange = |client: &mut BlockingClient| {
            let version = client.version(R::API)?.min(version_max);
            client.send_and_receive(version, request)
        };
        match address {
            Some(address) => self.with_broker(address, exchange),
            None => self.with_any_broker(exchange),
        }
    }

    fn switch_broker(&mut self) {
        self.rotation += 1;
    }

    async fn sleep(&self, time: Duration) {
        clock::sleep(time);
    }

    fn elapsed(&self) -> Duration {
        static START: LazyLock<Instant> = LazyLock::new(clock::now);
        clock::now().saturating_duration_since(*START)
    }

    fn unix_ms(&self) -> i64 {
        clock::unix_ms()
    }

    fn request_timeout(&self) -> Duration {
        self.settings.connection.timeout
    }

    fn is_interrupted(&self) -> bool {
        (self.settings.connection.is_interrupted)()
    }
}

/// Runs a future whose transport is a [`Cluster`].
pub fn complete<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => unreachable!("a blocking transport never yields"),
    }
}
