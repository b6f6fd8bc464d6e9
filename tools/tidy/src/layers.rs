//! The order of the modules within the larger crates. Cargo only orders the crates themselves.

use crate::imports::imports;
use crate::modules::Module;
use crate::tree::Source;

/// The root file of a crate and its layers, lowest first. A module imports only from lower layers, not from its neighbours.
const LAYERS: &[(&str, &[&str])] = &[
    (
        "engine/formats/src/lib.rs",
        &[
            "deprecated partitioner persistent_map proc_file splitmix text types",
            "codec coordinator_record record user_file",
            "config_providers scram",
        ],
    ),
    ("engine/coordinators/src/lib.rs", &["coordinator", "share", "group transaction"]),
    (
        "engine/src/lib.rs",
        &[
            "log partition_map wal",
            "compaction",
            "partition",
            "decompression_budget quota_usage shard wakers",
            "background_turns disk_health shard_loads subscriptions",
            "signals",
            // A storage job executes an effect of the shard and returns the result as an event.
            "rpc storage",
            "balancer log_dir_move prefault replica_repair",
            "driver released",
            "boot",
        ],
    ),
    ("server/security/src/lib.rs", &["java_options java_regex latin1 local_files", "tls", "sasl"]),
    (
        "server/src/lib.rs",
        &[
            "deprecated limits protocol sasl test_requests tls",
            "error_mapping frame_buffers memory_budget repeated_warnings",
            "fanout handshake_memory patterns tiering_calls",
            "remote_reads stages tls_stream",
            "cluster fetch_reader fetch_sessions log_levels metrics pacer",
            "controller mirror",
            "api",
            "document http net tiering",
            "cli console supervisor",
            "launch",
        ],
    ),
];

/// The server uses the engine through calls, replies and their errors, never through the write-ahead log or a storage job.
const ENGINE_FOR_SERVER: [&str; 4] = ["boot", "rpc", "shard", "subscriptions"];
/// Further modules of the engine, and the modules of the server that may import them.
const ENGINE_EXCEPTIONS: [(&str, &[&str]); 3] = [
    ("io", &["launch"]),
    ("log", &["api", "http"]),
    ("partition", &["api", "error_mapping", "launch"]),
];

/// Code without `async` and I/O, by the beginning of its path.
pub const PURE: &[&str] = &[
    "engine/base/src/",
    "engine/coordinators/src/",
    "engine/formats/src/",
    "engine/io/src/memory",
    "engine/metadata/src/",
    "engine/src/balancer/policy",
    "engine/src/balancer/selection",
    "engine/src/compaction/",
    "engine/src/log/",
    "engine/src/partition/",
    "engine/src/shard/",
    "engine/src/wal/",
];

/// Returns the imports of a file that the layers forbid.
pub fn check_layers(source: &Source, module: &Module) -> Vec<String> {
    let layers = LAYERS.iter().find(|(root, _)| *root == module.root);
    let Some(((_, layers), own)) = layers.zip(module.names.first()) else { return Vec::new() };
    let layer_of = |name: &str| layers.iter().position(|it| it.split(' ').any(|it| it == name));
    let Some(layer) = layer_of(own) else {
        return vec![format!("{}: {own} is in no layer", source.path)];
    };
    let is_below = |name: &str| name == own || layer_of(name).is_some_and(|it| it < layer);
    let mut found = imports(&source.tokens, &module.names);
    found.retain(|(_, path)| match path[..] {
        // The macro is exported at the root of the crate.
        ["crate", "message"] => !is_below("codec"),
        ["crate", name, ..] => !is_below(name),
        ["millrace_engine", name, ..] => {
            !ENGINE_FOR_SERVER.contains(&name)
                && !ENGINE_EXCEPTIONS.iter().any(|it| it.0 == name && it.1.contains(&own.as_str()))
        }
        _ => false,
    });
    found
        .iter()
        .map(|(line, path)| format!("{}:{line}: {}", source.path, path.join("::")))
        .collect()
}

#[test]
fn only_lower_layers_may_be_imported() {
    let text = "use crate::{api, net, http, launch}; use millrace_engine::{rpc, log};";
    let source =
        Source { path: "f".into(), text: text.into(), tokens: crate::tokens::tokens(text) };
    let module = Module { root: "server/src/lib.rs".into(), names: vec!["net".into()] };
    let expected = ["f:1: crate::http", "f:1: crate::launch", "f:1: millrace_engine::log"];
    assert_eq!(check_layers(&source, &module), expected);
}
