//! The figures of two sides, with their ratios.

use serde::Serialize;

use crate::compare::stats::median;
use crate::report::table::format_rows;

/// The named values of one run.
pub type Figures = Vec<(&'static str, f64)>;

#[derive(Serialize)]
pub struct Table {
    title: String,
    /// The baseline comes first.
    sides: [&'static str; 2],
    rows: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    name: &'static str,
    runs: [Vec<f64>; 2],
}

impl Table {
    /// Each side has a name and its runs. All runs have the same figures.
    pub fn new(title: &str, sides: [(&'static str, &[Figures]); 2]) -> Self {
        let names = sides[0].1.first().into_iter().flatten().enumerate();
        let rows = names.map(|(index, &(name, _))| Row {
            name,
            runs: sides.map(|(_, runs)| runs.iter().map(|run| run[index].1).collect()),
        });
        Self { title: title.into(), sides: sides.map(|side| side.0), rows: rows.collect() }
    }

    pub fn lines(&self) -> Vec<String> {
        let number =
            |value: f64| if value.is_finite() { format!("{value:.2}") } else { "-".into() };
        let header = [self.title.as_str(), self.sides[0], self.sides[1], "ratio", "by run"];
        let mut cells = vec![header.map(str::to_owned)];
        for Row { name, runs } in &self.rows {
            let [base, other] = runs.each_ref().map(|runs| median(runs).unwrap_or(f64::NAN));
            let ratios: Vec<_> = runs[0].iter().zip(&runs[1]).map(|(a, b)| number(b / a)).collect();
            let [base, other, ratio] = [base, other, other / base].map(number);
            cells.push([(*name).to_owned(), base, other, ratio, ratios.join(" ")]);
        }
        [vec![String::new()], format_rows(&cells)].concat()
    }
}
