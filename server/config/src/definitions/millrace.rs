//! Settings that Kafka does not have: shards, memory, write-ahead log, durability.

use super::*;

definitions! {
    "millrace.shards" Int null [Between(1, 128)] High supported
        "Number of shards, from 1 to 128. Each shard is a thread that owns part of the partitions. The default is the number of physical cores that the process may use, less one if they have no hyperthreads, or fewer under a low limit of memory or open files. Every directory in `log.dirs` gets at least one shard.";
    "millrace.shards.active" Int null [Between(1, 128)] Medium supported
        "Number of shards that have partitions, which then never move. It is raised to the number of `log.dirs`, and lowered to `millrace.shards`. By default, the broker uses as few shards as its load needs, and moves partitions while it runs.";
    "millrace.shards.shuffle.ms" Long null [AtLeast(1)] Low supported
        "For tests of a deployment: moves random partitions at this interval, instead of following the load. It uses all shards, or as many as `millrace.shards.active` says.";
    "millrace.pin.cores" List "" [DistinctList] Medium supported
        "Cores that the shards are pinned to, one per shard, such as `0-3,8`. By default, the broker picks different physical cores, on one NUMA node for each log directory if possible; it does not pin a single shard on a machine with several cores, nor shards whose number a CPU quota or another limit has lowered.";
    "millrace.memory.bytes" Long "536870912" [AtLeast(16_777_216)] High supported
        "Memory for all shards together: recent records, index caches, requests in flight and responses that are being sent. By default, each shard adds 512 MiB, up to an eighth of the machine or a quarter of the memory limit of the container or service. The default is below 512 MiB only if that limit requires it.";
    "millrace.read.cache.bytes" Long "-1" [AtLeast(-1)] Medium supported
        "Memory for older records, for all shards together and in addition to `millrace.memory.bytes`. About a sixteenth has the last ones that were written, and the rest what consumers have read from disk. The kernel takes it back when it needs memory, as it does with the page cache, except for a few blocks on their way to consumers. -1 uses three quarters of the memory of the machine or container, and 0 disables the cache.";
    "millrace.group.memory.bytes" Long null [AtLeast(1_048_576)] Medium supported
        "Memory for the groups, committed offsets and share partitions that the broker coordinates, in addition to `millrace.memory.bytes`. Above it, new groups are refused, and existing ones may use half as much again. The default is twice `millrace.memory.bytes`, and at least 256 MiB. It is lowered to a sixteenth of the machine or container.";
    "millrace.producer.memory.bytes" Long null [AtLeast(1_048_576)] Medium supported
        "Memory for what partitions remember of idempotent producers, and for transactional ids, in addition to `millrace.memory.bytes`. Above it, new producers are refused, and existing ones may use half as much again. The default is a sixteenth of the machine or container.";
    "millrace.socket.memory.bytes" Long null [AtLeast(1_048_576)] Low supported
        "The kernel's memory for the buffers of connections, which version 2 of cgroups charges to the container. Connections with large transfers share it, but each gets at least 64 KiB. The default is a sixteenth of the memory limit; without one, only the kernel limits them. It does not change buffers whose size is configured.";
    "millrace.list.memory.bytes" Long null [AtLeast(1_048_576)] Low supported
        "The memory for long lists. Half of it is for the fetch sessions of consumers, a quarter for fetches of many partitions without a session, and a quarter for large responses without records, such as metadata. Further consumers get no session, and further requests wait. The console takes up to another half for the lag of groups. The default is a sixteenth of the machine or container.";
    "millrace.partitions.max" Int null [AtLeast(100)] Medium supported
        "How many partitions can be assigned to the broker, as leader or follower. Further topics, partitions and reassignments are refused, except those of internal topics. The default is one for each 48 KiB of the machine or container. It is rounded down to a multiple of 100. Controllers of Apache Kafka ignore it.";
    "millrace.wal.bytes" Long "268435456" [AtLeast(16_777_216)] Medium supported
        "Size of the write-ahead log on disk, for each shard. Unless `millrace.wal.sharing` is `never`, the first shard of a log directory gets up to half of the size of each other one. The files are written in full when they are created, and later reused. The same amount of disk space is reserved for recovery on a full disk.";
    "millrace.wal.dirs" List "" [DistinctList] Medium supported
        "Directories for the write-ahead log on other volumes, one for each entry of `log.dirs` and in the same order. They must exist. By default, the log is in the log directories. Change or remove the setting only after a clean shutdown. The broker does not start with a missing or wrong WAL directory.";
    "millrace.durability" String "fsync" [OneOfIgnoreCase(&["fsync", "written"])] High supported
        "When records are acknowledged: after they have been flushed to disk (`fsync`), or as soon as the operating system has them (`written`). With `written`, a power failure can lose acknowledged records.";
    "millrace.commit.strategy" String "auto" [OneOf(&["auto", "wal", "direct", "mixed"])] Low supported
        "How appends of 16 to 96 KiB to a partition are committed: through the write-ahead log (`wal`), directly in their segments (`direct`), or directly in turns, and through the log if that takes too many disk operations (`mixed`). All are equally durable. With `auto`, the shards of a log directory try each from time to time under heavy load and keep the fastest, but use `wal` if `millrace.wal.dirs` is set.";
    "millrace.wal.sharing" String "auto" [OneOf(&["auto", "always", "never"])] Low supported
        "Whether the shards of a log directory commit small appends together, through the write-ahead log of the first one. That saves disk operations, but lets shards wait for each other. Both ways are equally durable. With `auto`, they share it unless they commit more than 256 MB/s or the first shard is busy. With the smallest `millrace.wal.bytes`, they rarely do.";
    "millrace.segment.recycle.ms" Long "600000" [Between(0, 86_400_000)] Medium supported
        "How long after `file.delete.delay.ms` the bytes of a deleted segment may remain on disk, so that a new segment of its partition can overwrite the file. Flushing an overwrite is faster than flushing an append. A partition keeps at most as many files as it has filled in this time. 0 turns recycling off.";
    "millrace.mirror.files.dir" String null [Any] Low supported
        "The absolute path of a directory with keytabs, tokens and key stores for mirrors. The settings of a mirror can name no other files. Users who may alter the cluster can have these files sent to any host.";
    "millrace.mirror.token.urls" List "" [Any] Low supported
        "The HTTP and HTTPS URLs that the settings of a mirror may name as `sasl.oauthbearer.token.endpoint.url`. The broker sends no request to any other.";
    "millrace.io.backend" String "auto" [OneOf(&["auto", "io_uring", "epoll"])] Medium supported
        "How shards wait for sockets and files: with `io_uring`, or with `epoll` and a bounded pool of file threads. Both are equally durable. `auto` uses io_uring where it is available, and otherwise epoll. With another value, the broker does not start if that backend is unavailable.";
    "millrace.validate.records" String "deep" [OneOfIgnoreCase(&["headers", "deep"])] Medium supported
        "How thoroughly produced batches are checked: only the batch header and the checksum (`headers`), or also every record after decompression, as Kafka does (`deep`).";
    "millrace.pacing.us" Int "-1" [Between(-1, 5_000)] Low supported
        "While producers send many small requests without waiting for each response, a shard receives them in rounds, unless that lowers their throughput. This saves processor time. With -1, a round ends with its commit, which adds little to the latency. A positive value is the length of a round in microseconds: 800 saves more, and adds one to two rounds to the latency. 0 turns pacing off. The epoll backend does not pace.";
    "millrace.watchdog.ms" Long "10000" [AtLeast(0)] Medium supported
        "How long a shard may be unresponsive before the broker reports it as stuck, rounded up to whole seconds. 0 turns the watchdog off.";
    "millrace.watchdog.action" String "log" [OneOfIgnoreCase(&["log", "abort"])] Medium supported
        "What to do when a shard is stuck: only log an error (`log`), or abort the process so that its supervisor restarts it (`abort`).";
    "millrace.admin.listener" String null [Any] Low supported
        "Address (`host:port`) of the HTTP port for probes, metrics and latency by stage. The default is `127.0.0.1:9644`, or `0.0.0.0:9644` if `listeners` accept connections from other machines. These can request what `millrace.admin.remote.access` allows. An empty value turns the port off. If the default address is in use, the broker starts without the port; if a configured address is in use, the broker does not start.";
    "millrace.admin.remote.access" String "probes" [OneOfIgnoreCase(&["probes", "all"])] Low supported
        "What other machines can request from the admin port: only `/livez` and `/readyz` (`probes`), or also metrics, which name topics, groups and clients (`all`).";
    "millrace.admin.tls" Boolean "false" [Any] Low supported
        "Whether the admin port serves HTTPS instead of HTTP. It uses the settings `ssl.*`, and prefers those with the prefix `listener.name.millrace_admin.`.";
    "millrace.admin.users" Password null [Any] Low supported
        "The users of the admin port, as `name:password` with commas between them. If it is set, everything but the probes and a console with its own login needs HTTP Basic authentication.";
    "millrace.metrics.partitions.max" Int "10000" [AtLeast(1)] Low supported
        "How many partitions, groups and committed offsets have metrics of their own. If there are more, the rest is left out, the broker logs a warning, and `millrace_metrics_truncated` is 1.";
    "millrace.scrub.interval.ms" Long "86400000" [AtLeast(0)] Low supported
        "Time between two scrubs, which read all sealed segments and verify their checksums, indexes and snapshots. 0 turns scrubbing off.";
    "millrace.scrub.bytes.per.second" Long "4194304" [AtLeast(65_536)] Low supported
        "Maximum read rate of each shard while scrubbing. At most four shards of a log directory scrub at a time.";
    "millrace.cluster.id" String null [Any] Low supported
        "The id of the cluster. New log directories get it, and the broker does not start with those of another cluster. By default, a new single node or quorum chooses a random id, and other nodes use that of the controllers.";
    "millrace.controller.quorum.enable" Boolean "false" [Any] Medium supported
        "Whether a node with both roles runs as a quorum even if it names no other controller. It is then a cluster of one, and cannot become a single node again. Without the setting, that happens when the first broker joins. An explicit `false` keeps the controller listener closed.";
    "millrace.handshake.timeout.ms" Long "30000" [AtLeast(1)] Low supported
        "How long a client may take for its TLS handshake, and for each authentication with SASL, before the broker closes the connection.";
    "millrace.initial.scram.credentials" Password null [Any] Medium supported
        "The SCRAM users that a single node or a new quorum creates at its first start, such as `SCRAM-SHA-512=[name=admin,password=secret]`, separated by commas. The syntax is that of `kafka-storage format --add-scram`. Later starts change no user.";
    "millrace.topic.policy.name.pattern" String null [Any] Medium supported
        "A regular expression that the whole name of a new topic must match. Controllers and single nodes enforce the [policy](../operate/topic-policies.md).";
    "millrace.topic.policy.partitions" String null [Any] Medium supported
        "The numbers of partitions that a topic may get, such as `1..64`.";
    "millrace.topic.policy.replicas" String null [Any] Medium supported
        "The numbers of replicas that a partition may get, such as `3..` or `3|5`.";
    "millrace.topic.policy.settings" List "" [Any] Medium supported
        "The values that clients may give settings of topics, such as `retention.ms=..604800000,cleanup.policy=delete`.";
    "millrace.topic.policy.exempt.pattern" String null [Any] Low supported
        "A regular expression for the names of topics to which the policy does not apply. The broker's own topics are always exempt.";
    "millrace.allow.plaintext.non.loopback" Boolean null [Any] High supported
        "Whether other machines may connect to listeners without encryption and authentication. `true` allows it, `false` refuses to start with such a listener, and by default the broker starts with a warning. `PLAIN` without TLS needs `true`, unless the listener advertises a loopback address. So does a controller listener without a login, if the clients of the brokers need one.";
}
