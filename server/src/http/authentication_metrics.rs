//! Metrics of SASL and of the authorizer.

use std::sync::Arc;

use super::prometheus::{Exposition, MetricType};
use crate::metrics::{AuthenticationResult, Counters};

pub(super) fn put_authentications(out: &mut Exposition, counters: &[Arc<Counters>]) {
    let help = "SASL authentications by result. Expired ones are sessions that their clients did not renew.";
    let mut family = out.family(MetricType::Counter, "millrace_authentications_total", help);
    for (result, label) in [
        (AuthenticationResult::Authenticated, "authenticated"),
        (AuthenticationResult::Reauthenticated, "reauthenticated"),
        (AuthenticationResult::Failed, "failed"),
        (AuthenticationResult::Expired, "expired"),
    ] {
        let count: u64 = counters.iter().map(|of_shard| of_shard.authentications(result)).sum();
        family.put(&[("result", &label)], count as f64);
    }
    let help =
        "Brokers and controllers that have refused the last trial of this node's credentials.";
    let refused: u64 = counters.iter().map(|of_shard| of_shard.refused_logins()).sum();
    out.family(MetricType::Gauge, "millrace_node_logins_refused", help).put(&[], refused as f64);
    let help = "Logins to other nodes that this node can no longer read from its files.";
    let unreadable: u64 = counters.iter().map(|of_shard| of_shard.unreadable_logins()).sum();
    out.family(MetricType::Gauge, "millrace_node_logins_unreadable", help).put(&[], unreadable);
    let help = "Operations on a resource that the authorizer has denied.";
    let denials: u64 = counters.iter().map(|of_shard| of_shard.denials()).sum();
    out.family(MetricType::Counter, "millrace_authorization_denials_total", help)
        .put(&[], denials as f64);
}
