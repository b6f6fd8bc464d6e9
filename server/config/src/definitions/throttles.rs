//! Throttles of replication, which Kafka accepts only at runtime. Tools that move partitions set them. `recover-quorum` sets
//! the one of retention.

use super::*;

definitions! {
    "leader.replication.throttled.rate" Long "9223372036854775807" [AtLeast(0)] Medium cluster SINGLE_BROKER
        "Maximum rate at which a broker sends throttled replicas, in bytes per second.";
    "follower.replication.throttled.rate" Long "9223372036854775807" [AtLeast(0)] Medium cluster SINGLE_BROKER
        "Maximum rate at which a broker receives throttled replicas, in bytes per second.";
    "replica.alter.log.dirs.io.max.bytes.per.second" Long "9223372036854775807" [AtLeast(0)] Medium supported
        "Maximum rate of moves between log directories.";
    "millrace.retention.suspended" Boolean "false" [Any] Medium supported
        "Whether retention and compaction keep all records, except in internal topics.";
}
