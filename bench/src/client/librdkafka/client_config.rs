//! Translates a workload to librdkafka configuration. All other settings keep their defaults.

use rdkafka::ClientConfig;

use crate::client::group_protocol::GroupProtocol;
use crate::client::setup::Target;
use crate::workload::{LoadModel, ReadFrom, Workload};

/// Maximum of `batch.num.messages`.
const BATCH_RECORDS_MAX: usize = 1_000_000;
/// The default of `linger.ms`. A closed loop uses it unless `--linger` is given, because batches would never fill
/// otherwise.
const DEFAULT_LINGER_NS: u64 = 5_000_000;
/// Sum of `queue.buffering.max.kbytes` over all producers.
const TOTAL_QUEUE_KIB: usize = 1 << 20;
/// The default of `message.max.bytes`.
const DEFAULT_MESSAGE_BYTES_MAX: usize = 1_000_000;
/// More instances report their statistics less often.
const INSTANCES_PER_STATISTICS_INTERVAL: usize = 16;

fn common(workload: &Workload, target: &Target) -> ClientConfig {
    let timeout_ms = workload.timeout_ns / 1_000_000;
    let instances = workload.producers + workload.total_consumers();
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", &target.bootstrap)
        .set("client.id", crate::wire::client_id())
        .set("socket.timeout.ms", timeout_ms.max(10).to_string())
        .set(
            "statistics.interval.ms",
            (250 * instances.div_ceil(INSTANCES_PER_STATISTICS_INTERVAL)).to_string(),
        );
    config
}

/// `value_bytes_max` is the size of the largest record value.
pub fn producer(workload: &Workload, target: &Target, value_bytes_max: usize) -> ClientConfig {
    let is_closed = workload.load_model == LoadModel::Closed;
    let linger_ns = match workload.linger_ns {
        0 if is_closed => DEFAULT_LINGER_NS,
        linger_ns => linger_ns,
    };
    let linger_ms = linger_ns as f64 / 1e6;
    let timeout_ms = (workload.timeout_ns / 1_000_000).max(1);
    // A record may linger before its request is sent.
    let record_ms = timeout_ms + linger_ns.div_ceil(1_000_000);
    let record_bytes =
        DEFAULT_MESSAGE_BYTES_MAX.max(workload.batch_bytes).max(value_bytes_max + 1024);
    let queue_kib = (TOTAL_QUEUE_KIB / workload.producers.max(1)).max(2 * record_bytes / 1024);
    let mut config = common(workload, target);
    config
        .set("acks", workload.acks.to_string())
        .set("enable.idempotence", workload.idempotent.to_string())
        .set("max.in.flight.requests.per.connection", workload.in_flight.to_string())
        .set("linger.ms", linger_ms.to_string())
        .set("batch.size", workload.batch_bytes.max(1).to_string())
        .set("batch.num.messages", workload.batch_records.clamp(1, BATCH_RECORDS_MAX).to_string())
        .set("message.max.bytes", record_bytes.to_string())
        .set("queue.buffering.max.kbytes", queue_kib.to_string())
        .set("request.timeout.ms", timeout_ms.to_string())
        .set("message.timeout.ms", record_ms.to_string())
        .set("compression.type", workload.compression.to_string())
        // The partitioner of the Java client. The default of librdkafka uses a different hash.
        .set("partitioner", "murmur2_random");
    config
}

pub fn consumer(workload: &Workload, target: &Target, group: &str) -> ClientConfig {
    let reset = if workload.read_from == ReadFrom::Latest { "latest" } else { "earliest" };
    let fetch_bytes = i64::from(workload.fetch_bytes);
    let mut config = common(workload, target);
    config
        .set("group.id", group)
        .set("enable.auto.commit", (workload.groups > 0).to_string())
        .set("auto.offset.reset", reset)
        .set("max.partition.fetch.bytes", fetch_bytes.to_string())
        .set("fetch.max.bytes", fetch_bytes.to_string())
        .set("message.max.bytes", fetch_bytes.max(1000).to_string())
        .set("receive.message.max.bytes", (fetch_bytes.max(100_000_000) + 512).to_string())
        .set("fetch.min.bytes", workload.fetch_min_bytes.to_string())
        .set("fetch.wait.max.ms", workload.fetch_wait_ms.to_string());
    if workload.group_protocol == GroupProtocol::Consumer {
        config.set("group.protocol", "consumer");
    }
    config
}
