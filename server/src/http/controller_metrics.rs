//! The metrics of a controller of a quorum.

use super::prometheus::{Exposition, MetricType};
use crate::controller::report::ControllerGauges;

pub(super) fn put_controller(out: &mut Exposition, gauges: &ControllerGauges) {
    for (name, help, gauge) in [
        (
            "millrace_controller_active",
            "Whether this node is the active controller.",
            &gauges.active,
        ),
        (
            "millrace_controller_active_brokers",
            "Registered brokers that are not fenced.",
            &gauges.active_brokers,
        ),
        (
            "millrace_controller_fenced_brokers",
            "Registered brokers that are fenced.",
            &gauges.fenced_brokers,
        ),
        (
            "millrace_controller_offline_partitions",
            "Partitions without a leader.",
            &gauges.offline_partitions,
        ),
        (
            "millrace_quorum_leader_id",
            "The node id of the quorum's leader, or -1 if this node knows none.",
            &gauges.leader_id,
        ),
        ("millrace_quorum_epoch", "The current epoch of the quorum.", &gauges.epoch),
        (
            "millrace_quorum_high_watermark",
            "The end of the committed records of the metadata log.",
            &gauges.high_watermark,
        ),
        (
            "millrace_quorum_log_end_offset",
            "The end of the metadata log on this node.",
            &gauges.log_end_offset,
        ),
        ("millrace_quorum_voters", "Voters of the quorum.", &gauges.voters),
        ("millrace_quorum_observer", "Whether this controller has no vote.", &gauges.observer),
        (
            "millrace_quorum_unreachable_voters",
            "Voters that do not answer the leader; 0 on other nodes.",
            &gauges.unreachable_voters,
        ),
    ] {
        out.family(MetricType::Gauge, name, help).put(&[], gauge.get());
    }
    let help = "New leaders of the quorum that this node has seen.";
    out.family(MetricType::Counter, "millrace_quorum_elections_total", help)
        .put(&[], gauges.elections.get());
}
