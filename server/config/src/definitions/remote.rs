//! Tiered storage.

use super::*;

definitions! {
    "remote.fetch.max.wait.ms" Int "500" [AtLeast(1)] Medium supported
        "How long a fetch waits for data from remote storage.";
    "remote.list.offsets.request.timeout.ms" Long "30000" [AtLeast(1)] Medium supported
        "How long a ListOffsets request waits for remote storage.";
    "remote.log.index.file.cache.total.size.bytes" Long "1073741824" [AtLeast(1)] Low ignored REMOTE_MEMORY
        "Disk space for cached indexes of remote segments.";
    "remote.log.index.file.cache.ttl.ms" Long "900000" [AtLeast(-1)] Low ignored REMOTE_MEMORY internal
        "How long an unused index of a remote segment is cached.";
    "remote.log.manager.copier.thread.pool.size" Int "10" [AtLeast(1)] Medium supported
        "How many segments a broker uploads at once, if its memory allows.";
    "remote.log.manager.copy.max.bytes.per.second" Long "9223372036854775807" [AtLeast(1)] Medium supported
        "The quota of a broker for uploads.";
    "remote.log.manager.copy.quota.window.num" Int "11" [AtLeast(1)] Medium ignored REPLICATION_QUOTAS
        "How many samples the copy quota keeps.";
    "remote.log.manager.copy.quota.window.size.seconds" Int "1" [AtLeast(1)] Medium ignored REPLICATION_QUOTAS
        "How long the copy quota's sample lasts.";
    "remote.log.manager.expiration.thread.pool.size" Int "10" [AtLeast(1)] Medium supported
        "How many partitions of a broker delete remote segments at once.";
    "remote.log.manager.fetch.max.bytes.per.second" Long "9223372036854775807" [AtLeast(1)] Medium supported
        "The quota of a broker for reads from the store.";
    "remote.log.manager.fetch.quota.window.num" Int "11" [AtLeast(1)] Medium ignored REPLICATION_QUOTAS
        "How many samples the fetch quota keeps.";
    "remote.log.manager.fetch.quota.window.size.seconds" Int "1" [AtLeast(1)] Medium ignored REPLICATION_QUOTAS
        "How long the fetch quota's sample lasts.";
    "remote.log.manager.follower.thread.pool.size" Int "2" [AtLeast(1)] Medium ignored THREADS
        "How many threads followers use for the remote tier.";
    "remote.log.manager.task.interval.ms" Long "30000" [AtLeast(1)] Low supported
        "How often the broker looks for segments to upload or delete.";
    "remote.log.manager.task.retry.backoff.max.ms" Long "30000" [AtLeast(1)] Low ignored REMOTE_RETRIES internal
        "Maximum backoff before a failed task of the remote log manager is retried.";
    "remote.log.manager.task.retry.backoff.ms" Long "500" [AtLeast(1)] Low ignored REMOTE_RETRIES internal
        "Initial backoff before a failed task of the remote log manager is retried.";
    "remote.log.manager.task.retry.jitter" Double "0.2" [UpTo(0.5)] Low ignored REMOTE_RETRIES internal
        "Random jitter of the retry backoff, as a fraction.";
    "remote.log.manager.thread.pool.size" Int "2" [AtLeast(1)] Medium ignored THREADS
        "Number of threads for other tasks of the remote log manager.";
    "remote.log.metadata.custom.metadata.max.bytes" Int "128" [AtLeast(0)] Low ignored REMOTE_METADATA
        "Maximum size of the custom metadata of a remote segment.";
    "remote.log.metadata.manager.class.name" String "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager" [NonEmpty] Medium supported
        "With another plugin than the default, tiered storage is off.";
    "remote.log.metadata.manager.class.path" String null [Any] Medium ignored PLUG_IN
        "Class path of the remote log metadata manager.";
    "remote.log.metadata.manager.impl.prefix" String "rlmm.config." [NonEmpty] Medium supported
        "Prefix for the settings of the remote log metadata manager.";
    "remote.log.metadata.manager.listener.name" String null [NonEmpty] Medium ignored REMOTE_METADATA
        "Listener that the remote log metadata manager connects to.";
    "remote.log.reader.max.pending.tasks" Int "100" [AtLeast(1)] Medium ignored REMOTE_MEMORY
        "Maximum number of queued reads from remote storage.";
    "remote.log.reader.threads" Int "10" [AtLeast(1)] Medium supported
        "How many downloads a broker runs at once, if its memory allows.";
    "remote.log.storage.manager.class.name" String null [NonEmpty] Medium supported
        "With another plugin than `io.aiven.kafka.tieredstorage.RemoteStorageManager`, whose format is built in, tiered storage is off.";
    "remote.log.storage.manager.class.path" String null [Any] Medium ignored PLUG_IN
        "Class path of the remote storage manager.";
    "remote.log.storage.manager.impl.prefix" String "rsm.config." [NonEmpty] Medium supported
        "Prefix for the settings of the remote storage manager.";
    "remote.log.storage.system.enable" Boolean "false" [Any] Medium supported
        "Whether topics can use tiered storage. Settings of a store (`rsm.config.*`) imply `true`, unless `remote.log.storage.manager.class.name` is set.";
    "millrace.tiering.roll.ms" Long "3600000" [AtLeast(-1)] Medium supported
        "The age at which the active segment of a tiered topic is closed for its upload, even without appends. It bounds what the loss of all disks can cost; -1 is no limit.";
    "millrace.tiering.checkpoint.interval.ms" Long "60000" [AtLeast(100)] Low supported
        "How often topics, settings, users, ACLs and group offsets are saved in the store, for a restore.";
    "log.remote.copy.lag.bytes" Long "-1" [AtLeast(-1)] Medium supported internal
        "How many bytes follow a segment before it is copied to the remote tier.";
    "log.remote.copy.lag.ms" Long "0" [AtLeast(-1)] Medium supported internal
        "The age at which a segment is copied to the remote tier.";
}
