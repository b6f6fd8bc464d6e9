//! Reads the stage times in a thread of its own: at both ends of the measured window, and regularly in between, because
//! the broker keeps its slowest requests only for a limited time. While it waits, it samples the use of the shards.

use std::ops::Range;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use super::UnavailableReason;
use super::response::{SlowRequestEntry, StagesResponse, get_stages};
use super::shard_use::ShardSampler;
use super::window::StageWindow;
use crate::client::setup::Target;
use crate::clock::Clock;

pub const ADMIN_LISTENER_SETTING: &str = "millrace.admin.listener";
/// The broker keeps its slowest requests for a minute.
const POLL_INTERVAL: Duration = Duration::from_secs(45);
/// Shards measure their load at this interval.
const SAMPLE_INTERVAL_NS: u64 = 250_000_000;

pub struct StagePoller {
    stop: Sender<()>,
    thread: JoinHandle<Result<StageWindow, String>>,
}

struct PollTask {
    address: String,
    cluster: Option<String>,
    clock: Clock,
    window_ns: Range<u64>,
    warmup_ns: u64,
    stopped: Receiver<()>,
    shards: ShardSampler,
    next_sample_ns: u64,
}

impl StagePoller {
    /// Starts reading the stage times of `window_ns`, which is in nanoseconds of `clock`.
    pub fn start(
        target: &Target,
        clock: Clock,
        window_ns: Range<u64>,
        warmup_ns: u64,
    ) -> Result<Self, UnavailableReason> {
        let Some(setting) = target.broker_configs.get(ADMIN_LISTENER_SETTING) else {
            return Err(None);
        };
        let bootstrap = target
            .partitions_by_leader
            .keys()
            .next()
            .map_or(target.bootstrap.as_str(), String::as_str);
        let address = admin_address(setting, bootstrap).map_err(Some)?;
        let (stop, stopped) = channel();
        let cluster = target.cluster_id.clone();
        let (shards, next_sample_ns) =
            (ShardSampler::default(), window_ns.start.saturating_sub(warmup_ns));
        let task = PollTask {
            address,
            cluster,
            clock,
            window_ns,
            warmup_ns,
            stopped,
            shards,
            next_sample_ns,
        };
        let thread = Builder::new().name("stages".to_owned()).spawn(move || task.run());
        let thread = thread
            .map_err(|error| Some(format!("no stage times: cannot start a thread: {error}")))?;
        Ok(Self { stop, thread })
    }

    /// Must be called at the end of the run.
    pub fn finish(self) -> Result<StageWindow, UnavailableReason> {
        drop(self.stop);
        let window =
            self.thread.join().unwrap_or_else(|_| Err("the poller thread panicked".into()));
        window.map_err(|problem| {
            Some(format!("no stage times: {problem} ({ADMIN_LISTENER_SETTING})"))
        })
    }
}

/// The address of the admin port. A wildcard address in the setting is replaced by the host of `bootstrap`.
fn admin_address(setting: &str, bootstrap: &str) -> Result<String, String> {
    let disabled = format!(
        "no stage times: the broker's admin port is disabled (set {ADMIN_LISTENER_SETTING}=127.0.0.1:9644 on the broker to enable it)"
    );
    let Some((host, port)) = setting.trim().rsplit_once(':') else { return Err(disabled) };
    if port == "0" {
        return Err(format!(
            "no stage times: the admin port is chosen at random (set a fixed port in {ADMIN_LISTENER_SETTING})"
        ));
    }
    match host {
        "0.0.0.0" | "[::]" => {
            let host = bootstrap.rsplit_once(':').map_or("localhost", |(host, _)| host);
            Ok(format!("{host}:{port}"))
        }
        _ => Ok(setting.trim().to_owned()),
    }
}

impl PollTask {
    fn run(mut self) -> Result<StageWindow, String> {
        if !self.sleep_until(self.window_ns.start) {
            return Err("the run ended during the warm-up".into());
        }
        let from_ns = self.warmup_ns + self.clock.now_ns().saturating_sub(self.window_ns.start);
        let from = self.get_stages(u64::MAX)?;
        let mut slowest: Vec<SlowRequestEntry> = Vec::new();
        let mut last_ns = from.now_ns;
        loop {
            let poll_ns = self.clock.now_ns().saturating_add(POLL_INTERVAL.as_nanos() as u64);
            let is_stopped = !self.sleep_until(self.window_ns.end.min(poll_ns));
            let is_last = is_stopped || self.clock.now_ns() >= self.window_ns.end;
            let mut to = self.get_stages(last_ns)?;
            last_ns = to.now_ns;
            slowest.append(&mut to.slowest);
            if is_last {
                let window = StageWindow::between((&from, from_ns as f64 / 1e9), &to, slowest)?;
                return Ok(StageWindow { shards: self.shards.samples, ..window });
            }
        }
    }

    fn get_stages(&self, since_ns: u64) -> Result<StagesResponse, String> {
        let response = get_stages(&self.address, since_ns)?;
        // If the broker is on another machine, its loopback address may belong to a different broker here.
        match &self.cluster {
            Some(cluster) if *cluster != response.cluster_id => Err(format!(
                "the admin port at {} belongs to cluster {}, not to {cluster}",
                self.address, response.cluster_id
            )),
            _ => Ok(response),
        }
    }

    /// Returns `false` if the run ended before `at_ns`.
    fn sleep_until(&mut self, at_ns: u64) -> bool {
        loop {
            let now_ns = self.clock.now_ns();
            if now_ns >= at_ns {
                return true;
            }
            if now_ns >= self.next_sample_ns {
                let at_s = (now_ns + self.warmup_ns - self.window_ns.start) as f64 / 1e9;
                let has_answered = self.shards.take(&self.address, at_s);
                self.next_sample_ns =
                    if has_answered { now_ns + SAMPLE_INTERVAL_NS } else { u64::MAX };
            }
            let left = at_ns.min(self.next_sample_ns).saturating_sub(self.clock.now_ns());
            match self.stopped.recv_timeout(Duration::from_nanos(left)) {
                Err(RecvTimeoutError::Timeout) => {}
                Ok(()) | Err(RecvTimeoutError::Disconnected) => return false,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_address_is_derived_from_the_setting() {
        let at = |setting| admin_address(setting, "box:9092");
        assert_eq!(at("127.0.0.1:9644").as_deref(), Ok("127.0.0.1:9644"));
        assert_eq!(at("[::1]:9644").as_deref(), Ok("[::1]:9644"));
        assert_eq!(at("0.0.0.0:1").as_deref(), Ok("box:1"));
        assert!(at("").is_err_and(|text| text.contains("millrace.admin.listener=")));
        assert!(at("127.0.0.1:0").is_err_and(|text| text.contains("fixed port")));
    }
}
