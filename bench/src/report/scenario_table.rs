//! The Markdown table of `compare --all-scenarios`, line by line.

use crate::compare::stats::{self, Ratio};
use crate::measure::latency::LatencySummary;
use crate::restart::RestartRow;
use crate::result::RunResult;
use crate::result::rates::{
    batch_bytes_per_s, counted_bytes_per_s, cpu_s_per_gb, has_constant_rate, throughput,
};
use crate::stages::overhead::Overhead;
use crate::units::format::number;
use crate::workload::FetchFrom;

/// A target that is this close to the other one has kept up with a constant rate.
const CONSTANT_RATE_TOLERANCE: f64 = 0.02;
/// millrace keeps up to this much of each partition only in its write-ahead log.
const POSTPONED_PARTITION_BYTES: f64 = 1024.0 * 1024.0;
const LATENCY_TITLE: &str = "p99, ms";
const WRITTEN_TITLE: &str = "written";
/// A headline row with shorter runs has a caveat.
const SUSTAINED_S_MIN: f64 = 10.0;
/// Longer reasons are shortened. Standard error has the whole text.
const REASON_CHARS_MAX: usize = 200;

/// The measurements of both sides of a row.
#[derive(Default)]
pub struct RowResults {
    pub runs: [Vec<RunResult>; 2],
    /// Empty, or one for each side.
    pub restarts: Vec<RestartRow>,
    /// Whether the sides have different loads, so that only their latencies are comparable.
    pub is_latency_only: bool,
    /// Whether the brokers are idle, so that only their memory and CPU time are of interest.
    pub is_footprint_only: bool,
    /// Whether the second side is a variant of the first one.
    pub has_variant: bool,
    pub shows_overhead: bool,
    pub is_headline: bool,
    /// How the sides have departed from the steady state.
    pub departures: Vec<String>,
    pub limit: Option<MachineLimit>,
}

/// The throughput of the machine without a broker.
pub struct MachineLimit {
    pub name: &'static str,
    pub bytes_per_s: f64,
    /// How often each byte of the load counts, because all replicas share the disk.
    pub copies: i16,
}

/// What a ratio says about the first side.
#[derive(Clone, Copy)]
pub enum RatioVerdict {
    /// Both sides have sustained a constant rate.
    Fixed,
    /// The confidence interval contains 1.
    Level,
    Better,
    Worse,
}

impl RatioVerdict {
    pub fn of(Ratio { ratio, low, high }: Ratio, more_is_better: bool, is_constant: bool) -> Self {
        if is_constant && (ratio - 1.0).abs() <= CONSTANT_RATE_TOLERANCE {
            Self::Fixed
        } else if low <= 1.0 && 1.0 <= high {
            Self::Level
        } else if (ratio > 1.0) == more_is_better {
            Self::Better
        } else {
            Self::Worse
        }
    }
}

impl RowResults {
    pub fn judge(&self, column: &Column) -> Option<(Ratio, RatioVerdict)> {
        let ratio = stats::ratio(&self.pairs(column.read)).filter(|_| self.shows(column))?;
        Some((ratio, RatioVerdict::of(ratio, column.more_is_better, self.is_constant(column))))
    }

    fn shows(&self, column: &Column) -> bool {
        !self.is_footprint_only && (!self.is_latency_only || column.title == LATENCY_TITLE)
    }

    fn is_constant(&self, column: &Column) -> bool {
        column.more_is_better && self.runs[0].iter().all(has_constant_rate)
    }

    /// A figure of each pair of runs that has it on both sides.
    fn pairs(&self, read: impl Fn(&RunResult) -> Option<f64>) -> Vec<(f64, f64)> {
        let [first, second] = &self.runs;
        let read = |run| read(run).filter(|value| value.is_finite());
        first.iter().zip(second).filter_map(|(a, b)| Some((read(a)?, read(b)?))).collect()
    }

    /// The medians of a figure on both sides, each followed by `unit`.
    fn against(&self, unit: &str, read: impl Fn(&RunResult) -> Option<f64>) -> Option<String> {
        let (own, other): (Vec<f64>, Vec<f64>) = self.pairs(read).into_iter().unzip();
        let (own, other) = (number(stats::median(&own)?), number(stats::median(&other)?));
        Some(format!("{own}{unit} against {other}{unit}"))
    }
}

