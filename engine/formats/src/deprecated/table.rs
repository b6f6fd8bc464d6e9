//! Every deprecated name with its replacement. A replacement has the same meaning, unit and default.

use super::json::Document;
use super::{Alias, Aliases, Commands, Place};

/// The name of the load generator.
pub const BENCH: &str = "millrace-bench";
/// The name of the offline tools.
pub const TOOLS: &str = "millrace-tools";
/// The probe that was both for liveness and for readiness.
pub const HEALTH_ROUTE: Alias = ("/healthz", "/livez or /readyz");

const SIMULATE: Commands = Commands { program: TOOLS, names: &["simulate"] };
const LOAD_COMMANDS: Commands = bench(&["run", "compare", "knee"]);
const STAGES: &[Alias] = &[("journaled", "wal_write_started"), ("answered", "responded")];

const fn bench(names: &'static [&'static str]) -> Commands {
    Commands { program: BENCH, names }
}

const fn row(place: Place, names: &'static [Alias]) -> Aliases {
    Aliases { place, names }
}

/// All deprecated names.
pub const TABLE: &[Aliases] = &[
    row(Place::Setting, &[("millrace.journal.bytes", "millrace.wal.bytes")]),
    row(Place::Route, &[HEALTH_ROUTE]),
    row(
        Place::Metric,
        &[
            ("millrace_calls_hopped_total", "millrace_cross_shard_calls_sent_total"),
            ("millrace_calls_local_total", "millrace_local_calls_total"),
            ("millrace_commits_total", "millrace_wal_writes_total"),
            ("millrace_connections_faulty_total", "millrace_connections_failed_total"),
            ("millrace_damaged_ranges", "millrace_corrupt_ranges"),
            ("millrace_hop_seconds_total", "millrace_cross_shard_queue_seconds_total"),
            ("millrace_hops_in_total", "millrace_cross_shard_calls_received_total"),
            ("millrace_lost_log_ends", "millrace_unrecoverable_tails"),
            ("millrace_tail_bytes", "millrace_tail_cache_bytes"),
        ],
    ),
    row(Place::StageLabel, STAGES),
    row(Place::Command(BENCH), &[("feeder", "memory-warmer"), ("floor", "baseline")]),
    row(
        Place::Flag(bench(&["run", "compare", "knee", "perf-tools", "verify"])),
        &[
            ("--cache", "--kafka-cache"),
            ("--kafka-set", "--kafka-override"),
            ("--millrace-set", "--millrace-override"),
        ],
    ),
    row(
        Place::Flag(LOAD_COMMANDS),
        &[
            ("--fetch-min", "--fetch-min-bytes"),
            ("--fetch-wait", "--fetch-max-wait"),
            ("--read", "--read-from"),
            ("--spin", "--busy-poll"),
        ],
    ),
    row(Place::FlagValue(LOAD_COMMANDS, "--client"), &[("own", "builtin")]),
    row(Place::Flag(bench(&["run", "knee"])), &[("--core", "--client-core")]),
    row(Place::Flag(bench(&["run"])), &[("--floor", "--baseline")]),
    row(Place::Flag(bench(&["knee"])), &[("--probe", "--probe-duration")]),
    row(Place::Flag(bench(&["compare", "perf-tools"])), &[("--no-feeder", "--no-memory-warmer")]),
    row(
        Place::Flag(bench(&["compare"])),
        &[
            ("--feeder-most", "--memory-warmer-max"),
            ("--no-floor", "--no-baseline"),
            ("--no-hold", "--no-pause"),
            ("--settle", "--initial-warmup"),
        ],
    ),
    row(
        Place::Flag(bench(&["perf-tools"])),
        &[("--consumer-set", "--consumer-property"), ("--producer-set", "--producer-property")],
    ),
    row(
        Place::Flag(bench(&["verify"])),
        &[("--ledger", "--state-file"), ("--patience", "--retry-timeout")],
    ),
    row(Place::Flag(bench(&["memory-warmer"])), &[("--leave", "--min-free"), ("--most", "--max")]),
    row(Place::ScenarioKey, &[("about", "description"), ("breaks", "exposes"), ("set", "flags")]),
    row(
        Place::Flag(SIMULATE),
        &[
            ("--cut", "--fork"),
            ("--cuts", "--power-cuts"),
            ("--cycles", "--incarnations"),
            ("--fault", "--io-fault"),
            ("--faults", "--io-faults"),
            ("--plant", "--inject"),
            ("--plants", "--inject-all"),
            ("--tell", "--verbose"),
        ],
    ),
    row(Place::HiddenFlag(SIMULATE), &[("--ledger", "--seed or --seed-from")]),
    row(
        Place::FlagValue(SIMULATE, "--without"),
        &[("directories", "log-dirs"), ("trouble", "disk-faults")],
    ),
    row(Place::Field(Document::Stages), &[("slowest.*.answered_ns", "slowest.*.responded_ns")]),
    row(
        Place::FieldValue(
            Document::Stages,
            &[
                "stages.*",
                "merged.by_stage",
                "shards.*.by_stage",
                "slowest.*.by_stage",
                "fetch.stages.*",
                "fetch.merged.by_stage",
                "fetch.shards.*.by_stage",
            ],
        ),
        STAGES,
    ),
    row(
        Place::Field(Document::Result),
        &[
            ("partial", "incomplete_reason"),
            ("remarks", "notes"),
            ("skipped_sends", "unsent"),
            ("unanswered", "unacknowledged"),
            ("workload.pace", "workload.load_model"),
            ("target.cluster", "target.cluster_id"),
            ("target.durability.acknowledged", "target.durability.guarantee"),
            ("target.durability.text", "target.durability.description"),
            ("produce.service_us", "produce.service_time_us"),
            ("client.lag_us", "client.wakeup_latency_us"),
            ("client.switches", "client.context_switches"),
            ("client.was_the_limit", "client_limited"),
            ("broker.switches", "broker.context_switches"),
            ("stages", "produce_stages"),
            ("produce_stages.p999", "produce_stages.p999_attribution"),
            ("floor", "baseline"),
            ("baseline.seconds_per_figure", "baseline.seconds_per_measurement"),
            ("curves", "latency_quantiles"),
            ("latency_quantiles.service", "latency_quantiles.service_time"),
            ("seconds.*.produce_heat", "seconds.*.produce_heatmap"),
            ("seconds.*.end_to_end_heat", "seconds.*.end_to_end_heatmap"),
            ("order", "metric_order"),
            ("verdict.*.low", "verdict.*.ci_low"),
            ("verdict.*.high", "verdict.*.ci_high"),
        ],
    ),
    row(Place::FieldValue(Document::Result, &["workload.client"]), &[("own", "builtin")]),
    row(
        Place::FieldValue(Document::Result, &["target.durability.acknowledged"]),
        &[("nothing", "none")],
    ),
    row(
        Place::FieldValue(
            Document::Result,
            &[
                "stages.by_stage.*.stage",
                "stages.p999.shares",
                "stages.slowest.*.by_stage_us",
                "fetch_stages.by_stage.*.stage",
            ],
        ),
        STAGES,
    ),
    row(
        Place::Field(Document::Knee),
        &[
            ("client_was_the_limit", "client_limited"),
            ("probes.*.client_was_the_limit", "probes.*.client_limited"),
            ("probes.*.kept", "probes.*.within_budget"),
        ],
    ),
    row(Place::Field(Document::Baseline), &[("seconds_per_figure", "seconds_per_measurement")]),
    row(
        Place::Field(Document::VerifyReport),
        &[("doubled", "duplicated"), ("moved", "misplaced"), ("phantom", "unexpected")],
    ),
    row(
        Place::Field(Document::VerifyState),
        &[
            ("partitions.*.placed", "partitions.*.offsets"),
            ("partitions.*.refused", "partitions.*.rejected"),
        ],
    ),
];
