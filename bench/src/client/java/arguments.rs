//! Translates a workload to the arguments of `JavaLoad.java`. All other settings of the clients keep their defaults.

use crate::client::group_protocol::GroupProtocol;
use crate::client::setup::Target;
use crate::wire;
use crate::workload::Workload;

/// `rate` is in records per second.
pub fn arguments(workload: &Workload, target: &Target, rate: f64, run_id: u32) -> Vec<String> {
    let timeout_ms = workload.timeout_ns.div_ceil(1_000_000);
    let linger_ms = workload.linger_ns.div_ceil(1_000_000);
    let mut arguments = vec![
        format!("topic={}", workload.topic),
        format!("run={run_id}"),
        format!("rate={rate}"),
        format!("warmup_ns={}", workload.warmup_ns),
        format!("end_ns={}", workload.warmup_ns + workload.duration_ns),
        format!("producer.bootstrap.servers={}", target.bootstrap),
        format!("producer.client.id={}", wire::client_id()),
        format!("producer.acks={}", workload.acks),
        format!("producer.enable.idempotence={}", workload.idempotent),
        format!("producer.max.in.flight.requests.per.connection={}", workload.in_flight),
        format!("producer.batch.size={}", workload.batch_bytes),
        format!("producer.linger.ms={linger_ms}"),
        format!("producer.compression.type={}", workload.compression),
        format!("producer.request.timeout.ms={timeout_ms}"),
        format!("producer.delivery.timeout.ms={}", timeout_ms + linger_ms),
    ];
    if workload.consumers > 0 {
        arguments.extend([
            format!("consumer.bootstrap.servers={}", target.bootstrap),
            format!("consumer.client.id={}", wire::client_id()),
            format!("consumer.max.partition.fetch.bytes={}", workload.fetch_bytes),
            format!("consumer.fetch.min.bytes={}", workload.fetch_min_bytes),
            format!("consumer.fetch.max.wait.ms={}", workload.fetch_wait_ms),
        ]);
    }
    if workload.groups > 0 {
        arguments.push(format!("consumer.group.id={}-{run_id:08x}", workload.topic));
    }
    if workload.group_protocol == GroupProtocol::Consumer {
        arguments.push("consumer.group.protocol=consumer".into());
    }
    arguments
}
