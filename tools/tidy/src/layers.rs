//! The layers of the project: which module may import which. Add a row for a new module, and only
//! add an import with a good reason. `docs/internals/architecture.md` shows the layers as a picture.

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
    layer("scram", &["codec"], &[]),
];

/// The layers of `millrace-security`, lowest first.
pub const SECURITY_LAYERS: &[Layer] = &[
    layer("latin1", &[], &[]),
    layer("tls", &["latin1"], &[]),
    layer("sasl", &["latin1", "tls"], &[]),
];

/// The layers of the engine, lowest first. The modules that it exports from `millrace-formats` count as its own.
pub const ENGINE: &[Layer] = &[
    layer("fault_injection", &[], &[]),
    layer("typed_call", &[], &[]),
    layer("limits", &[], &[]),
    layer("memory", &["limits", "types"], &[]),
    layer("topic_config", &["record"], &[]),
    layer("coordinator", &["codec", "limits", "record", "types"], &[]),
    layer("log", &["limits", "memory", "record", "text", "types"], &[]),
    layer("wal", &["limits", "memory", "record", "types"], &[]),
    layer("compaction", &["limits", "log", "record", "types"], &[]),
    // Coordinators know no partitions, logs or shards. Their records are batches of the metadata
    // log.
    layer(
        "metadata",
        &[
            "codec",
            "compaction",
            "limits",
            "coordinator",
            "record",
            "topic_config",
            "typed_call",
            "types",
        ],
        &[],
    ),
    layer("share", &["codec", "coordinator", "limits", "metadata", "record", "types"], &[]),
    layer(
        "group",
        &[
            "codec",
            "coordinator",
            "limits",
            "metadata",
            "record",
            "share",
            "text",
            "typed_call",
            "types",
        ],
        &[],
    ),
    layer(
        "transaction",
        &["codec", "coordinator", "limits", "metadata", "record", "typed_call", "types"],
        &[],
    ),
    layer(
        "partition",
        &["compaction", "limits", "log", "memory", "record", "topic_config", "types"],
        &[],
    ),
    layer(
        "shard",
        &[
            "compaction",
            "group",
            "wal",
            "limits",
            "log",
            "coordinator",
            "memory",
            "metadata",
            "partition",
            "record",
            "share",
            "topic_config",
            "transaction",
            "typed_call",
            "types",
        ],
        &[],
    ),
    layer("io", &["limits", "memory", "types"], &[]),
    // A job executes an effect of the shard and returns the result as an event.
    layer(
        "storage",
        &[
            "compaction",
            "io",
            "wal",
            "limits",
            "log",
            "memory",
            "metadata",
            "partition",
            "record",
            "shard",
            "topic_config",
            "types",
        ],
        &[],
    ),
    layer("wakers", &["io", "types"], &[]),
    layer("disk_health", &["shard", "wakers"], &[]),
    layer("quota_usage", &["types"], &[]),
    layer("background_turns", &["types", "wakers"], &[]),
    layer(
        "signals",
        &[
            "background_turns",
            "disk_health",
            "io",
            "memory",
            "quota_usage",
            "shard",
            "types",
            "wakers",
        ],
        &[],
    ),
    layer("subscriptions", &["shard", "types"], &[]),
    layer(
        "rpc",
        &[
            "io",
            "coordinator",
            "group",
            "metadata",
            "shard",
            "signals",
            "subscriptions",
            "transaction",
            "typed_call",
            "types",
        ],
        &[],
    ),
    layer(
        "log_dir_move",
        &["io", "limits", "log", "metadata", "rpc", "shard", "storage", "types"],
        &[],
    ),
    layer("replica_repair", &["io", "metadata", "rpc", "shard", "storage", "types"], &[]),
    layer("prefault", &["io", "limits"], &[]),
    layer(
        "driver",
        &[
            "background_turns",
            "disk_health",
            "io",
            "log_dir_move",
            "storage",
            "limits",
            "memory",
            "metadata",
            "partition",
            "prefault",
            "replica_repair",
            "rpc",
            "shard",
            "subscriptions",
            "types",
        ],
        &[],
    ),
    layer(
        "boot",
        &[
            "driver",
            "share",
            "group",
            "io",
            "storage",
            "wal",
            "limits",
            "log",
            "memory",
            "metadata",
            "partition",
            "record",
            "rpc",
            "shard",
            "signals",
            "topic_config",
            "transaction",
            "types",
        ],
        &[],
    ),
];

