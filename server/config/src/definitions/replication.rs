//! Replication between brokers, and quotas.

use super::*;

definitions! {
    "auto.leader.rebalance.enable" Boolean "true" [Any] High controller CONTROLLERS
        "Whether the controller moves leadership back to the preferred replicas periodically.";
    "leader.imbalance.check.interval.seconds" Long "300" [AtLeast(1)] High controller CONTROLLERS
        "How often the controller checks the balance of leaders.";
    "controller.socket.timeout.ms" Int "30000" [Any] Medium cluster QUORUM
        "How long a broker waits for a response of a controller before it sends the request again. Unless this is set, it waits 5 seconds.";
    "num.replica.fetchers" Int "1" [AtLeast(1)] High ignored FETCHERS
        "Number of threads that replicate from each other broker.";
    "replica.fetch.backoff.ms" Int "1000" [AtLeast(0)] Medium cluster SINGLE_BROKER
        "Backoff of a replica fetcher after an error.";
    "replica.fetch.max.bytes" Int "1048576" [AtLeast(0)] Medium cluster SINGLE_BROKER
        "Maximum number of bytes to fetch per partition.";
    "replica.fetch.min.bytes" Int "1" [Any] High cluster SINGLE_BROKER
        "Minimum size of a response to a replica fetcher.";
    "replica.fetch.response.max.bytes" Int "10485760" [AtLeast(0)] Medium cluster SINGLE_BROKER
        "Maximum size of a response to a replica fetcher. With many shards and leaders, fetchers ask for less, down to 1 MiB, so that all responses fit into a quarter of `millrace.memory.bytes`.";
    "replica.fetch.wait.max.ms" Int "500" [Any] High cluster SINGLE_BROKER
        "How long a replica fetcher waits for `replica.fetch.min.bytes`. A millrace leader may answer later while nothing changes.";
    "replica.high.watermark.checkpoint.interval.ms" Long "5000" [Any] High cluster SINGLE_BROKER
        "How often high watermarks are written to disk.";
    "replica.lag.time.max.ms" Long "30000" [Any] High cluster SINGLE_BROKER
        "How long a follower may lag behind before it is removed from the in-sync replicas.";
    "replica.selector.class" String null [Any] Medium cluster SINGLE_BROKER
        "How the replica that a consumer reads from is selected. With `org.apache.kafka.common.replica.RackAwareReplicaSelector`, it is one in the consumer's rack. Other classes are not supported.";
    "replica.socket.receive.buffer.bytes" Int "65536" [Any] High ignored SOCKETS
        "Socket receive buffer of replica fetchers.";
    "replica.socket.timeout.ms" Int "30000" [Any] High cluster SINGLE_BROKER
        "Socket timeout of replica fetchers.";
    "unclean.leader.election.enable" Boolean "false" [Any] High controller CONTROLLERS
        "Whether a replica that is not in sync may become leader if no other is available, which can lose records.";
    "unclean.leader.election.interval.ms" Long "300000" [AtLeast(1)] Medium controller CONTROLLERS internal
        "How often the controller checks for partitions that need an unclean leader election.";
    "follower.fetch.last.tiered.offset.enable" Boolean "false" [Any] Medium cluster SINGLE_BROKER
        "Whether an empty follower of a tiered topic copies only what is not uploaded yet, instead of all local records.";
    "client.quota.callback.class" Class null [Any] Low refused CLASSES
        "Java class that computes client quotas.";
    "quota.window.num" Int "11" [AtLeast(1)] Low supported
        "Number of samples for client quotas. If it is set, clients can save up bytes and request time for all but one of them; otherwise for one.";
    "quota.window.size.seconds" Int "1" [AtLeast(1)] Low supported
        "Time window of a sample for client quotas.";
    "controller.quota.window.num" Int "11" [AtLeast(1)] Low supported
        "Number of samples for quotas of topic creation and deletion.";
    "controller.quota.window.size.seconds" Int "1" [AtLeast(1)] Low supported
        "Time window of a sample for quotas of topic creation and deletion.";
    "replication.quota.window.num" Int "11" [AtLeast(1)] Low ignored REPLICATION_QUOTAS
        "Number of samples for replication quotas.";
    "replication.quota.window.size.seconds" Int "1" [AtLeast(1)] Low ignored REPLICATION_QUOTAS
        "Time window of a sample for replication quotas.";
    "alter.log.dirs.replication.quota.window.num" Int "11" [AtLeast(1)] Low ignored REPLICA_MOVES
        "Number of samples for quotas of moves between log directories.";
    "alter.log.dirs.replication.quota.window.size.seconds" Int "1" [AtLeast(1)] Low ignored REPLICA_MOVES
        "Time window of a sample for quotas of moves between log directories.";
}
