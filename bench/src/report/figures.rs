//! A table that compares named measurements of several targets.

use serde::Serialize;

use super::table;
use crate::compare::stats::median;
use crate::units::format;

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Unit {
    Seconds,
    Bytes,
    Cores,
    Count,
}

/// One measurement of one target.
#[derive(Debug, Serialize)]
pub struct Figure {
    pub name: String,
    pub unit: Unit,
    /// One for each run.
    pub values: Vec<f64>,
}

/// The measurements of one target.
#[derive(Debug, Serialize)]
pub struct Figures {
    pub target: String,
    pub figures: Vec<Figure>,
}

impl Figures {
    /// Adds the result of a run.
    pub fn add(&mut self, name: &str, unit: Unit, value: f64) {
        match self.figures.iter_mut().find(|figure| figure.name == name) {
            Some(figure) => figure.values.push(value),
            None => self.figures.push(Figure { name: name.into(), unit, values: vec![value] }),
        }
    }

    fn median(&self, name: &str) -> Option<f64> {
        median(&self.figures.iter().find(|figure| figure.name == name)?.values)
    }
}

impl Unit {
    pub fn format(self, value: f64) -> String {
        match self {
            Self::Seconds => format::micros(value * 1e6),
            Self::Bytes => format!("{:.1} MiB", value / f64::from(1 << 20)),
            Self::Cores => format!("{:.2} % of a core", value * 100.0),
            Self::Count => format!("{value:.0}"),
        }
    }
}

/// The medians of all targets, and those of the first one as multiples of the others.
pub fn lines(targets: &[Figures]) -> Vec<String> {
    let Some(first) = targets.first() else { return Vec::new() };
    let mut cells = vec![["measurement", "cluster", "result", "ratio"].map(str::to_owned)];
    for Figure { name, unit, values } in &first.figures {
        for (index, target) in targets.iter().enumerate() {
            let Some(value) = target.median(name) else { continue };
            let ours = median(values).filter(|_| index > 0 && value > 0.0);
            let ratio = ours.map(|ours| format!("{:.2}", ours / value)).unwrap_or_default();
            cells.push([name.clone(), target.target.clone(), unit.format(value), ratio]);
        }
    }
    table::format_rows(&cells)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_are_compared_with_the_first_target() {
        let targets = [("a", [1.0, 9.0, 2.0]), ("b", [8.0; 3])].map(|(target, runs)| {
            let mut figures = Figures { target: target.into(), figures: Vec::new() };
            runs.into_iter().for_each(|value| figures.add("kill", Unit::Seconds, value));
            figures.add("elections", Unit::Count, 0.0);
            figures
        });
        let lines: Vec<_> = lines(&targets).iter().map(|line| line.replace(' ', "")).collect();
        let expected =
            ["|kill|a|2.00s||", "|kill|b|8.00s|0.25|", "|elections|a|0||", "|elections|b|0||"];
        assert_eq!(lines[2..], expected);
    }
}
