//! The layers within crates: which module may import which. Add a row for a new module, and only
//! add an import with a good reason.

/// A module and what it may import.
pub struct Layer {
    /// Name of the module, directly below the root of its crate.
    pub module: &'static str,
    /// Modules of the same crate that it may import.
    pub same_crate: &'static [&'static str],
    /// Modules of the engine that it may import, for other crates.
    pub engine: &'static [&'static str],
}

const fn layer(
    module: &'static str,
    same_crate: &'static [&'static str],
    engine: &'static [&'static str],
) -> Layer {
    Layer { module, same_crate, engine }
}

/// The layers of `millrace-formats`, lowest first.
pub const FORMAT_LAYERS: &[Layer] = &[
    layer("types", &[], &[]),
    layer("text", &[], &[]),
    layer("deprecated", &[], &[]),
    layer("proc_file", &[], &[]),
    layer("splitmix", &[], &[]),
    layer("user_file", &["text"], &[]),
    layer("config_providers", &["text", "user_file"], &[]),
    layer("codec", &["splitmix", "types"], &[]),
    layer("record", &["types"], &[]),
    layer("partitioner", &[], &[]),
    layer("coordinator_record", &["types"], &[]),
    layer("scram", &["codec"], &[]),
];

/// The layers of `millrace-security`, lowest first.
pub const SECURITY_LAYERS: &[Layer] = &[
    layer("latin1", &[], &[]),
    layer("tls", &["latin1"], &[]),
    layer("sasl", &["latin1", "tls"], &[]),
];

/// The layers of `millrace-coordinators`, lowest first.
pub const COORDINATORS: &[Layer] = &[
    layer("coordinator", &[], &[]),
    layer("share", &["coordinator"], &[]),
    layer("group", &["coordinator", "share"], &[]),
    layer("transaction", &["coordinator"], &[]),
];

/// The layers of the engine, lowest first.
pub const ENGINE: &[Layer] = &[
    layer("released", &[], &[]),
    layer("log", &[], &[]),
    layer("wal", &[], &[]),
    layer("compaction", &["log"], &[]),
    layer("partition", &["compaction", "log"], &[]),
    layer("shard", &["compaction", "wal", "log", "partition"], &[]),
    // A job executes an effect of the shard and returns the result as an event.
    layer("storage", &["compaction", "wal", "log", "partition", "shard"], &[]),
    layer("wakers", &[], &[]),
    layer("disk_health", &["shard", "wakers"], &[]),
    layer("quota_usage", &[], &[]),
    layer("background_turns", &["wakers"], &[]),
    layer("signals", &["background_turns", "disk_health", "quota_usage", "shard", "wakers"], &[]),
    layer("subscriptions", &["shard"], &[]),
    layer("rpc", &["shard", "signals", "subscriptions"], &[]),
    layer("log_dir_move", &["log", "rpc", "shard", "storage"], &[]),
    layer("replica_repair", &["rpc", "shard", "storage"], &[]),
    layer("prefault", &[], &[]),
    layer(
        "driver",
        &[
            "background_turns",
            "disk_health",
            "log_dir_move",
            "storage",
            "partition",
            "prefault",
            "replica_repair",
            "rpc",
            "shard",
            "subscriptions",
        ],
        &[],
    ),
    layer(
        "boot",
        &["released", "driver", "storage", "wal", "log", "partition", "rpc", "shard", "signals"],
        &[],
    ),
];

/// Code without `async` and I/O, by the beginning of its path.
pub const PURE: &[&str] = &[
    "engine/base/src/",
    "engine/coordinators/src/",
    "engine/formats/src/",
    "engine/io/src/memory",
    "engine/metadata/src/",
    "engine/src/compaction/",
    "engine/src/log/",
    "engine/src/partition/",
    "engine/src/shard/",
    "engine/src/wal/",
];

/// The layers of the server. Messages of the wire protocol stay in the server. It uses the engine
/// through calls, replies and their errors, and never imports a log, the write-ahead log or a job.
pub const SERVER: &[Layer] = &[
    layer("limits", &[], &[]),
    layer("memory_budget", &["limits"], &[]),
    layer("repeated_warnings", &["limits"], &[]),
    layer("log_levels", &[], &[]),
    layer("error_mapping", &["protocol"], &["partition", "shard"]),
    layer("handshake_memory", &["limits", "memory_budget"], &[]),
    layer("tls_stream", &["handshake_memory", "limits", "memory_budget", "tls"], &[]),
    layer("fanout", &["error_mapping", "protocol"], &["rpc", "shard"]),
    layer("tiering_calls", &[], &["rpc", "shard"]),
    layer("remote_reads", &["fanout", "limits", "tiering_calls"], &["rpc", "shard"]),
    // Speaks Kafka's protocol to other nodes.
    layer(
        "cluster",
        &[
            "fanout",
            "limits",
            "memory_budget",
            "protocol",
            "repeated_warnings",
            "sasl",
            "tls_stream",
            "remote_reads",
            "tiering_calls",
        ],
        &["boot", "rpc", "shard"],
    ),
    // The controller of a quorum, between its crate and the request handlers.
    layer("controller", &["cluster", "protocol"], &["rpc"]),
    layer("fetch_sessions", &["limits", "protocol"], &[]),
    layer(
        "fetch_reader",
        &["limits", "memory_budget", "stages", "remote_reads"],
        &["rpc", "shard", "subscriptions"],
    ),
    layer("metrics", &["protocol"], &["rpc"]),
    layer("stages", &["limits"], &["shard"]),
    layer("pacer", &[], &[]),
    layer(
        "api",
        &[
            "error_mapping",
            "memory_budget",
            "cluster",
            "controller",
            "fanout",
            "fetch_reader",
            "fetch_sessions",
            "limits",
            "log_levels",
            "metrics",
            "pacer",
            "protocol",
            "sasl",
            "stages",
            "remote_reads",
            "tiering_calls",
        ],
        &["boot", "rpc", "log", "partition", "shard", "subscriptions"],
    ),
    layer(
        "net",
        &[
            "api",
            "handshake_memory",
            "memory_budget",
            "limits",
            "metrics",
            "protocol",
            "stages",
            "tls",
            "tls_stream",
        ],
        &["rpc"],
    ),
    // HTTP on its own thread. It reads counters, and calls the shards for everything else.
    layer(
        "http",
        &[
            "api",
            "controller",
            "deprecated",
            "limits",
            "metrics",
            "protocol",
            "repeated_warnings",
            "stages",
            "tls",
        ],
        &["boot", "shard", "log"],
    ),
    layer(
        "console",
        &["http", "api", "cluster", "metrics", "protocol", "sasl", "stages"],
        &["boot", "shard"],
    ),
    layer("tiering", &["api", "cluster", "protocol", "tiering_calls"], &["rpc", "shard"]),
    // Generates documents from tables in the code.
    layer("document", &["api", "deprecated", "protocol"], &[]),
    layer("cli", &[], &[]),
    layer("supervisor", &["limits"], &[]),
    layer(
        "launch",
        &[
            "http",
            "api",
            "memory_budget",
            "cli",
            "cluster",
            "console",
            "controller",
            "fetch_sessions",
            "limits",
            "log_levels",
            "metrics",
            "net",
            "protocol",
            "repeated_warnings",
            "sasl",
            "supervisor",
            "tls",
            "tls_stream",
            "tiering",
        ],
        &["io", "boot", "rpc", "partition", "shard"],
    ),
];
