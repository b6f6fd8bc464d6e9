//! Data directory, segments, retention and compaction.

use super::*;

definitions! {
    "log.dirs" List null [DistinctList] High supported
        "Log directories. Each is served by shards of its own (`millrace.shards`). The first one also holds the metadata log. If another directory fails, only its partitions go offline; if the first one fails, all partitions do.";
    "log.dir" List "./millrace-data" [DistinctList] High supported
        "The log directory, if `log.dirs` is not set.";
    "cordoned.log.dirs" List "" [DistinctList] Medium cluster CORDONED
        "Log directories that get no new partitions, or `*` for all of them.";
    "log.cleanup.policy" List "delete" [ListOf(&["compact", "delete"])] Medium supported
        "What happens to old segments: `delete`, `compact`, both, or neither if the list is empty.";
    "log.retention.ms" Long null [Any] High supported
        "How long records are kept, in milliseconds. -1 means no limit.";
    "log.retention.minutes" Int null [Any] High supported
        "How long records are kept, in minutes, if `log.retention.ms` is not set.";
    "log.retention.hours" Int "168" [Any] High supported
        "How long records are kept, in hours, if neither `log.retention.ms` nor `log.retention.minutes` is set.";
    "log.retention.bytes" Long "-1" [Any] High supported
        "Maximum size of a partition before its oldest segments are deleted. -1 means no limit.";
    "log.retention.check.interval.ms" Long "300000" [AtLeast(1)] Medium supported
        "How often the broker checks for segments to delete.";
    "log.segment.bytes" Int "1073741824" [AtLeast(1_048_576)] High supported
        "Maximum size of a segment file.";
    "log.segment.delete.delay.ms" Long "60000" [AtLeast(0)] High supported
        "Delay before the files of a deleted segment are removed from disk.";
    "log.roll.ms" Long null [Any] High supported
        "Maximum age of an active segment before a new one is started, in milliseconds.";
    "log.roll.hours" Int "168" [AtLeast(1)] High supported
        "Maximum age of an active segment before a new one is started, in hours, if `log.roll.ms` is not set.";
    "log.roll.jitter.ms" Long null [Any] High supported
        "Maximum random jitter subtracted from `log.roll.ms`, in milliseconds.";
    "log.roll.jitter.hours" Int "0" [AtLeast(0)] High supported
        "Maximum random jitter subtracted from the roll time, in hours, if `log.roll.jitter.ms` is not set.";
    "log.index.interval.bytes" Int "4096" [AtLeast(0)] Medium supported
        "Size of the batches between two entries of the offset index. Values below 32 KiB count as 32 KiB.";
    "log.index.size.max.bytes" Int "10485760" [AtLeast(4)] Medium supported
        "Maximum size of an offset index.";
    "log.preallocate" Boolean "false" [Any] Medium ignored PREALLOCATION
        "Whether to preallocate the full size of a new segment file.";
    "log.message.timestamp.type" String "CreateTime" [OneOf(&["CreateTime", "LogAppendTime"])] Medium supported
        "Whether records keep the producer's timestamp (`CreateTime`) or get the broker's (`LogAppendTime`).";
    "log.message.timestamp.before.max.ms" Long "9223372036854775807" [AtLeast(0)] Medium supported
        "How far a record's timestamp may be in the past, compared with the broker's clock.";
    "log.message.timestamp.after.max.ms" Long "3600000" [AtLeast(0)] Medium supported
        "How far a record's timestamp may be in the future, compared with the broker's clock.";
    "log.flush.interval.messages" Long "9223372036854775807" [AtLeast(1)] High ignored FLUSH
        "Number of records after which Kafka flushes a log.";
    "log.flush.interval.ms" Long null [Any] High ignored FLUSH
        "Time after which Kafka flushes a log.";
    "log.flush.scheduler.interval.ms" Long "9223372036854775807" [Any] High ignored FLUSH
        "How often Kafka checks for logs to flush.";
    "log.flush.offset.checkpoint.interval.ms" Int "60000" [AtLeast(0)] High supported
        "How often recovery points are written. After a crash, recovery treats an invalid batch below the recovery point as corruption, and above it as an incomplete write. The broker also writes them shortly after it starts a new write-ahead log file.";
    "log.flush.start.offset.checkpoint.interval.ms" Int "60000" [AtLeast(0)] High ignored WAL
        "How often Kafka writes log start offsets.";
    "log.dir.failure.timeout.ms" Long "30000" [AtLeast(1)] Low ignored FENCED
        "How long a broker tries to report a failed log directory to the controller before it shuts down.";
    "log.initial.task.delay.ms" Long "30000" [AtLeast(0)] Low ignored TESTS internal
        "Delay before Kafka starts background work on logs after start-up.";
    "log.cleaner.enable" Boolean "true" [Any] Medium supported
        "Whether the log cleaner, which compacts topics, is enabled.";
    "log.cleaner.threads" Int "1" [AtLeast(0)] Medium ignored CLEANER_THREADS
        "Number of Kafka's log cleaner threads.";
    "log.cleaner.io.max.bytes.per.second" Double "1.7976931348623157E308" [Any] Medium supported
        "Maximum I/O rate of the log cleaner, for reads and writes of all shards together.";
    "log.cleaner.dedupe.buffer.size" Long "134217728" [Any] Medium supported
        "Memory of the log cleaner for deduplicating keys, for all shards together. While it runs, the cleaner takes this memory from recent records, but at most a quarter of theirs, which is an eighth of `millrace.memory.bytes`. If a log has more keys, the cleaner sorts them in a temporary file of up to 16 bytes per record.";
    "log.cleaner.io.buffer.size" Int "524288" [AtLeast(0)] Medium ignored CLEANER_BUFFERS
        "Memory of Kafka's log cleaner for I/O buffers.";
    "log.cleaner.io.buffer.load.factor" Double "0.9" [Any] Medium supported
        "How full the deduplication buffer of the log cleaner may become.";
    "log.cleaner.backoff.ms" Long "15000" [AtLeast(0)] Medium supported
        "How long the log cleaner sleeps when there is nothing to clean.";
    "log.cleaner.min.cleanable.ratio" Double "0.5" [Between(0, 1)] Medium supported
        "Minimum ratio of uncompacted to total log size for a log to be cleaned.";
    "log.cleaner.delete.retention.ms" Long "86400000" [AtLeast(0)] Medium supported
        "How long compacted topics keep tombstones.";
    "log.cleaner.min.compaction.lag.ms" Long "0" [AtLeast(0)] Medium supported
        "Minimum time that a record remains uncompacted.";
    "log.cleaner.max.compaction.lag.ms" Long "9223372036854775807" [AtLeast(1)] Medium supported
        "Maximum time that a record can remain uncompacted.";
    "log.local.retention.ms" Long "-2" [AtLeast(-2)] Medium supported
        "With tiered storage, how long segments are kept on local disk.";
    "log.local.retention.bytes" Long "-2" [AtLeast(-2)] Medium supported
        "With tiered storage, how many bytes of a partition are kept on local disk.";
    "producer.id.expiration.ms" Int "86400000" [AtLeast(1)] Low supported
        "How long a partition remembers an idle idempotent producer.";
    "producer.id.expiration.check.interval.ms" Int "600000" [AtLeast(1)] Low supported internal
        "How often expired producer ids are removed.";
}
