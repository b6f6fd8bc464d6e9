//! Tokens that are allowed in few places only.

/// A ban on a sequence of tokens in all files below `scope`, except for the listed ones.
pub struct BannedTokens {
    /// The banned sequence.
    pub tokens: &'static [&'static str],
    /// Path prefixes to which the ban applies. All files if empty.
    pub scope: &'static [&'static str],
    /// Path prefixes that are exempt, each with the reason.
    pub except: &'static [(&'static str, &'static str)],
    /// What to do instead.
    pub instead: &'static str,
}

/// The sources of the broker.
pub const BROKER: &[&str] = &[
    "engine/base/src/",
    "engine/coordinators/src/",
    "engine/formats/src/",
    "engine/io/src/",
    "engine/metadata/src/",
    "engine/src/",
    "server/config/src/",
    "server/quorum/src/",
    "server/protocol/src/",
    "server/security/src/",
    "server/src/",
    "server/tiering/src/",
];
const IO: (&str, &str) = ("engine/io/src/", "the abstraction of the operating system");
const STOP: (&str, &str) =
    ("engine/src/boot/shutdown.rs", "runs after the shards have stopped, with blocking I/O");
const LOCK: (&str, &str) =
    ("engine/src/boot/lock.rs", "runs before the shards start, with blocking I/O");
const CONFIG: (&str, &str) =
    ("server/config/src/", "the configuration is read before the shards start");
const USER_FILE: (&str, &str) =
    ("engine/formats/src/user_file.rs", "reads the configuration before the shards start");
const PROVIDERS: (&str, &str) = (
    "engine/formats/src/config_providers.rs",
    "resolves the configuration before the shards start",
);
const LAUNCH: (&str, &str) = (
    "server/src/launch/",
    "reads the allowed cores and waits for addresses before the shards start",
);
const ADMIN: (&str, &str) = ("server/src/http/mod.rs", "the admin port has its own thread");
const HTTP: (&str, &str) =
    ("server/src/http/routes/", "uses the lock and the clock of tokio on the admin port's thread");
const PROCESS: (&str, &str) =
    ("server/src/http/process.rs", "reads /proc on the admin port's thread, which may block");
const QUARANTINE: (&str, &str) =
    ("server/src/http/quarantine.rs", "lists log directories on the admin port's thread");
const STORES: (&str, &str) = (
    "server/security/src/tls/",
    "reads key stores on helper threads, and in programs without shards",
);
const TOKEN_CLIENT: (&str, &str) = (
    "server/security/src/sasl/oauth/client.rs",
    "gets and keeps tokens on helper threads, and in programs without shards",
);
const ENDPOINT: (&str, &str) =
    ("server/security/src/sasl/oauth/endpoint.rs", "reads keys and tokens on helper threads");
const KERBEROS: (&str, &str) = (
    "server/security/src/sasl/kerberos/",
    "uses the Kerberos library and its files, and never on a shard",
);
const QUORUM: (&str, &str) =
    ("server/quorum/src/store/open.rs", "a launcher looks at the state file before any shard runs");
const FLOOR: (&str, &str) = ("bench/src/baseline/direct_io.rs", "measures the bare device");

const FILES: &str = "use Env for files";
const TIME: &str = "use Env for the time, or pass it as an argument";
const THREADS: &str = "use Env for tasks and blocking work";
const ORDER: &str = "hash order is not deterministic: use BTreeMap, BTreeSet or VecDeque";
const LOCKS: &str = "the state of a shard belongs to its thread";
const PRINT: &str = "use tracing, or write to a given io::Write";

