//! `docs/reference/deprecated.md`, generated from the table of deprecated names.

use crate::deprecated::json::Document;
use crate::deprecated::table::TABLE;
use crate::deprecated::{Commands, Place};

const INTRODUCTION: &str = "\
# Deprecated names

<!-- Generated from engine/formats/src/deprecated/table.rs. After changing the table, run
     `UPDATE_DOCS=1 tools/test unit server documentation` -->

These names of release 0.1 work like their replacements. A program warns once about each deprecated command, flag, key, setting
or route that it is given. Flags also work as keys of workload files. Metrics and JSON fields are written under both names, and
saved results and state files of every release load.

| where | deprecated name → replacement |
|---|---|
";

const LIMITS: &str = "
## Limits

- `/healthz` answers 503 while the broker starts or stops or its metadata log is offline, and 200 otherwise.
- Metrics have each stage once, so that sums over the stages are right. For the deprecated values of the label `stage`, request
  `/metrics?stage_names=deprecated` (`params` in a Prometheus job). In `/v1/stages`, `stages` lists the keys of `by_stage` without
  the deprecated ones.
- A JSON string under a current field always has the current value.
- Other machines can request `/metrics` and `/v1/stages` only with `millrace.admin.remote.access=all`.
- DescribeConfigs and `--print-config` show current settings only, and `--print-config` comments out defaults.
- `millrace-tools simulate` needs `cargo build --release -p millrace-tools --features simulate`. Seeds and the names of injected
  faults belong to one build. `--ledger FILE` adds a row for a run with `--minutes` to a table, and continues after its last seed.
";

/// The page.
#[must_use]
pub fn markdown() -> String {
    let mut page = INTRODUCTION.to_owned();
    for row in TABLE {
        let code = |name: &str| format!("`{}`", name.replace(" or ", "` or `"));
        let names: Vec<_> =
            row.names.iter().map(|(old, new)| format!("{} → {}", code(old), code(new))).collect();
        page += &format!("| {} | {} |\n", describe(row.place), names.join(", "));
    }
    page + LIMITS
}

fn describe(place: Place) -> String {
    let commands = |of: Commands| format!("`{} {}`", of.program, of.names.join("`, `"));
    match place {
        Place::Command(program) => format!("commands of `{program}`"),
        Place::Flag(of) | Place::HiddenFlag(of) => commands(of),
        Place::FlagValue(of, flag) => format!("`{flag}` of {}", commands(of)),
        Place::ScenarioKey => "scenario files".to_owned(),
        Place::Setting => "settings".to_owned(),
        Place::Route => "admin port".to_owned(),
        Place::Metric => "metrics".to_owned(),
        Place::StageLabel => "label `stage` of metrics".to_owned(),
        Place::Field(document) => format!("fields of `{}`", name(document)),
        Place::FieldValue(document, [path]) => format!("`{path}` in `{}`", name(document)),
        Place::FieldValue(document, _) => format!("stages in `{}`", name(document)),
    }
}

const fn name(document: Document) -> &'static str {
    match document {
        Document::Stages => "/v1/stages",
        Document::Result => "result.json",
        Document::Knee => "knee.json",
        Document::Baseline => "baseline --json",
        Document::VerifyReport => "verify --json",
        Document::VerifyState => "verify --state-file",
    }
}
