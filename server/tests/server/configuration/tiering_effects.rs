//! The rows of the tables in `effects.rs` for tiered storage.

use super::effects::DEFAULTS;
use super::token_effects::Test;

const SETTINGS: &str = "server/tests/server/configuration/tiering.rs";
const PERIODIC: &str = "server/tiering/src/periodic/tests.rs";
const READS: &str = "tools/interop/checks/tiered_reads.py";
const DYNAMIC: Test = (SETTINGS, "limits_change_at_run_time_but_the_store_does_not");
const BOTH_TIERS: Test = ("tools/interop/checks/tiered_operations.py", "both_tiers");

pub const TIERING: &[(&[&str], &[Test])] = &[
    (
        &[
            "log.local.retention.ms",
            "log.local.retention.bytes",
            "log.remote.copy.lag.ms",
            "log.remote.copy.lag.bytes",
        ],
        &[DEFAULTS],
    ),
    (
        &[
            "remote.log.storage.system.enable",
            "remote.log.storage.manager.impl.prefix",
            "remote.log.metadata.manager.impl.prefix",
        ],
        &[(SETTINGS, "store_alone_turns_tiering_on_unless_the_file_is_written_for_kafka")],
    ),
    (
        &["remote.log.storage.manager.class.name", "remote.log.metadata.manager.class.name"],
        &[(SETTINGS, "broker_starts_without_a_store_that_it_cannot_honour_and_names_the_cause")],
    ),
    (
        &[
            "millrace.tiering.roll.ms",
            "millrace.tiering.checkpoint.interval.ms",
            "remote.log.manager.task.interval.ms",
            "remote.log.manager.copy.max.bytes.per.second",
        ],
        &[BOTH_TIERS],
    ),
    (
        &["remote.log.manager.fetch.max.bytes.per.second"],
        &[DYNAMIC, ("server/tiering/src/read/tests.rs", "quota_limits_the_rate")],
    ),
    (
        &[
            "remote.log.manager.copier.thread.pool.size",
            "remote.log.manager.expiration.thread.pool.size",
            "remote.log.reader.threads",
        ],
        &[DYNAMIC],
    ),
    (
        &["remote.fetch.max.wait.ms", "remote.list.offsets.request.timeout.ms"],
        &[DYNAMIC, (READS, "hanging_store")],
    ),
    (&["follower.fetch.last.tiered.offset.enable"], &[(READS, "new_replica_skips_uploaded")]),
];

pub const TIERED_TOPICS: &[(&[&str], &[Test])] = &[
    (&["remote.storage.enable", "local.retention.bytes"], &[BOTH_TIERS]),
    (&["local.retention.ms"], &[("tools/interop/checks/tiered_operations.py", "wrong_keys")]),
    (
        &["remote.log.copy.disable"],
        &[(
            "server/tiering/src/upload/tests.rs",
            "only_a_copying_leader_uploads_and_only_stable_records",
        )],
    ),
    (
        &["remote.log.delete.on.disable"],
        &[
            (
                "engine/metadata/src/controller/tests/tiering.rs",
                "both_kinds_of_controller_apply_the_rules_of_kafka",
            ),
            (PERIODIC, "turning_tiering_off_deletes_and_turning_it_on_uploads_again"),
        ],
    ),
];
