//! Decides when a shard pauses between rounds of requests (`docs/internals/decisions/0034-pacing.md`).
//!
//! At a moderate rate of small requests, most processor time goes to what each round costs: a wake-up, a commit, a send for each
//! connection and a fetch for each consumer. A short pause lets more requests share that. It would slow down clients that wait for each
//! response, so it is used only for clients that send ahead, and only while they are measured to keep their throughput.

use millrace_formats::types::Nanos;
use millrace_io::Pause;

/// The load is judged at this interval. Milliseconds.
const WINDOW_MS: u64 = 50;
/// After this many windows with pauses, the throughput without them is measured again.
const PACED_WINDOWS: u32 = 40;
/// Each time that pauses turn out to be unsuitable, the number of windows without them doubles, up to this.
const FREE_WINDOWS_MAX: u32 = 256;
/// With fewer Produce requests in the time of a pause, it would save little.
const REQUESTS_PER_PAUSE_MIN: u64 = 5;
/// At least one in this many requests must have been sent before the response to the previous one.
const SENT_AHEAD_DIVISOR: u64 = 16;
/// With more traffic in both directions together, transfers need several wake-ups each and must not wait. Bytes per second.
const BYTES_PER_SECOND_MAX: u64 = 64_000_000;
/// Pauses end if producers keep less than this share of their throughput. A higher value would mistake noise for a loss.
const THROUGHPUT_PERCENT_MIN: u64 = 90;

/// The traffic of a shard's connections since some time.
#[derive(Debug, Default)]
struct Traffic {
    since: Nanos,
    requests: u64,
    sent_ahead: u64,
    produced_bytes: u64,
    response_bytes: u64,
}

impl Traffic {
    fn per_second(&self, count: u64, now: Nanos) -> u64 {
        count.saturating_mul(1_000) / now.ms_since(self.since).max(1)
    }

    fn suits_pauses(&self, now: Nanos, pause_us: u64) -> bool {
        self.per_second(self.requests, now) * pause_us >= REQUESTS_PER_PAUSE_MIN * 1_000_000
            && self.sent_ahead * SENT_AHEAD_DIVISOR >= self.requests
            && self.per_second(self.produced_bytes + self.response_bytes, now)
                <= BYTES_PER_SECOND_MAX
    }
}

/// The pacing of one shard.
#[derive(Debug, Default)]
pub struct Pacer {
    pause_us: u64,
    is_fixed: bool,
    pause_end: Nanos,
    window: Traffic,
    /// The produced bytes since pauses were turned on or off.
    phase: Traffic,
    windows_left: u32,
    /// The length of the last phase without pauses.
    free_windows: u32,
    /// While pauses are on, the produced bytes per second before that.
    free_throughput: Option<u64>,
}

impl Pacer {
    /// A pacer with pauses of `pause_us` microseconds (`millrace.pacing.us`), or none for 0. Unless `is_fixed`, they end with the commit.
    #[must_use]
    pub fn new(pause_us: u64, is_fixed: bool) -> Self {
        Self { pause_us, is_fixed, free_windows: 1, ..Self::default() }
    }

    /// Counts a Produce request, and returns the pause if one begins with it. `is_sent_ahead` is whether an earlier
    /// request of its connection has no response yet.
    pub fn record_produce(
        &mut self,
        now: Nanos,
        bytes: usize,
        is_sent_ahead: bool,
    ) -> Option<Pause> {
        if now.ms_since(self.window.since) >= WINDOW_MS {
            self.end_window(now);
        }
        self.window.requests += 1;
        self.window.sent_ahead += u64::from(is_sent_ahead);
        self.window.produced_bytes += bytes as u64;
        if self.free_throughput.is_none() || (self.is_fixed && now < self.pause_end) {
            return None;
        }
        self.pause_end = Nanos(now.0 + self.pause_us * 1_000);
        Some(Pause { until: self.pause_end, is_fixed: self.is_fixed })
    }

    /// Counts responses of any kind.
    pub fn record_responses(&mut self, bytes: usize) {
        self.window.response_bytes += bytes as u64;
    }

