//! Rendering of results as text, HTML and CSV.

pub mod clusters;
pub mod csv;
pub mod disk_limits;
pub mod figures;
pub mod html;
pub mod live;
pub mod ratio_chart;
pub mod save;
pub mod scenario_table;
mod stage_text;
pub mod sweep_figures;
pub mod table;
pub mod text;
pub mod workload_row;
mod workload_text;