pub struct Column {
    title: &'static str,
    pub more_is_better: bool,
    read: fn(&RunResult) -> Option<f64>,
}

pub const COLUMNS: [Column; 4] = [
    Column { title: "MB/s", more_is_better: true, read: |run| Some(throughput(run)? / 1e6) },
    Column { title: "CPU, s/GB", more_is_better: false, read: cpu_s_per_gb },
    Column { title: LATENCY_TITLE, more_is_better: false, read: p99_ms },
    Column { title: WRITTEN_TITLE, more_is_better: false, read: written_per_byte },
];

/// Of the delivery to a share group, or of a commit if there are transactions, or else of an acknowledgement.
fn p99_ms(run: &RunResult) -> Option<f64> {
    let commits = run.transactions.as_ref().map(|transactions| &transactions.commit_latency_us);
    let deliveries = run.workload.share.as_ref().map(|_| &run.end_to_end.latency_us);
    let latency =
        deliveries.or(commits).or(run.produce.as_ref().map(|produce| &produce.latency_us))?;
    (latency.count > 0).then_some(latency.p99 / 1e3)
}

/// `None` if the window is so short that millrace postpones most writes to segments beyond it.
fn written_per_byte(run: &RunResult) -> Option<f64> {
    let produced = &run.produce.as_ref()?.traffic;
    let bytes = batch_bytes_per_s(produced) * run.measured_s;
    let is_postponed = run.target.kind.as_deref() != Some("kafka")
        && !run.broker.writes_awaited
        && bytes < run.workload.partitions as f64 * POSTPONED_PARTITION_BYTES;
    let amplification = run.broker.write_amplification.filter(|_| !is_postponed)?;
    Some(amplification * produced.bytes_per_s / counted_bytes_per_s(run, produced))
}

pub fn header() -> [String; 2] {
    let titles = COLUMNS.map(|column| column.title).join(" | ");
    [
        format!("| workload | compared with | {titles} | notes |"),
        "|---".repeat(COLUMNS.len() + 3) + "|",
    ]
}

pub fn legend(target: &str) -> String {
    format!(
        "Each cell has the median of {target}, and in parentheses its ratio to what it is compared with. *Level* means that the 95 % \
         confidence interval of the ratio contains 1. Bold figures are worse."
    )
}

/// `measured` is the reason if the row has not been run.
pub fn format_row(title: &str, reference: &str, measured: &Result<RowResults, String>) -> String {
    let (cells, notes) = match measured {
        Ok(results) => (COLUMNS.map(|column| cell(&column, results)), notes(results)),
        Err(reason) => {
            let reason: String = reason.chars().take(REASON_CHARS_MAX).collect();
            (Default::default(), format!("not run: {reason}"))
        }
    };
    let [title, reference, notes] = [title, reference, &notes].map(|text| text.replace('|', "\\|"));
    format!("| {title} | {reference} | {} | {notes} |", cells.join(" | "))
}

/// The figures of one run, for the progress messages.
pub fn format_run(run: &RunResult) -> String {
    let figure = |column: Column| {
        let value = (column.read)(run).filter(|value| value.is_finite())?;
        Some(format!("{} {}", column.title, number(value)))
    };
    format!("  {}", COLUMNS.into_iter().filter_map(figure).collect::<Vec<_>>().join("; "))
}

fn cell(column: &Column, results: &RowResults) -> String {
    if !results.shows(column) {
        return String::new();
    }
    let is_constant = results.is_constant(column);
    let pairs = results.pairs(column.read);
    let is_awaited = column.title == WRITTEN_TITLE
        && results.runs[0].iter().any(|run| run.broker.writes_awaited);
    format_pairs(
        if is_awaited { without_first(&pairs) } else { &pairs },
        column.more_is_better,
        is_constant,
    )
}

/// The first run of a row also awaits the postponed writes of the row's warm-up. A ratio needs two pairs.
fn without_first(pairs: &[(f64, f64)]) -> &[(f64, f64)] {
    &pairs[usize::from(pairs.len() > 2)..]
}

