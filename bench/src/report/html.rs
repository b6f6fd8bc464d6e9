//! Renders results as a self-contained HTML page that loads no other files.

use std::collections::BTreeMap;

use serde::Serialize;

use super::sweep_figures::FIGURES;
use super::{stage_text, workload_text};
use crate::compare::comparison::Comparison;
use crate::result::RunResult;
use crate::sweep::Sweep;

const STYLE: &str = include_str!("page/page.css");
const SCRIPT: [&str; 3] =
    [include_str!("page/draw.js"), include_str!("page/charts.js"), include_str!("page/page.js")];

#[derive(Serialize)]
pub struct Page<'p> {
    pub title: String,
    pub runs: Vec<NamedRun<'p>>,
    pub comparison: Option<&'p Comparison>,
}

#[derive(Serialize)]
pub struct NamedRun<'p> {
    pub label: String,
    pub result: &'p RunResult,
}

/// What the script reads: the page, and the wording that it shares with the terminal.
#[derive(Serialize)]
struct PageData<'p> {
    #[serde(flatten)]
    page: &'p Page<'p>,
    stage_labels: BTreeMap<&'static str, &'static str>,
    /// By run.
    workloads: Vec<Vec<String>>,
    /// By run, the times of its slowest requests on the time axis of the charts.
    slowest_at_s: Vec<Vec<Option<f64>>>,
}

fn slowest_times(result: &RunResult) -> Vec<Option<f64>> {
    let slowest = result.produce_stages.iter().flat_map(|stages| &stages.slowest);
    slowest.map(|slow| stage_text::series_time(result, slow)).collect()
}

pub fn render_page(page: &Page<'_>) -> Result<String, serde_json::Error> {
    let results = || page.runs.iter().map(|run| run.result);
    let data = PageData {
        page,
        stage_labels: stage_text::STAGE_LABELS.into(),
        workloads: results().map(workload_text::describe).collect(),
        slowest_at_s: results().map(slowest_times).collect(),
    };
    render(&page.title, &data)
}

pub fn render_sweep(sweep: &Sweep) -> Result<String, serde_json::Error> {
    let title = "millrace-bench: scaling with shards";
    render(title, &serde_json::json!({ "title": title, "sweep": sweep, "figures": FIGURES }))
}

/// For the content of an element.
pub fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

fn render(title: &str, data: &impl Serialize) -> Result<String, serde_json::Error> {
    // `</script` would end the script element, and `<!--` would start a comment.
    let data = serde_json::to_string(data)?.replace('<', "\\u003c");
    let title = escape(title);
    Ok(format!(
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n<meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n<meta name=\"color-scheme\" content=\"light dark\">\n<title>{title}</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n<main id=\"page\"><noscript>This page draws its charts with JavaScript; the measurements are in result.json.</noscript></main>\n<script id=\"data\" type=\"application/json\">{data}</script>\n<script>\n\"use strict\";\n{}\n</script>\n</body>\n</html>\n",
        SCRIPT.join("\n")
    ))
}
