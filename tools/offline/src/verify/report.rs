//! The report of `verify`, and its summary.

use std::io::{self, Write};

use crate::quantity::quantity;

/// The result of a check.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize)]
pub struct Summary {
    /// Number of partitions checked.
    pub partitions: usize,
    /// Number of segments checked.
    pub segments: usize,
    /// Size of all valid batches in bytes.
    pub bytes: u64,
    /// Number of valid batches.
    pub batches: u64,
    /// Number of readable WAL files.
    pub wal_files: usize,
    /// Problems, which mean that data is missing, corrupt or inconsistent.
    pub problems: Vec<String>,
    /// Harmless findings.
    pub notes: Vec<String>,
}

impl Summary {
    /// Returns whether there are no problems.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.problems.is_empty()
    }
}

/// Prints findings as they are reported, and counts them.
pub struct Report<'a> {
    out: &'a mut dyn Write,
    pub(super) summary: Summary,
}

impl<'a> Report<'a> {
    pub(super) fn new(out: &'a mut dyn Write) -> Self {
        Self { out, summary: Summary::default() }
    }

    pub(super) fn print_line(&mut self, text: &str) -> io::Result<()> {
        writeln!(self.out, "{text}")
    }

    /// Reports an intact part.
    pub(super) fn ok(&mut self, place: &str, text: &str) -> io::Result<()> {
        self.print_line(&format!("good  {place}: {text}"))
    }

    /// Reports a problem.
    pub(super) fn problem(&mut self, place: &str, text: &str) -> io::Result<()> {
        self.summary.problems.push(format!("{place}: {text}"));
        self.print_line(&format!("BAD   {place}: {text}"))
    }

    /// Reports a harmless finding.
    pub(super) fn note(&mut self, place: &str, text: &str) -> io::Result<()> {
        self.summary.notes.push(format!("{place}: {text}"));
        self.print_line(&format!("note  {place}: {text}"))
    }

    pub(super) fn count_wal_file(&mut self) {
        self.summary.wal_files += 1;
    }

    pub(super) fn finish(self) -> io::Result<Summary> {
        let Summary { partitions, segments, bytes, batches, wal_files, problems, .. } =
            &self.summary;
        let verdict = match problems.len() {
            0 => "all good".to_owned(),
            count => quantity(count, "problem"),
        };
        writeln!(
            self.out,
            "{verdict}: {}, {}, {}, {}, {}",
            quantity(*partitions, "partition"),
            quantity(*segments, "segment"),
            quantity(*batches, "batch"),
            quantity(*bytes, "byte"),
            quantity(*wal_files, "WAL file")
        )?;
        Ok(self.summary)
    }
}
