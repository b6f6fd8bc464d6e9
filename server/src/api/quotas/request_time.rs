//! `request_percentage`: the time that the shard of a connection spends on its requests.

use std::future::poll_fn;
use std::rc::Rc;

use millrace_formats::types::Nanos;
use millrace_metadata::quota_kind::QuotaKind;

use super::Rate;
use crate::api::{Broker, RequestContext, ResponseFuture};
use crate::protocol::ApiKey;

/// What each request counts for the work that is not measured: the network, and the shards that it calls.
const UNMEASURED_NS: f64 = 20_000.0;
/// A pause lasts one sample at most, so many connections can exceed the quota for a long time. As in Kafka, the excess is
/// forgotten after this many samples.
const EXCESS_SAMPLES_MAX: u64 = 10;

/// Measures a request of a client that has a quota.
pub(in crate::api) struct RequestTimer(Option<(Rc<Broker>, Rate, Nanos)>);

impl RequestTimer {
    /// Throttles the client by its earlier requests, because the next one may start before this one is complete.
    pub(in crate::api) fn start(
        broker: &Rc<Broker>,
        context: &RequestContext,
        is_exempt: bool,
    ) -> Self {
        let applies = |_: &Rate| {
            let exempt = [ApiKey::SaslHandshake, ApiKey::SaslAuthenticate, ApiKey::WriteTxnMarkers];
            !is_exempt && context.peer.is_authenticated() && !exempt.contains(&context.header.api)
        };
        let Some(rate) = broker.quota(context, QuotaKind::Request).filter(applies) else {
            return Self(None);
        };
        let sample_ms = broker.quotas.windows.sample_ms;
        let excess_ms = rate.excess_ms(&broker.client, UNMEASURED_NS);
        broker.throttle(context, rate.kind, excess_ms.min(sample_ms));
        if rate.excess_ms(&broker.client, 0.0) > sample_ms * EXCESS_SAMPLES_MAX {
            return Self(None);
        }
        Self(Some((Rc::clone(broker), rate, broker.client.env().now())))
    }

    /// Counts the time since the start, and the time during which the request is polled.
    pub(in crate::api) fn measure(self, mut response: ResponseFuture) -> ResponseFuture {
        let Some((broker, rate, started)) = self.0 else { return response };
        let elapsed_ns = broker.client.env().now().0.saturating_sub(started.0);
        let _next_pause = rate.record(&broker.client, UNMEASURED_NS + elapsed_ns as f64);
        Box::pin(poll_fn(move |cx| {
            let env = broker.client.env();
            let started = env.now();
            let poll = response.as_mut().poll(cx);
            let elapsed_ns = env.now().0.saturating_sub(started.0);
            let _next_pause = rate.record(&broker.client, elapsed_ns as f64);
            poll
        }))
    }
}