    fn end_window(&mut self, now: Nanos) {
        let window =
            std::mem::replace(&mut self.window, Traffic { since: now, ..Traffic::default() });
        let is_suitable = window.suits_pauses(now, self.pause_us);
        self.phase.produced_bytes += window.produced_bytes;
        let throughput = self.phase.per_second(self.phase.produced_bytes, now);
        self.windows_left = self.windows_left.saturating_sub(1);
        match self.free_throughput {
            Some(free) if !is_suitable || throughput * 100 < free * THROUGHPUT_PERCENT_MIN => {
                self.free_windows = (2 * self.free_windows).min(FREE_WINDOWS_MAX);
                self.begin_phase(now, None, self.free_windows);
            }
            Some(_) if self.windows_left == 0 => {
                self.free_windows = 1;
                self.begin_phase(now, None, 1);
            }
            // Other kinds of load say nothing about the throughput of this one.
            None if !is_suitable => self.begin_phase(now, None, self.windows_left),
            None if self.windows_left == 0 => {
                self.begin_phase(now, Some(throughput), PACED_WINDOWS)
            }
            Some(_) | None => {}
        }
    }

    fn begin_phase(&mut self, now: Nanos, free_throughput: Option<u64>, windows: u32) {
        self.phase = Traffic { since: now, ..Traffic::default() };
        self.free_throughput = free_throughput;
        self.windows_left = windows;
    }
}

#[cfg(test)]
mod tests {
    use millrace_config::{HostEnvironment, load};

    use super::*;

    const PAUSE_US: u64 = 1_000;

    /// Requests of 400 bytes.
    #[derive(Clone, Copy)]
    struct Load {
        gap_us: u64,
        /// The time between requests during a pause.
        paced_gap_us: u64,
        is_sent_ahead: bool,
        response_bytes: usize,
    }

    const STEADY: Load =
        Load { gap_us: 50, paced_gap_us: 50, is_sent_ahead: true, response_bytes: 500 };

    /// Applies a load for a minute, and returns the share of that time with pauses, in percent.
    fn paused_percent(pacer: &mut Pacer, load: Load) -> u64 {
        let mut now = pacer.window.since.plus_ms(WINDOW_MS);
        let (end, mut pause_end, mut paused_ns) = (now.plus_ms(60_000), now, 0);
        while now < end {
            if let Some(Pause { until, .. }) = pacer.record_produce(now, 400, load.is_sent_ahead) {
                assert!(pause_end <= now, "a pause is never extended");
                paused_ns += until.0 - now.0;
                pause_end = until;
            }
            pacer.record_responses(load.response_bytes);
            now.0 += 1_000 * if now < pause_end { load.paced_gap_us } else { load.gap_us };
        }
        paused_ns / 600_000_000
    }

    #[test]
    fn steady_small_requests_are_paced_as_configured() {
        for (settings, percent) in [
            ("node.id=1\nmillrace.pacing.us=800", 95..=100),
            ("node.id=1\nmillrace.pacing.us=0", 0..=0),
        ] {
            let host = HostEnvironment { cores: 1, host_name: None };
            let config = load(settings.as_bytes(), &[], &host).unwrap().config;
            let paused = paused_percent(
                &mut Pacer::new(config.millrace.pacing_us, config.millrace.is_pacing_fixed),
                STEADY,
            );
            assert!(percent.contains(&paused), "{paused} % with {settings:?}");
        }
    }

    #[test]
    fn by_default_each_steady_request_begins_a_pause_that_ends_with_the_commit() {
        let host = HostEnvironment { cores: 1, host_name: None };
        let config = load(b"node.id=1", &[], &host).unwrap().config;
        let mut pacer = Pacer::new(config.millrace.pacing_us, config.millrace.is_pacing_fixed);
        let pauses: Vec<_> =
            (0..10_000).map(|i| pacer.record_produce(Nanos(i * 50_000), 400, true)).collect();
        assert!(pauses[5_000..].iter().all(|pause| pause.is_some_and(|pause| !pause.is_fixed)));
    }

    #[test]
    fn other_loads_are_never_paced() {
        for load in [
            Load { gap_us: 1_000, paced_gap_us: 1_000, ..STEADY },
            Load { is_sent_ahead: false, ..STEADY },
            Load { response_bytes: 10_000, ..STEADY },
        ] {
            let mut pacer = Pacer::new(PAUSE_US, true);
            paused_percent(&mut pacer, load);
            assert_eq!(pacer.pause_end, Nanos::default());
        }
    }

    #[test]
    fn clients_that_lose_throughput_are_rarely_paced() {
        for paced_gap_us in [60, 500] {
            let mut pacer = Pacer::new(PAUSE_US, true);
            assert!(paused_percent(&mut pacer, STEADY) >= 95);
            assert!(paused_percent(&mut pacer, Load { paced_gap_us, ..STEADY }) <= 2);
            assert!(paused_percent(&mut pacer, STEADY) >= 75, "pacing resumes");
        }
    }
}
