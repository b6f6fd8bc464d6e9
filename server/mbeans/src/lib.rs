//! Kafka's JMX metrics for Prometheus (`docs/reference/jmx-metrics.md`).
//!
//! The server fills a [`Snapshot`] with the groups of the [`table`]. A [`Renderer`] names their attributes in a [`Dialect`]: Strimzi's, or
//! that of a file of the JMX [`exporter`]. A [`Catalog`] predicts these names without a broker. This crate is internal.

mod bean;
mod catalog;
mod dialect;
pub mod exporter;
mod history;
mod renderer;
mod series;
mod snapshot;
pub mod table;
#[cfg(test)]
mod tests;
pub mod text;
pub mod yaml;

pub use catalog::Catalog;
pub use dialect::Dialect;
pub use renderer::Renderer;
pub use snapshot::{Distribution, Reading, Snapshot};
