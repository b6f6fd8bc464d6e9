//! Draws the ratios of a table of scenarios with their confidence intervals, as SVG.

use super::html::escape;
use super::scenario_table::{COLUMNS, Column, RatioVerdict, RowResults, caveats};
use crate::compare::stats::Ratio;
use crate::units::format::number;

/// The first columns of the table, without their units.
const PANELS: [&str; 3] = ["throughput", "CPU time", "p99 latency"];
const LABEL_WIDTH: usize = 270;
const PANEL_WIDTH: usize = 250;
const HEADER_HEIGHT: usize = 56;
const ROW_HEIGHT: usize = 42;
/// The logarithmic axis extends this many doublings to each side of 1.
const DOUBLINGS: f64 = 4.0;
const DOUBLING_WIDTH: f64 = 24.0;
const TICKS: [(f64, &str); 5] =
    [(0.0625, "1/16"), (0.25, "1/4"), (1.0, "1"), (4.0, "4"), (16.0, "16")];
const GREY: &str = "#666666";
const BLUE: &str = "#0072b2";
const ORANGE: &str = "#d55e00";

#[derive(Default)]
pub struct RatioChart {
    rows: Vec<String>,
}

impl RatioChart {
    /// `results` is `None` if the row has not been run.
    pub fn add(&mut self, title: &str, reference: &str, results: Option<&RowResults>) {
        let y = HEADER_HEIGHT + self.rows.len() * ROW_HEIGHT + 16;
        let mark =
            results.map_or(" (not run)", |it| if caveats(it).is_empty() { "" } else { " †" });
        let mut row = label(y, "black", &format!("{title}{mark}"));
        row += &label(y + 15, GREY, &format!("against {reference}"));
        for (panel, column) in panels() {
            if let Some((ratio, verdict)) = results.and_then(|it| it.judge(column)) {
                row += &interval(panel, y + 10, ratio, verdict);
            }
        }
        self.rows.push(row);
    }

    pub fn render(&self, target: &str) -> String {
        let bottom = HEADER_HEIGHT + self.rows.len() * ROW_HEIGHT;
        let (width, height) = (LABEL_WIDTH + PANELS.len() * PANEL_WIDTH, bottom + 52);
        let mut svg = format!(
            "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' viewBox='0 0 {width} {height}' \
             font-family='sans-serif' font-size='12'>\n<rect width='{width}' height='{height}' fill='white'/>\n"
        );
        for (panel, column) in panels() {
            let better = if column.more_is_better { "higher" } else { "lower" };
            let title = format!("{} ({better} is better)", PANELS[panel]);
            svg += &centered(position(panel, 1.0), 22, "black", &title);
            for (ratio, tick) in TICKS {
                let x = position(panel, ratio);
                let color = if ratio == 1.0 { "#aaaaaa" } else { "#e8e8e8" };
                svg += &centered(x, HEADER_HEIGHT - 8, GREY, tick);
                svg += &format!("<path d='M{x} {HEADER_HEIGHT}V{bottom}' stroke='{color}'/>\n");
            }
        }
        svg += &self.rows.concat();
        let legend = format!(
            "Ratios of {target} with 95 % confidence intervals, clipped at the ends of the axis."
        );
        svg += &label(bottom + 22, GREY, &legend);
        let legend = "Level: the interval contains 1. †: the table has a caveat about this row.";
        svg + &label(bottom + 40, GREY, legend) + "</svg>\n"
    }
}

fn panels() -> impl Iterator<Item = (usize, &'static Column)> {
    COLUMNS.iter().take(PANELS.len()).enumerate()
}

fn position(panel: usize, ratio: f64) -> f64 {
    let center = LABEL_WIDTH + panel * PANEL_WIDTH + PANEL_WIDTH / 2;
    center as f64 + ratio.log2().clamp(-DOUBLINGS, DOUBLINGS) * DOUBLING_WIDTH
}

fn label(y: usize, color: &str, text: &str) -> String {
    format!("<text x='10' y='{y}' fill='{color}'>{}</text>\n", escape(text))
}

fn centered(x: f64, y: usize, color: &str, text: &str) -> String {
    format!("<text x='{x:.1}' y='{y}' fill='{color}' text-anchor='middle'>{text}</text>\n")
}

fn interval(
    panel: usize,
    y: usize,
    Ratio { ratio, low, high }: Ratio,
    verdict: RatioVerdict,
) -> String {
    let (color, word) = match verdict {
        RatioVerdict::Fixed => (GREY, "fixed"),
        RatioVerdict::Level => (GREY, "level"),
        RatioVerdict::Better => (BLUE, "better"),
        RatioVerdict::Worse => (ORANGE, "worse"),
    };
    let [x, from, to] = [ratio, low, high].map(|value| position(panel, value));
    // The text must stay inside its panel.
    let text_x = position(panel, ratio.clamp(0.1, 10.0));
    format!(
        "<path d='M{from:.1} {y}H{to:.1}' stroke='{color}' stroke-width='2'/>\n<circle cx='{x:.1}' cy='{y}' r='3' fill='{color}'/>\n{}",
        centered(text_x, y - 8, color, &format!("{} {word}", number(ratio)))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_that_contains_one_is_not_drawn_as_a_win() {
        for (low, more_is_better, color) in
            [(0.9, true, GREY), (1.0, true, GREY), (1.1, true, BLUE), (1.1, false, ORANGE)]
        {
            let ratio = Ratio { ratio: 3.0, low, high: 9.0 };
            let svg = interval(0, 20, ratio, RatioVerdict::of(ratio, more_is_better, false));
            assert!(svg.contains(color) && svg.contains("better") == (color == BLUE), "{svg}");
        }
    }

    #[test]
    fn rows_with_caveats_or_without_results_are_marked() {
        let mut chart = RatioChart::default();
        let unsettled = RowResults { departures: vec!["slow".into()], ..RowResults::default() };
        chart.add("a", "", Some(&RowResults::default()));
        chart.add("b", "", Some(&unsettled));
        chart.add("<c", "", None);
        let svg = chart.render("");
        assert!([">a<", ">b †<", ">&lt;c (not run)<"].iter().all(|it| svg.contains(it)), "{svg}");
    }
}
