//! Counts quarantined directories for each scrape, because operators remove them while the broker runs.

use std::fs;
use std::path::Path;

use millrace_engine::log::quarantine_note::is_quarantined;

pub(super) fn count_quarantined(log_dir: &Path) -> usize {
    let entries = fs::read_dir(log_dir).into_iter().flatten().flatten();
    entries.filter(|entry| is_quarantined(&entry.file_name().to_string_lossy())).count()
}