/// Modules of the engine without `async` and I/O. The table above already excludes imports of `io`
/// and `job`.
pub const PURE: &[&str] = &[
    "share",
    "transaction",
    "typed_call",
    "limits",
    "memory",
    "topic_config",
    "coordinator",
    "log",
    "wal",
    "compaction",
    "metadata",
    "group",
    "partition",
    "shard",
];

/// The layers of the server. Messages of the wire protocol stay in the server. It uses the engine
/// through calls, replies and their errors, and never imports a log, the write-ahead log or a job.
pub const SERVER: &[Layer] = &[
    layer("limits", &[], &["limits"]),
    layer("event", &[], &[]),
    layer("memory_budget", &["event", "limits"], &[]),
    layer("repeated_warnings", &["limits"], &[]),
    layer("log_levels", &[], &[]),
    layer(
        "error_mapping",
        &["protocol"],
        &["group", "metadata", "partition", "record", "shard", "share", "transaction"],
    ),
    layer("handshake_memory", &["event", "limits", "memory_budget"], &["io", "types"]),
    layer("tls_stream", &["event", "handshake_memory", "limits", "memory_budget", "tls"], &["io"]),
    layer(
        "config",
        &["deprecated", "limits", "sasl", "user_file", "tls"],
        &[
            "boot",
            "group",
            "limits",
            "metadata",
            "share",
            "subscriptions",
            "text",
            "topic_config",
            "transaction",
            "types",
        ],
    ),
    layer(
        "fanout",
        &["error_mapping", "protocol"],
        &["rpc", "group", "io", "metadata", "shard", "share", "transaction", "typed_call", "types"],
    ),
    layer("tiering_calls", &[], &["io", "rpc", "shard", "types"]),
    layer(
        "remote_reads",
        &["fanout", "limits", "tiering_calls"],
        &["io", "metadata", "rpc", "shard", "types"],
    ),
    // Speaks Kafka's protocol to other nodes.
    layer(
        "cluster",
        &[
            "config",
            "event",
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
        // `boot` for the hook that lets the broker join the cluster.
        // `record` and `topic_config` only for tests, which start a follower.
        &["boot", "codec", "io", "metadata", "record", "rpc", "shard", "topic_config", "types"],
    ),
    // The controller of a quorum, between its crate and the request handlers.
    layer(
        "controller",
        &["cluster", "config", "event", "protocol"],
        &["io", "metadata", "rpc", "typed_call", "types"],
    ),
    layer("fetch_sessions", &["limits", "protocol"], &["codec", "types"]),
    layer(
        "fetch_reader",
        &["limits", "memory_budget", "stages", "event", "remote_reads"],
        &["io", "record", "rpc", "shard", "subscriptions", "types"],
    ),
    layer("metrics", &["protocol"], &["io", "metadata", "rpc", "types"]),
    layer("stages", &["limits"], &["codec", "shard", "types"]),
    // `config` only for tests.
    layer("pacer", &["config"], &["io", "types"]),
    layer(
        "api",
        &[
            "error_mapping",
            "event",
            "memory_budget",
            "cluster",
            "config",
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
        &[
            // Only for tests, which start a simulated broker.
            "boot",
            "rpc",
            "codec",
            "coordinator",
            "group",
            "inject_fault",
            "io",
            "limits",
            "log",
            "metadata",
            "partition",
            "record",
            "shard",
            "share",
            "subscriptions",
            "text",
            "topic_config",
            "transaction",
            "typed_call",
            "types",
        ],
    ),
    layer(
        "net",
        &[
            "api",
            "handshake_memory",
            "memory_budget",
            "config",
            "event",
            "limits",
            "metrics",
            "protocol",
            "stages",
            "tls",
            "tls_stream",
        ],
        &["rpc", "codec", "io", "limits", "metadata", "types"],
    ),
    // HTTP on its own thread. It reads counters, and calls the shards for everything else.
    layer(
        "admin",
        &[
            "api",
            "config",
            "controller",
            "deprecated",
            "limits",
            "metrics",
            "protocol",
            "repeated_warnings",
            "stages",
            "tls",
        ],
        &["boot", "group", "io", "shard", "share", "text", "log", "metadata", "types"],
    ),
    layer(
        "console",
        &["admin", "api", "cluster", "config", "event", "metrics", "protocol", "sasl", "stages"],
        &["boot", "codec", "group", "io", "metadata", "shard", "types"],
    ),
    layer(
        "tiering",
        &["api", "cluster", "config", "protocol", "tiering_calls"],
        &["io", "metadata", "rpc", "shard", "topic_config", "typed_call", "types"],
    ),
    // Generates documents from tables in the code.
    layer(
        "document",
        &["api", "config", "deprecated", "protocol"],
        &["codec", "metadata", "types"],
    ),
    layer("cli", &["config"], &[]),
    layer("supervisor", &["config", "limits"], &["types"]),
    layer(
        "launch",
        &[
            "admin",
            "api",
            "memory_budget",
            "cli",
            "cluster",
            "config",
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
        &[
            "boot",
            "rpc",
            // Only for tests, which send requests to a simulated broker.
            "codec",
            "partition",
            "record",
            "shard",
            "group",
            "io",
            "limits",
            "memory",
            "metadata",
            "text",
            "topic_config",
            "types",
        ],
    ),
];

/// A crate that uses others, and what all of its modules may import.
pub struct DependentCrate {
    /// Folder of the crate.
    pub crate_dir: &'static str,
    /// Modules of the engine that it may import.
    pub engine: &'static [&'static str],
    /// Modules of the server that it may import.
    pub server: &'static [&'static str],
}

/// Crates that depend on the engine or the server.
pub const DEPENDENT_CRATES: &[DependentCrate] = &[
    // The tools read the broker's files and simulate a whole broker.
    DependentCrate {
        crate_dir: "tools",
        engine: &[
            "message",
            "boot",
            "rpc",
            "codec",
            "coordinator",
            "group",
            "io",
            "storage",
            "wal",
            "limits",
            "log",
            // The file trait uses its buffers.
            "memory",
            "metadata",
            "partition",
            // The simulation must detect these faults.
            "fault_injection",
            "inject_fault",
            "record",
            "shard",
            "share",
            "subscriptions",
            "text",
            "topic_config",
            "transaction",
            "typed_call",
            "types",
        ],
        // `cluster`, `config` and `launch` are for the simulator, which runs the server.
        server: &[
            "cluster",
            "config",
            "deprecated",
            "launch",
            "protocol",
            "sasl",
            "tls",
            "user_file",
        ],
    },
    // The fuzz targets cover every decoder of untrusted input.
    DependentCrate {
        crate_dir: "tools/fuzz",
        engine: &[
            "codec",
            "compaction",
            "group",
            "io",
            "storage",
            "wal",
            "limits",
            "log",
            "metadata",
            "partition",
            "record",
            "shard",
            "share",
            "topic_config",
            "transaction",
            "types",
        ],
        // The macro is exported at the root of the crate.
        server: &["for_each_request", "net", "protocol", "sasl", "tls"],
    },
];

/// A single file that may import against the tables.
pub struct Exception {
    /// Path of the file.
    pub file: &'static str,
    /// Name of the imported module.
    pub module: &'static str,
    /// Why the import is acceptable, or what would remove it.
    pub reason: &'static str,
}

/// Files that import against the tables. The test fails for exceptions that are no longer needed.
pub const EXCEPTIONS: &[Exception] = &[];