fn format_pairs(pairs: &[(f64, f64)], more_is_better: bool, is_constant: bool) -> String {
    let own: Vec<f64> = pairs.iter().map(|pair| pair.0).collect();
    let Some(median) = stats::median(&own).map(number) else { return String::new() };
    let Some(ratio) = stats::ratio(pairs) else { return median };
    let shown = number(ratio.ratio);
    match RatioVerdict::of(ratio, more_is_better, is_constant) {
        RatioVerdict::Fixed => format!("{median} (fixed)"),
        RatioVerdict::Level => format!("{median} ({shown}, level)"),
        RatioVerdict::Better => format!("{median} ({shown})"),
        RatioVerdict::Worse => format!("**{median} ({shown})**"),
    }
}

fn median_note(results: &RowResults) -> Option<String> {
    let pairs = results.pairs(|run| {
        let latency = &run.produce.as_ref()?.latency_us;
        (has_constant_rate(run) && latency.count > 0).then_some(latency.p50 / 1e3)
    });
    ((results.has_variant || results.is_headline) && !pairs.is_empty())
        .then(|| format!("p50, ms: {}", format_pairs(&pairs, false, false)))
}

/// The acknowledgements show neither where consumers read nor whether they keep up.
fn end_to_end_note(results: &RowResults) -> Option<String> {
    let workload = results.runs[0].first().map(|run| &run.workload);
    workload.filter(|it| {
        results.is_headline || it.fetch_from == FetchFrom::Follower || it.share.is_some()
    })?;
    let against = |read: fn(&LatencySummary) -> f64| {
        results.against(" ms", |run| {
            let latency = &run.end_to_end.latency_us;
            let is_replay = results.is_headline && run.produce.is_none();
            (latency.count > 0 && !is_replay).then(|| read(latency) / 1e3)
        })
    };
    Some(format!("end to end, p50 {}, p99 {}", against(|it| it.p50)?, against(|it| it.p99)?))
}

fn request_note(results: &RowResults) -> Option<String> {
    let pairs = results.pairs(|run| run.broker.cpu_us_per_request);
    (results.is_headline && !pairs.is_empty())
        .then(|| format!("CPU, µs per request: {}", format_pairs(&pairs, false, false)))
}

fn replay_note(results: &RowResults) -> Option<String> {
    let run = results.runs[0].first().filter(|it| results.is_headline && it.produce.is_none())?;
    let from_disk = results.against(" %", |run| {
        Some(100.0 * run.broker.read_bytes? as f64 / run.consume.as_ref()?.bytes as f64)
    })?;
    let algorithm = run.target.congestion_control.as_deref().unwrap_or("unknown");
    Some(format!("from disk {from_disk}; congestion control {algorithm}"))
}

fn queue_note(results: &RowResults) -> Option<String> {
    results.runs[0]
        .first()
        .filter(|run| run.workload.share.is_some() && !has_constant_rate(run))?;
    results.against(" records/s", |run| Some(run.consume.as_ref()?.records_per_s))
}

fn footprint_note(results: &RowResults) -> Option<String> {
    Some(format!(
        "memory {}, CPU time {}",
        results.against(" MiB", |run| Some((run.broker.rss_bytes? >> 20) as f64))?,
        results.against(" % of a core", |run| Some(run.broker.cores? * 100.0))?
    ))
}

fn overhead_note(results: &RowResults) -> Option<String> {
    let against = |read: fn(Overhead) -> f64| {
        results.against("", |run| run.produce_stages.as_ref()?.overhead_per_request.map(read))
    };
    Some(format!(
        "per request, {} wake-ups, {} system calls, {} cross-shard messages",
        against(|it| it.wake_ups)?,
        against(|it| it.system_calls)?,
        against(|it| it.cross_shard_messages)?
    ))
}

