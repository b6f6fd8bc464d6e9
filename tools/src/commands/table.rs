//! Tables with the column widths of Kafka's tool.

use std::io::{self, Write};

use millrace_formats::text::escape::escape;

/// Marks a value that does not exist.
pub(super) const MISSING: &str = "-";

/// A column with its title and width. A longer cell shifts the rest of its row.
pub(super) struct Column {
    title: &'static str,
    width: usize,
    cells: Vec<String>,
}

impl Column {
    pub(super) fn fixed(
        title: &'static str,
        width: usize,
        cells: impl Iterator<Item = impl ToString>,
    ) -> Self {
        Self {
            title,
            width,
            cells: cells.map(|cell| escape(&cell.to_string()).into_owned()).collect(),
        }
    }

    /// The column is as wide as its longest cell, but has at least `width_min` characters.
    pub(super) fn fitted(
        title: &'static str,
        width_min: usize,
        cells: impl Iterator<Item = impl ToString>,
    ) -> Self {
        let mut column = Self::fixed(title, width_min, cells);
        column.width =
            column.cells.iter().map(|cell| cell.chars().count()).fold(width_min, usize::max);
        column
    }

    pub(super) fn widened(self, margin: usize) -> Self {
        Self { width: self.width + margin, ..self }
    }
}

pub(super) fn or_missing(value: Option<impl ToString>) -> String {
    value.map_or_else(|| MISSING.into(), |value| value.to_string())
}

pub(super) fn print(columns: &[Column], out: &mut dyn Write) -> io::Result<()> {
    print_with(columns, (" ", ""), out)
}

fn print_with(
    columns: &[Column],
    (separator, end): (&str, &str),
    out: &mut dyn Write,
) -> io::Result<()> {
    for line in 0..=columns.first().map_or(0, |column| column.cells.len()) {
        let cells = columns.iter().map(|column| {
            let text = line
                .checked_sub(1)
                .and_then(|row| column.cells.get(row))
                .map_or(column.title, String::as_str);
            // A group name can exceed the largest width that `format!` accepts.
            text.to_owned() + &" ".repeat(column.width.saturating_sub(text.chars().count()))
        });
        writeln!(out, "{}{end}", cells.collect::<Vec<_>>().join(separator))?;
    }
    Ok(())
}

/// Prints a table in which a tab follows each cell, as Kafka's newer tools do.
pub(super) fn print_tabbed(
    titles: &[&'static str],
    rows: &[Vec<String>],
    out: &mut dyn Write,
) -> io::Result<()> {
    let columns = titles.iter().enumerate().map(|(index, title)| {
        Column::fitted(title, title.len(), rows.iter().map(|row| &row[index]))
    });
    print_with(&columns.collect::<Vec<_>>(), ("\t", "\t"), out)
}
