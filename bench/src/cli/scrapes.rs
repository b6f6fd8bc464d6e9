//! `millrace-bench scrapes`: how long Prometheus waits for the metrics of a broker with many partitions.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;

use super::side_by_side::SideBySideArgs;
use super::target::TargetSpec;
use crate::clock::{Clock, sleep};
use crate::command_error::CommandError;
use crate::measure::broker_process::listening_pids;
use crate::measure::process::cpu_us_of_all;
use crate::report::figures::{self, Figures, Unit};
use crate::stages::http;
use crate::stages::poller::ADMIN_LISTENER_SETTING;
use crate::streams_groups::Topic;
use crate::sys;
use crate::wire::TOPIC_PREFIX;

const TIMEOUT: Duration = Duration::from_secs(300);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Flags of `scrapes`.
#[derive(Debug, Args)]
#[command(args_override_self = true)]
pub struct ScrapesArgs {
    /// The broker to measure: HOST:PORT, millrace or millrace:PROGRAM.
    #[arg(value_name = "TARGET", default_value = "millrace")]
    target: TargetSpec,
    /// Number of topics.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..))]
    topics: u16,
    /// Number of partitions of each topic.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    partitions: u16,
    /// Number of scrapes after the first one.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    runs: u16,
    /// Also scrape this port of a JMX exporter, which must need neither TLS nor a login.
    #[arg(long, value_name = "HOST:PORT")]
    exporter: Option<String>,
    #[command(flatten)]
    common: SideBySideArgs,
}

impl ScrapesArgs {
    pub fn execute(&self) -> Result<ExitCode, CommandError> {
        let target = self.common.start.open(&self.target, "0")?;
        let (mut notes, mut results) = (Vec::new(), Vec::new());
        let _memory_warmer = self.common.warm_memory(&mut notes)?;
        self.common.pin_client()?;
        let prefix = format!("{TOPIC_PREFIX}{}", Clock::start().start_unix_ns());
        let create =
            |index| Topic::create(&target.address, format!("{prefix}-{index}"), self.partitions);
        let topics = (0..self.topics).map(create).collect::<Result<Vec<_>, _>>()?;
        let admin =
            topics[0].target.broker_configs.get(ADMIN_LISTENER_SETTING).filter(|it| !it.is_empty());
        if admin.is_none() && self.exporter.is_none() {
            return Err(CommandError::Usage(
                "the broker has no admin port: pass --exporter".to_owned(),
            ));
        }
        let pids = listening_pids(&topics[0].target.nodes, &topics[0].target.bootstrap);
        let ports = [("admin port", admin), ("exporter", self.exporter.as_ref())];
        let measured = ports.into_iter().try_for_each(|(name, address)| {
            results.extend(address.map(|it| self.measure(name, it, &pids)).transpose()?);
            Ok(())
        });
        self.common.finish(measured, &figures::lines(&results), &notes, &results)
    }

    fn measure(&self, name: &str, address: &str, pids: &[u32]) -> Result<Figures, CommandError> {
        let mut figures = Figures { target: name.to_owned(), figures: Vec::new() };
        let (mut run, started) = (0, Clock::start());
        while run <= self.runs && !sys::is_interrupted() {
            let (cpu_us, clock) = (cpu_us_of_all(pids), Clock::start());
            let is_starting = run == 0 && Duration::from_nanos(started.now_ns()) < TIMEOUT;
            let page = match http::request(address, "/metrics", None, TIMEOUT) {
                // The broker still creates partitions, or waits for `startDelaySeconds`.
                Err(error) if is_starting && error.contains(": 503 ") => {
                    sleep(RETRY_PAUSE);
                    continue;
                }
                page => page.map_err(CommandError::Other)?,
            };
            let figure = if run == 0 { "first scrape" } else { "later scrape" };
            figures.add(figure, Unit::Seconds, clock.now_ns() as f64 / 1e9);
            if let Some((before, after)) = cpu_us.zip(cpu_us_of_all(pids)) {
                figures.add(
                    &format!("{figure}, CPU time"),
                    Unit::Seconds,
                    after.saturating_sub(before) as f64 / 1e6,
                );
            }
            if run == self.runs {
                let series = String::from_utf8_lossy(&page)
                    .lines()
                    .filter(|it| !it.starts_with('#'))
                    .count();
                figures.add("series", Unit::Count, series as f64);
                figures.add("size", Unit::Bytes, page.len() as f64);
            }
            run += 1;
        }
        Ok(figures)
    }
}
