//! Client quotas (`docs/operate/quotas.md`). A request that exceeds one is answered at once with the throttle time, and its connection then pauses.

mod mutations;
mod precedence;
mod rate;
mod request_time;

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use millrace_config::BrokerConfig;
use millrace_config::quotas::QuotaWindows;
use millrace_metadata::access::Quotas;
use millrace_metadata::quota_kind::QuotaKind;
pub(super) use mutations::Mutations;
use precedence::{Owner, QuotaIndex, entity_name};
pub use rate::Rate;
pub(super) use request_time::RequestTimer;

use super::{NodeContext, RequestContext};

/// The longest pause. A paused connection does not notice that its client has left.
const THROTTLE_MS_MAX: u64 = 600_000;
/// A consumer at its limit gets this many responses per second, so that none of them is a large burst.
const FETCHES_PER_SECOND: f64 = 10.0;
/// The longest random addition to the pause of a consumer. Without it, those that share a quota would return in the same order each
/// time, and the first would always use it up.
const FETCH_JITTER_MS_MAX: u64 = 100;
/// The approximate size of a partition without records in a Fetch response.
const FETCHED_PARTITION_BYTES: usize = 40;
const NANOS_PER_SECOND_AND_PERCENT: f64 = 1e7;

/// The quotas as one shard knows them.
#[derive(Debug)]
pub(super) struct ClientQuotas {
    windows: QuotaWindows,
    index: RefCell<QuotaIndex>,
}

impl ClientQuotas {
    pub(super) fn new(config: &BrokerConfig) -> Self {
        Self { windows: QuotaWindows::of(&config.settings), index: RefCell::default() }
    }

    fn find<'a>(
        &self,
        quotas: &Arc<Quotas>,
        context: &'a RequestContext,
        kind: QuotaKind,
    ) -> Option<(Owner<'a>, f64)> {
        let mut index = self.index.borrow_mut();
        index.update(quotas);
        let user = context.peer.principal().name.as_str();
        match context.peer.name_forms.get() {
            Some(forms) => index.find_for_forms(kind, forms, context.client_id()),
            None => index.find(kind, user, context.client_id()),
        }
    }
}

/// How a connection is throttled.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// The throttle time for the response to the latest request.
    unreported_ms: Cell<i32>,
}

impl Throttle {
    /// Takes the throttle time of the latest request. Pipelined requests have to do so before the next one starts.
    pub(super) fn take_ms(&self) -> i32 {
        self.unreported_ms.take()
    }

    /// Whether the latest request has a throttle time.
    pub(super) fn is_unreported(&self) -> bool {
        self.unreported_ms.get() > 0
    }
}

impl NodeContext {
    /// The quota that applies to a request.
    #[inline]
    pub(super) fn quota(&self, context: &RequestContext, kind: QuotaKind) -> Option<Rate> {
        if self.client.has_quotas() { self.find_quota(context, kind) } else { None }
    }

    fn find_quota(&self, context: &RequestContext, kind: QuotaKind) -> Option<Rate> {
        let (owner, value) = self.quotas.find(&self.image().quotas, context, kind)?;
        let windows = &self.quotas.windows;
        let traffic = |per_second| {
            Rate::new(kind, owner, per_second, windows.traffic_ms)
                .forgetting_after(windows.history_ms)
        };
        Some(match kind {
            QuotaKind::Request => traffic(value * NANOS_PER_SECOND_AND_PERCENT),
            // Kafka forgets no mutations either.
            QuotaKind::Mutation => Rate::new(kind, owner, value, windows.mutations_ms),
            _ => traffic(value),
        })
    }

    /// Pauses the connection of a request, unless `ms` is 0.
    pub(super) fn throttle(&self, context: &RequestContext, kind: QuotaKind, ms: u64) {
        if ms == 0 {
            return;
        }
        let ms = ms.min(THROTTLE_MS_MAX);
        tracing::debug!(quota = kind.name(), ms, requested_by = %context, "client throttled");
        self.metrics.count_throttle(kind, ms);
        let now = self.client.env().now();
        if let Some(entry) = self.activity.sender(context, now) {
            let quotas = &self.image().quotas;
            let limit = || {
                let (owner, value) = self.quotas.find(quotas, context, kind)?;
                Some((entity_name(quotas, kind, owner)?, value))
            };
            self.activity.throttle(&entry, (kind, ms), (quotas, &limit), now);
        }
        context.peer.pause_until(now.plus_ms(ms));
        let unreported = &context.peer.throttle.unreported_ms;
        unreported.set(unreported.get().max(i32::try_from(ms).unwrap_or(i32::MAX)));
    }

    /// Counts a Produce request when it starts, so that the pause precedes the requests that are pipelined after it.
    pub(super) fn record_produced(&self, context: &RequestContext, bytes: usize) {
        if let Some(rate) = self.quota(context, QuotaKind::Produce) {
            self.throttle(context, rate.kind, rate.record(&self.client, bytes as f64));
        }
    }

    /// How many bytes a consumer may fetch. `None` if it has exceeded its quota, so that it is throttled and gets an empty response.
    pub(super) fn fetch_allowance(&self, context: &RequestContext, rate: &Rate) -> Option<usize> {
        let excess_ms = rate.excess_ms(&self.client, 0.0);
        if excess_ms > 0 {
            let jitter_ms = self.client.env().random() % FETCH_JITTER_MS_MAX;
            self.throttle(context, rate.kind, excess_ms.saturating_add(jitter_ms));
            return None;
        }
        let bytes = rate.available(&self.client).max(rate.per_second / FETCHES_PER_SECOND);
        Some(bytes.max(1.0) as usize)
    }

    /// Counts the response to a consumer. If it exceeds the quota, the next one is throttled.
    pub(super) fn record_fetched(&self, rate: &Rate, partition_bytes: impl Iterator<Item = usize>) {
        let bytes: usize = partition_bytes.map(|bytes| FETCHED_PARTITION_BYTES + bytes).sum();
        let _next_pause = rate.record(&self.client, bytes as f64);
    }
}