fn notes(results: &RowResults) -> String {
    let RowResults { runs, restarts, .. } = results;
    let median = |read: fn(&RunResult) -> Option<f64>| {
        stats::median(&runs[0].iter().filter_map(read).collect::<Vec<_>>())
    };
    let mut notes = Vec::from_iter(median_note(results));
    notes.extend(request_note(results));
    notes.extend(end_to_end_note(results));
    notes.extend(replay_note(results));
    notes.extend(footprint_note(results).filter(|_| results.is_footprint_only));
    notes.extend(queue_note(results));
    notes.extend(overhead_note(results).filter(|_| results.shows_overhead));
    if let Some(rate) = median(|run| Some(run.transactions.as_ref()?.committed_per_s)) {
        notes.push(format!("{rate:.0} commits/s"));
    }
    let share =
        |run: &RunResult| Some(throughput(run)? / run.target.disk_limit?.limit.bytes_per_s as f64);
    notes.extend(median(share).map(|share| format!("{share:.2} of the volume")));
    let is_unlimited = |run: &RunResult| {
        run.target.durability.guarantee == "page-cache"
            && run.target.disk_limit.is_some_and(|limit| !limit.includes_page_cache)
    };
    if runs.iter().flatten().any(is_unlimited) {
        notes.push("the limit does not apply to the page cache".into());
    }
    if let [own, other] = &restarts[..] {
        notes.push(format!(
            "with {} partitions, restarts after a crash in {:.1} s against {:.1} s, and stops in {:.1} s against {:.1} s",
            own.partitions, own.crash_restart_s, other.crash_restart_s, own.stop_s, other.stop_s
        ));
    }
    if let (Some(limit), Some(own)) = (&results.limit, median(throughput)) {
        let share = own * f64::from(limit.copies) / limit.bytes_per_s;
        notes.push(format!(
            "{share:.2} of {} ({} MB/s)",
            limit.name,
            number(limit.bytes_per_s / 1e6)
        ));
    }
    let mark = if results.is_headline { "† " } else { "" };
    notes.extend(caveats(results).iter().map(|caveat| format!("{mark}{caveat}")));
    notes.join("; ")
}

/// The reasons to doubt the figures of a row.
pub fn caveats(RowResults { runs, departures, is_headline, .. }: &RowResults) -> Vec<String> {
    let mut notes = departures.clone();
    if *is_headline && runs.iter().flatten().any(|run| run.measured_s.round() < SUSTAINED_S_MIN) {
        notes.push(format!("runs shorter than {SUSTAINED_S_MIN} s"));
    }
    if runs.iter().any(|runs| 2 * runs.iter().filter(|run| run.client_limited).count() > runs.len())
    {
        notes.push("limited by the client".into());
    }
    let errors = runs.each_ref().map(|runs| runs.iter().map(|run| run.errors).sum::<u64>());
    if errors != [0, 0] {
        notes.push(format!("{} errors against {}", errors[0], errors[1]));
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_tell_better_from_level_and_worse() {
        let double = [(200.0, 100.0), (404.0, 200.0), (297.0, 150.0)];
        assert_eq!(format_pairs(&double, true, false), "297 (2.00)");
        assert_eq!(format_pairs(&double, false, false), "**297 (2.00)**");
        assert_eq!(format_pairs(&[(1.0, 2.0), (4.0, 2.0)], true, false), "2.50 (1.00, level)");
        assert_eq!(format_pairs(&[], true, false), "");
    }

    #[test]
    fn constant_rate_has_a_ratio_only_if_a_target_falls_behind() {
        assert_eq!(format_pairs(&[(60.0, 60.1), (60.0, 60.1)], true, true), "60.0 (fixed)");
        assert_eq!(format_pairs(&[(30.0, 60.0), (30.0, 60.1)], true, true), "**30.0 (0.50)**");
    }

    #[test]
    fn first_pair_is_left_out_only_if_a_ratio_remains() {
        let pairs = [(4.0, 1.0), (2.0, 1.0), (3.0, 1.0)];
        assert_eq!(without_first(&pairs), &pairs[1..]);
        assert_eq!(without_first(&pairs[..2]), &pairs[..2]);
    }

    #[test]
    fn row_that_was_not_run_has_all_columns() {
        let row = format_row("a", "b", &Err("x | y".into()));
        assert_eq!(row, "| a | b |  |  |  |  | not run: x \\| y |");
        assert_eq!(row.matches(" | ").count(), header()[0].matches(" | ").count());
    }
}
