//! The deprecated flag `--ledger`: a Markdown table with one row for each long run, and their sums.

use std::path::Path;
use std::{fs, io};

use super::clock;
use super::command::{Totals, git_commit};

const HEADER: &str = "\
# Ledger of long simulations

| date | version | commit | which seeds | minutes | seeds | crashes | power cuts | disk states | I/O faults | batches acknowledged \
| failed runs | runs with loss |
|---|---|---|---|---|---|---|---|---|---|---|---|---|
";
/// The column with the range of seeds, and the first of the columns that are added up.
const SEEDS_COLUMN: usize = 3;
const FIRST_SUM_COLUMN: usize = 5;

/// Returns the rows of runs, which start with a date. A file that does not exist has none.
fn read_rows(ledger: &Path) -> io::Result<Vec<String>> {
    let text = match fs::read_to_string(ledger) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        read => read?,
    };
    Ok(text.lines().filter(|line| line.starts_with("| 2")).map(str::to_owned).collect())
}

fn cell(row: &str, column: usize) -> &str {
    row.split('|').nth(column + 1).unwrap_or_default().trim()
}

/// Returns the seed after all that the ledger has.
pub fn next_seed(ledger: &Path) -> io::Result<u64> {
    let last = |row: &String| cell(row, SEEDS_COLUMN).split_once(" to ")?.1.parse::<u64>().ok();
    Ok(read_rows(ledger)?.iter().filter_map(last).max().unwrap_or(0).saturating_add(1))
}

/// Adds a run that began with the seed `first`.
pub fn add_run(ledger: &Path, minutes: u64, first: u64, totals: &Totals) -> io::Result<()> {
    let numbers = [
        totals.seeds,
        totals.crashes,
        totals.power_cuts,
        totals.disk_states.len() as u64,
        totals.io_faults,
        totals.acked_batches,
        totals.failed_runs,
        totals.runs_with_loss,
    ];
    let last = first.saturating_add(totals.seeds.saturating_sub(1));
    let (today, version, commit) = (clock::today(), env!("CARGO_PKG_VERSION"), git_commit());
    let cells = numbers.map(|number| number.to_string()).join(" | ");
    let mut rows = read_rows(ledger)?;
    rows.push(format!(
        "| {today} | {version} | {commit} | {first} to {last} | {minutes} | {cells} |"
    ));
    let sum = |index| {
        let values = rows.iter().filter_map(|row| cell(row, FIRST_SUM_COLUMN + index).parse().ok());
        values.fold(0, u64::saturating_add).to_string()
    };
    let sums = (0..numbers.len()).map(sum).collect::<Vec<_>>().join(" | ");
    fs::write(ledger, format!("{HEADER}{}\n| all |  |  |  |  | {sums} |\n", rows.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_ledger_is_continued() {
        let ledger = std::env::temp_dir().join(format!("ledger-{}", std::process::id()));
        assert_eq!(next_seed(&ledger).unwrap(), 1);
        let row = "| 2026-11-25 | 0.1.0 | 1cf2f7c | 1 to 14 | 3 | 14 | 538 | 12187 | not counted | 697 | 1946556 | 0 | 0 |";
        fs::write(&ledger, format!("{row}\n| all | 14 |\n")).unwrap();
        assert_eq!(next_seed(&ledger).unwrap(), 15);
        add_run(&ledger, 1, 15, &Totals { seeds: 2, crashes: 3, ..Totals::default() }).unwrap();
        assert_eq!(next_seed(&ledger).unwrap(), 17);
        let text = fs::read_to_string(&ledger).unwrap();
        fs::remove_file(&ledger).unwrap();
        assert!(text.contains(row), "{text}");
        assert!(text.ends_with("| 16 | 541 | 12187 | 0 | 697 | 1946556 | 0 | 0 |\n"), "{text}");
    }
}
