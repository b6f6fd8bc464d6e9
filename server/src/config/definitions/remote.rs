//! Tiered storage.

use super::*;

definitions! {
    "remote.fetch.max.wait.ms" Int "500" [AtLeast(1)] Medium unsupported TIERED
        "How long a fetch waits for data from remote storage.";
    "remote.list.offsets.request.timeout.ms" Long "30000" [AtLeast(1)] Medium unsupported TIERED
        "How long a ListOffsets request waits for remote storage.";
    "remote.log.index.file.cache.total.size.bytes" Long "1073741824" [AtLeast(1)] Low unsupported TIERED
        "Disk space for cached indexes of remote segments.";
    "remote.log.index.file.cache.ttl.ms" Long "900000" [AtLeast(-1)] Low unsupported TIERED internal
        "How long an unused index of a remote segment is cached.";
    "remote.log.manager.copier.thread.pool.size" Int "10" [AtLeast(1)] Medium unsupported TIERED
        "Number of threads that copy segments to the remote tier.";
    "remote.log.manager.copy.max.bytes.per.second" Long "9223372036854775807" [AtLeast(1)] Medium unsupported TIERED
        "How fast segments are copied to the remote tier.";
    "remote.log.manager.copy.quota.window.num" Int "11" [AtLeast(1)] Medium unsupported TIERED
        "How many samples the copy quota keeps.";
    "remote.log.manager.copy.quota.window.size.seconds" Int "1" [AtLeast(1)] Medium unsupported TIERED
        "How long the copy quota's sample lasts.";
    "remote.log.manager.expiration.thread.pool.size" Int "10" [AtLeast(1)] Medium unsupported TIERED
        "Number of threads that delete expired remote segments.";
    "remote.log.manager.fetch.max.bytes.per.second" Long "9223372036854775807" [AtLeast(1)] Medium unsupported TIERED
        "How fast segments are read from the remote tier.";
    "remote.log.manager.fetch.quota.window.num" Int "11" [AtLeast(1)] Medium unsupported TIERED
        "How many samples the fetch quota keeps.";
    "remote.log.manager.fetch.quota.window.size.seconds" Int "1" [AtLeast(1)] Medium unsupported TIERED
        "How long the fetch quota's sample lasts.";
    "remote.log.manager.follower.thread.pool.size" Int "2" [AtLeast(1)] Medium unsupported TIERED
        "How many threads followers use for the remote tier.";
    "remote.log.manager.task.interval.ms" Long "30000" [AtLeast(1)] Low unsupported TIERED
        "How often the tasks of the remote log manager run.";
    "remote.log.manager.task.retry.backoff.max.ms" Long "30000" [AtLeast(1)] Low unsupported TIERED internal
        "Maximum backoff before a failed task of the remote log manager is retried.";
    "remote.log.manager.task.retry.backoff.ms" Long "500" [AtLeast(1)] Low unsupported TIERED internal
        "Initial backoff before a failed task of the remote log manager is retried.";
    "remote.log.manager.task.retry.jitter" Double "0.2" [UpTo(0.5)] Low unsupported TIERED internal
        "Random jitter of the retry backoff, as a fraction.";
    "remote.log.manager.thread.pool.size" Int "2" [AtLeast(1)] Medium unsupported TIERED
        "Number of threads for other tasks of the remote log manager.";
    "remote.log.metadata.custom.metadata.max.bytes" Int "128" [AtLeast(0)] Low unsupported TIERED
        "Maximum size of the custom metadata of a remote segment.";
    "remote.log.metadata.manager.class.name" String "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager" [NonEmpty] Medium unsupported TIERED
        "Java class that manages the metadata of remote segments.";
    "remote.log.metadata.manager.class.path" String null [Any] Medium unsupported TIERED
        "Class path of the remote log metadata manager.";
    "remote.log.metadata.manager.impl.prefix" String "rlmm.config." [NonEmpty] Medium unsupported TIERED
        "Prefix for the settings of the remote log metadata manager.";
    "remote.log.metadata.manager.listener.name" String null [NonEmpty] Medium unsupported TIERED
        "Listener that the remote log metadata manager connects to.";
    "remote.log.reader.max.pending.tasks" Int "100" [AtLeast(1)] Medium unsupported TIERED
        "Maximum number of queued reads from remote storage.";
    "remote.log.reader.threads" Int "10" [AtLeast(1)] Medium unsupported TIERED
        "Number of threads that read from remote storage.";
    "remote.log.storage.manager.class.name" String null [NonEmpty] Medium unsupported TIERED
        "Java class that accesses remote storage.";
    "remote.log.storage.manager.class.path" String null [Any] Medium unsupported TIERED
        "Class path of the remote storage manager.";
    "remote.log.storage.manager.impl.prefix" String "rsm.config." [NonEmpty] Medium unsupported TIERED
        "Prefix for the settings of the remote storage manager.";
    "remote.log.storage.system.enable" Boolean "false" [Any] Medium unsupported TIERED
        "Whether tiered storage is enabled.";
    "log.remote.copy.lag.bytes" Long "-1" [AtLeast(-1)] Medium unsupported TIERED internal
        "How many bytes follow a segment before it is copied to the remote tier.";
    "log.remote.copy.lag.ms" Long "0" [AtLeast(-1)] Medium unsupported TIERED internal
        "The age at which a segment is copied to the remote tier.";
}
