//! Metrics of client quotas.

use std::sync::Arc;

use millrace_metadata::quota_kind::QuotaKind;

use super::prometheus::{Exposition, MetricType};
use crate::metrics::Counters;

pub(super) fn put_throttles(out: &mut Exposition, counters: &[Arc<Counters>]) {
    let help = "Requests and new connections that exceeded a quota.";
    let mut family = out.family(MetricType::Counter, "millrace_quota_throttles_total", help);
    for kind in QuotaKind::ALL {
        let count: u64 = counters.iter().map(|of_shard| of_shard.throttles(kind)).sum();
        family.put(&[("quota", &kind.name())], count);
    }
    let help = "The throttle time of those requests and connections.";
    let mut family = out.family(MetricType::Counter, "millrace_quota_throttle_seconds_total", help);
    for kind in QuotaKind::ALL {
        let ms: u64 = counters.iter().map(|of_shard| of_shard.throttle_ms(kind)).sum();
        family.put(&[("quota", &kind.name())], ms as f64 / 1000.0);
    }
}
