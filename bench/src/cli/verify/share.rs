//! The results of `millrace-bench verify --group-protocol share`.

use serde::Serialize;

use crate::terminal;
use crate::verify::share_history::ShareReport;

/// The value of `--group-protocol`.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum VerifiedGroup {
    /// A share group, whose members accept most records at once and release the others first
    Share,
}

/// The content of `--json`.
#[derive(Serialize)]
pub struct WithShareGroup<'r, T> {
    #[serde(flatten)]
    pub records: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share_group: Option<&'r ShareReport>,
}

pub fn print_report(report: &ShareReport) {
    let ShareReport { deliveries, released, unconfirmed, skipped, corrupted, .. } = report;
    terminal::print_line(&format!(
        "share group: {deliveries} deliveries, {released} released, {unconfirmed} accepted without a confirmation"
    ));
    terminal::print_line(&format!(
        "skipped {skipped}, delivered after acceptance {}, corrupted {corrupted}",
        report.delivered_after_acceptance
    ));
    for example in &report.examples {
        terminal::print_line(&format!("  {example}"));
    }
}