/// All bans.
pub const BANS: &[BannedTokens] = &[
    BannedTokens {
        tokens: &["unsafe"],
        scope: &[],
        except: &[
            ("engine/io/src/ring/", "io_uring: one operation per block"),
            (
                "engine/io/src/memory.rs",
                "aligned memory: docs/internals/decisions/0002-aligned-memory.md",
            ),
            (
                "engine/io/src/memory/",
                "non-temporal stores: docs/internals/decisions/0002-aligned-memory.md",
            ),
            ("server/security/src/sasl/kerberos/library.rs", "loads the Kerberos library"),
            ("server/security/src/sasl/kerberos/gss.rs", "the calls of the Kerberos library"),
            ("server/security/src/sasl/kerberos/host.rs", "the reverse lookup of the C library"),
            ("server/security/src/java_options/user.rs", "the user database of the C library"),
            ("bench/src/sys/", "safe wrappers of system calls"),
            (
                "server/src/main.rs",
                "the calls of the allocator: docs/internals/decisions/0017-release-idle-memory.md",
            ),
            FLOOR,
        ],
        instead: "unsafe code belongs to io_uring and its buffers",
    },
    BannedTokens {
        tokens: &["glommio"],
        scope: &[],
        except: &[IO],
        instead: "engine/io/src must not expose types of the executor",
    },
    BannedTokens {
        tokens: &["io_uring"],
        scope: &[],
        except: &[IO, FLOOR, ("bench/src/sys/event_waiter.rs", "measures a bare wake-up")],
        instead: "engine/io/src must not expose types of io_uring",
    },
    BannedTokens {
        tokens: &["tokio"],
        scope: BROKER,
        except: &[(
            "server/src/http/",
            "the admin port: docs/internals/decisions/0009-axum-admin-port.md",
        )],
        instead: "the executor of shards is glommio",
    },
    BannedTokens { tokens: &["println", "!"], scope: BROKER, except: &[], instead: PRINT },
    BannedTokens { tokens: &["print", "!"], scope: BROKER, except: &[], instead: PRINT },
    BannedTokens { tokens: &["eprintln", "!"], scope: BROKER, except: &[], instead: PRINT },
    BannedTokens { tokens: &["eprint", "!"], scope: BROKER, except: &[], instead: PRINT },
    BannedTokens { tokens: &["dbg", "!"], scope: &[], except: &[], instead: PRINT },
    BannedTokens { tokens: &["HashMap"], scope: BROKER, except: &[], instead: ORDER },
    BannedTokens { tokens: &["HashSet"], scope: BROKER, except: &[], instead: ORDER },
    BannedTokens {
        tokens: &["Mutex"],
        scope: BROKER,
        except: &[
            ("server/security/src/tls/reloading.rs", "all threads use the same certificates"),
            ("server/config/src/login_source.rs", "all threads log in with the same password"),
            (
                "server/src/fetch_sessions/cache.rs",
                "a client may continue its session on any shard",
            ),
            HTTP,
            TOKEN_CLIENT,
            ("engine/io/src/taken_names.rs", "a name may pass to a partition of another shard"),
            ("server/src/memory_budget/ledger.rs", "requests of all shards wait in one queue"),
            ("server/security/src/sasl/oauth/key_source.rs", "all threads use the same keys"),
            ("server/security/src/sasl/kerberos/client.rs", "all threads use the same tickets"),
            (
                "server/src/log_levels.rs",
                "the process has one filter, which log lines read without this lock",
            ),
        ],
        instead: LOCKS,
    },
    BannedTokens {
        tokens: &["RwLock"],
        scope: BROKER,
        except: &[(
            "server/src/api/authorization/shared_index.rs",
            "an index for each shard would multiply the memory of ACLs",
        )],
        instead: LOCKS,
    },
    BannedTokens {
        tokens: &["Instant", "::", "now"],
        scope: BROKER,
        except: &[IO, HTTP],
        instead: TIME,
    },
    BannedTokens {
        tokens: &["SystemTime", "::", "now"],
        scope: BROKER,
        except: &[IO, TOKEN_CLIENT],
        instead: TIME,
    },
    BannedTokens {
        tokens: &["thread", "::", "spawn"],
        scope: BROKER,
        except: &[],
        instead: THREADS,
    },
    BannedTokens {
        tokens: &["thread", "::", "Builder"],
        scope: BROKER,
        except: &[
            IO,
            ADMIN,
            TOKEN_CLIENT,
            ("server/src/launch/termination.rs", "waits for signals"),
            (
                "server/src/launch/start_progress.rs",
                "reports while the main thread starts the shards",
            ),
        ],
        instead: THREADS,
    },
    BannedTokens {
        tokens: &["thread", "::", "sleep"],
        scope: BROKER,
        except: &[
            LAUNCH,
            LOCK,
            ("server/security/src/sasl/oauth/strimzi/options.rs", "retries on helper threads"),
            ("engine/io/src/ring/locked_memory.rs", "runs before the shards start"),
        ],
        instead: TIME,
    },
    BannedTokens {
        tokens: &["std", "::", "fs"],
        scope: BROKER,
        except: &[
            IO, LOCK, STOP, CONFIG, USER_FILE, PROVIDERS, LAUNCH, PROCESS, QUARANTINE, STORES,
            ENDPOINT, QUORUM, KERBEROS,
        ],
        instead: FILES,
    },
];
