//! Consumer groups and their offsets.

use super::*;

definitions! {
    "group.min.session.timeout.ms" Int "6000" [Any] Medium supported
        "Minimum session timeout of group members.";
    "group.max.session.timeout.ms" Int "1800000" [Any] Medium supported
        "Maximum session timeout of group members.";
    "group.initial.rebalance.delay.ms" Int "3000" [Any] Medium supported
        "How long the coordinator waits for more members to join an empty group before the first rebalance.";
    "group.max.size" Int "2147483647" [AtLeast(1)] Medium supported
        "Maximum number of members of a group.";
    "offset.metadata.max.bytes" Int "4096" [Any] High supported
        "Maximum size of the metadata that a client may commit with an offset.";
    "offsets.commit.timeout.ms" Int "5000" [AtLeast(1)] High cluster SINGLE_BROKER
        "How long an offset commit waits for the replicas of the offsets topic.";
    "offsets.load.buffer.size" Int "5242880" [AtLeast(1)] High ignored BUFFERS
        "Batch size for reading the offsets topic when Kafka loads groups.";
    "offsets.retention.minutes" Int "10080" [AtLeast(1)] High supported
        "How long the committed offsets of an empty group are kept.";
    "offsets.retention.check.interval.ms" Long "600000" [AtLeast(1)] High supported
        "How often expired offsets are removed.";
    "offsets.topic.compression.codec" Int "0" [Any] High unsupported OFFSETS_CODEC
        "Compression codec of the offsets topic, as Kafka's number.";
    "offsets.topic.num.partitions" Int "50" [AtLeast(1)] High supported
        "Number of partitions of `__consumer_offsets`. It applies when the topic is created. Partitions that are added later stay unused.";
    "offsets.topic.replication.factor" Short "3" [AtLeast(1)] High cluster SINGLE_BROKER
        "Replication factor of `__consumer_offsets`. A cluster creates the topic only when it has that many brokers, and groups do not work before.";
    "offsets.topic.segment.bytes" Int "104857600" [AtLeast(1)] High supported
        "Segment size of `__consumer_offsets`.";
    "group.coordinator.append.linger.ms" Int "-1" [AtLeast(-1)] Medium ignored GROUP_COMMIT
        "How long Kafka's group coordinator collects records before it appends them.";
    "group.coordinator.background.threads" Int "2" [AtLeast(1)] High ignored THREADS
        "Number of threads for background work of Kafka's group coordinator.";
    "group.coordinator.cached.buffer.max.bytes" Int "1048588" [AtLeast(524_288)] Medium ignored BUFFERS
        "Maximum size of the append buffers that Kafka's group coordinator reuses.";
    "group.coordinator.rebalance.protocols" List "classic,consumer,streams" [ListOf(&["consumer", "classic", "share", "streams"])] Medium supported
        "Enabled group protocols. It must contain `classic`. As in Kafka, `share` has no effect: the feature `share.version` enables share groups.";
    "group.coordinator.threads" Int "4" [AtLeast(1)] High ignored THREADS
        "Number of threads of Kafka's group coordinator.";
    "group.consumer.assignment.interval.ms" Int "1000" [AtLeast(0)] Medium supported
        "How often a KIP-848 group's assignment may change.";
    "group.consumer.assignors" List "uniform,range" [Any] Medium supported
        "The assignors that KIP-848 groups may use: `uniform`, `range` or both. The first is the default.";
    "group.consumer.heartbeat.interval.ms" Int "5000" [AtLeast(1)] Medium supported
        "How often a member of a KIP-848 group sends heartbeats.";
    "group.consumer.max.assignment.interval.ms" Int "15000" [AtLeast(0)] Medium supported
        "Maximum assignment interval that a KIP-848 group can configure.";
    "group.consumer.max.heartbeat.interval.ms" Int "15000" [AtLeast(1)] Medium supported
        "Maximum heartbeat interval that a KIP-848 group can configure.";
    "group.consumer.max.session.timeout.ms" Int "60000" [AtLeast(1)] Medium supported
        "Maximum session timeout that a KIP-848 group can configure.";
    "group.consumer.max.size" Int "2147483647" [AtLeast(1)] Medium supported
        "Maximum number of members of a KIP-848 group.";
    "group.consumer.migration.policy" String "bidirectional" [OneOfIgnoreCase(&["DISABLED", "DOWNGRADE", "UPGRADE", "BIDIRECTIONAL"])] Medium supported
        "Whether groups move between the classic protocol and KIP-848 while in use.";
    "group.consumer.min.assignment.interval.ms" Int "0" [AtLeast(0)] Medium supported
        "Minimum assignment interval that a KIP-848 group can configure.";
    "group.consumer.min.heartbeat.interval.ms" Int "5000" [AtLeast(1)] Medium supported
        "Minimum heartbeat interval that a KIP-848 group can configure.";
    "group.consumer.min.session.timeout.ms" Int "45000" [AtLeast(1)] Medium supported
        "Minimum session timeout that a KIP-848 group can configure.";
    "group.consumer.regex.refresh.interval.ms" Int "600000" [AtLeast(10_000)] Medium supported internal
        "How often subscribed patterns are matched against the topics again.";
    "group.consumer.session.timeout.ms" Int "45000" [AtLeast(1)] Medium supported
        "How long the coordinator waits for a heartbeat before it removes a member from a KIP-848 group.";
    "group.streams.assignment.interval.ms" Int "1000" [AtLeast(0)] Medium supported
        "How often a streams group's assignment may change.";
    "group.streams.heartbeat.interval.ms" Int "5000" [AtLeast(1)] Medium supported
        "How often a member of a streams group sends heartbeats.";
    "group.streams.initial.rebalance.delay.ms" Int "3000" [AtLeast(0)] Medium supported
        "How long an empty streams group waits for more members.";
    "group.streams.max.assignment.interval.ms" Int "15000" [AtLeast(0)] Medium supported
        "Maximum assignment interval that a streams group can configure.";
    "group.streams.max.heartbeat.interval.ms" Int "15000" [AtLeast(1)] Medium supported
        "Maximum heartbeat interval that a streams group can configure.";
    "group.streams.max.session.timeout.ms" Int "60000" [AtLeast(1)] Medium supported
        "Maximum session timeout that a streams group can configure.";
    "group.streams.max.size" Int "2147483647" [AtLeast(1)] Medium supported
        "Maximum number of members of a streams group.";
    "group.streams.max.standby.replicas" Int "2" [AtLeast(0)] Medium supported
        "Maximum number of standby replicas that a streams group can configure.";
    "group.streams.min.assignment.interval.ms" Int "0" [AtLeast(0)] Medium supported
        "Minimum assignment interval that a streams group can configure.";
    "group.streams.min.heartbeat.interval.ms" Int "5000" [AtLeast(1)] Medium supported
        "Minimum heartbeat interval that a streams group can configure.";
    "group.streams.min.session.timeout.ms" Int "45000" [AtLeast(1)] Medium supported
        "Minimum session timeout that a streams group can configure.";
    "group.streams.num.standby.replicas" Int "0" [AtLeast(0)] Medium supported
        "How many standby replicas each task of a streams group has.";
    "group.streams.session.timeout.ms" Int "45000" [AtLeast(1)] Medium supported
        "How long the coordinator waits for a heartbeat before it removes a member from a streams group.";
    "group.consumer.assignor.offload.enable" Boolean "true" [Any] Medium ignored THREADS internal
        "Whether background threads compute the assignments of consumer groups.";
    "group.streams.acceptable.recovery.lag" Long "10000" [AtLeast(0)] Medium supported internal
        "The lag up to which a task counts as caught up.";
    "group.streams.assignor.offload.enable" Boolean "true" [Any] Medium ignored THREADS internal
        "Whether background threads compute the assignments of streams groups.";
    "group.streams.assignors" List "sticky" [Any] Medium supported internal
        "The assignor of streams groups. `sticky` replaces any other, with a warning.";
    "group.streams.max.warmup.replicas" Int "20" [AtLeast(0)] Medium ignored WARM_UP internal
        "Maximum number of warm-up tasks that a group can be configured with.";
    "group.streams.min.task.offset.interval.ms" Int "15000" [AtLeast(1)] Medium supported internal
        "Minimum interval between reports of task offsets.";
    "group.streams.num.warmup.replicas" Int "2" [AtLeast(0)] Medium ignored WARM_UP internal
        "Default number of warm-up tasks.";
    "group.streams.rack.aware.assignment.tags" List "" [Any] Low supported internal
        "The client tags that members should have. As in Kafka, they do not affect the assignment.";
    "group.streams.task.offset.interval.ms" Int "60000" [AtLeast(1)] Medium supported internal
        "Default interval between reports of task offsets.";
    "group.streams.topology.description.plugin.class" Class null [Any] Medium unsupported PLUG_IN internal
        "The Java class that stores descriptions of topologies.";
}
