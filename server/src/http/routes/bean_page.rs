//! A page with Kafka's MBeans.

use std::sync::Arc;

use millrace_mbeans::{Dialect, Renderer};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::http::AdminState;
use crate::http::mbeans::snapshot;
use crate::http::process::BusyTimes;
use crate::http::prometheus::Exposition;
use crate::http::queue::{ReportContent, ShardReport, ShardUnresponsive};

/// Rates need the reports in the order in which they were taken, so a scrape holds the page from before it asks the shards.
pub(super) type SharedPage = Arc<Mutex<BeanPage>>;

pub(super) struct BeanPage {
    pub renderer: Renderer,
    started: Instant,
    busy: BusyTimes,
}

impl BeanPage {
    pub fn new(dialect: Dialect) -> Self {
        Self {
            renderer: Renderer::new(dialect),
            started: Instant::now(),
            busy: BusyTimes::default(),
        }
    }

    /// Completes `out` with the families that it lacks.
    pub fn render(
        &mut self,
        node: &AdminState,
        reports: &[ShardReport],
        out: Exposition,
    ) -> String {
        let (uptime, taken) = (self.started.elapsed(), out.names().to_vec());
        let mut page = out.finish();
        self.renderer.render(
            snapshot(node, reports, uptime, &mut self.busy),
            uptime.as_secs_f64(),
            &taken,
            &mut page,
        );
        page
    }

    /// The same with new reports, if a broker is running.
    pub async fn scrape(
        &mut self,
        node: &AdminState,
        out: Exposition,
    ) -> Result<String, ShardUnresponsive> {
        let reports = match node.running.get() {
            Some(running) => {
                node.queue
                    .collect_reports(running, ReportContent::Inventory { groups_max: 0 })
                    .await?
            }
            None => Vec::new(),
        };
        Ok(self.render(node, &reports, out))
    }
}
