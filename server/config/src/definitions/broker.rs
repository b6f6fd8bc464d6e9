//! Broker-wide settings, topics and limits.

use super::*;

definitions! {
    "process.roles" List "broker,controller" [ListOf(&["broker", "controller"])] High supported
        "Roles of this node: `broker`, `controller` or both. A node with both roles that names no other controller is a single node with an embedded controller.";
    "node.id" Int "1" [AtLeast(0)] High supported
        "Id of this node, which is also its broker id.";
    "broker.id" Int "-1" [Any] High supported
        "Former name of `node.id`.";
    "broker.rack" String null [Any] Medium supported
        "Rack of the broker. Clients can use it to prefer replicas nearby.";
    "num.partitions" Int "1" [AtLeast(1)] Medium supported
        "Default number of partitions of a new topic.";
    "default.replication.factor" Int "1" [Any] Medium cluster SINGLE_BROKER
        "Default number of replicas of each partition of a new topic.";
    "auto.create.topics.enable" Boolean "true" [Any] High supported
        "Whether a metadata request for an unknown topic creates the topic.";
    "delete.topic.enable" Boolean "true" [Any] High supported
        "Whether clients may delete topics.";
    "message.max.bytes" Int "1048588" [AtLeast(0)] High supported
        "Maximum size of a record batch after compression. Values above 100 MiB count as 100 MiB. Topics can override it with `max.message.bytes`.";
    "min.insync.replicas" Int "1" [AtLeast(1)] High cluster SINGLE_BROKER
        "Minimum number of in-sync replicas for a write with `acks=all`. Topics can override it.";
    "compression.type" String "producer" [OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"])] High supported
        "How batches are compressed on disk. `producer` keeps the compression of the producer. Topics can override it.";
    "compression.gzip.level" Int "-1" [GzipLevel] Medium supported
        "Compression level if the broker compresses with gzip.";
    "compression.lz4.level" Int "9" [Between(1, 17)] Medium supported
        "Compression level if the broker compresses with LZ4.";
    "compression.zstd.level" Int "3" [Between(-131_072, 22)] Medium supported
        "Compression level if the broker compresses with Zstandard.";
    "fetch.max.bytes" Int "57671680" [AtLeast(1024)] Medium supported
        "Maximum size of the records in a fetch response, even if the client asks for more.";
    "max.incremental.fetch.session.cache.slots" Int "1000" [AtLeast(0)] Medium supported
        "Maximum number of incremental fetch sessions (KIP-227).";
    "max.request.partition.size.limit" Int "2000" [AtLeast(1)] Medium supported
        "Maximum number of partitions in a `DescribeTopicPartitions` response.";
    "request.timeout.ms" Int "30000" [Any] High cluster SINGLE_BROKER
        "How long a broker waits for the response of another broker.";
    "background.threads" Int "10" [AtLeast(1)] High ignored THREADS
        "Number of Kafka's threads for background work.";
    "num.io.threads" Int "8" [AtLeast(1)] High ignored THREADS
        "Number of Kafka's threads that process requests.";
    "num.network.threads" Int "3" [AtLeast(1)] High ignored THREADS
        "Number of Kafka's threads that receive requests and send responses.";
    "num.recovery.threads.per.data.dir" Int "2" [AtLeast(1)] High ignored THREADS
        "Number of Kafka's threads per log directory for log recovery at start-up.";
    "num.replica.alter.log.dirs.threads" Int null [Any] High ignored REPLICA_MOVES
        "Number of threads that move replicas between log directories.";
    "controlled.shutdown.enable" Boolean "true" [Any] Medium cluster SINGLE_BROKER
        "Whether a broker moves its partition leaderships to other brokers before it shuts down.";
    "delete.records.purgatory.purge.interval.requests" Int "1" [Any] Medium ignored PURGATORY
        "How often Kafka purges completed DeleteRecords requests from its purgatory.";
    "fetch.purgatory.purge.interval.requests" Int "1000" [Any] Medium ignored PURGATORY
        "How often Kafka purges completed fetch requests from its purgatory.";
    "producer.purgatory.purge.interval.requests" Int "1000" [Any] Medium ignored PURGATORY
        "How often Kafka purges completed produce requests from its purgatory.";
    "share.fetch.purgatory.purge.interval.requests" Int "1000" [Any] Medium ignored PURGATORY
        "How often Kafka purges completed share fetch requests from its purgatory.";
    "create.topic.policy.class.name" Class null [Any] Low unsupported CLASSES
        "Java class that validates new topics.";
    "alter.config.policy.class.name" Class null [Any] Low unsupported CLASSES
        "Java class that validates configuration changes.";
    "config.providers" List "" [Any] Low supported
        "Names of the [configuration providers](#configuration-providers) that resolve `${name:path:key}` references at start-up.";
    "early.start.listeners" List null [Any] High ignored EARLY_START
        "Listeners that accept connections before the authorizer has been initialized.";
    "metric.reporters" List "org.apache.kafka.common.metrics.JmxReporter" [Any] Low unsupported METRICS
        "Java classes that report metrics.";
    "metrics.num.samples" Int "2" [AtLeast(1)] Low ignored METRICS
        "Number of samples that a metric is computed from.";
    "metrics.recording.level" String "INFO" [Any] Low ignored METRICS
        "Highest recording level for metrics.";
    "metrics.sample.window.ms" Long "30000" [AtLeast(1)] Low ignored METRICS
        "Time window of a metrics sample.";
    "kafka.metrics.polling.interval.secs" Int "10" [AtLeast(1)] Low ignored METRICS
        "Polling interval of `kafka.metrics.reporters`.";
    "kafka.metrics.reporters" List "" [Any] Low unsupported METRICS
        "Java classes that report Yammer metrics.";
    "telemetry.max.bytes" Int "1048576" [AtLeast(1)] Low ignored TELEMETRY
        "Maximum size of client metrics in one push request (KIP-714).";
    "unstable.api.versions.enable" Boolean "false" [Any] High ignored UNSTABLE internal
        "Whether API versions under development are enabled.";
    "unstable.feature.versions.enable" Boolean "false" [Any] High ignored UNSTABLE internal
        "Whether feature versions under development are enabled.";
    "max.decompressed.message.bytes" Int "2147483639" [Between(1, 2_147_483_639)] Medium supported internal
        "Maximum size of a record in a compressed batch, after decompression. Topics can override it.";
}
