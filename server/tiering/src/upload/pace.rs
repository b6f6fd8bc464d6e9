//! Spreads the disk reads and computations of uploads over time, so that producers do not wait behind bursts of them.

use std::cell::Cell;

use millrace_formats::types::Nanos;

use crate::host::Urgency;
use crate::quota::Quota;
use crate::slots::Slots;
use crate::{Host, Tiering, TieringError};

const BYTES_PER_SECOND_MIN: u64 = 32 << 20;
/// The shortest time over which a backlog is spread.
const SPREAD_MS_MIN: u64 = 2_000;
/// A throttled upload notices a changed quota within this time.
const SLEEP_MS_MAX: u64 = 1_000;
/// A background computation that takes longer has found no idle processor.
const STARVED_MS: u64 = 100;
/// For this long afterwards, computations have normal priority. Otherwise a busy broker would fill its disks.
const URGENT_MS: u64 = 30_000;

#[derive(Default)]
pub(crate) struct Pace {
    /// The bytes that were due at the start of the round.
    pub backlog: Cell<u64>,
    quota: Quota,
    turn: Slots,
    urgent_until: Cell<Nanos>,
}

impl Pace {
    /// Counts `bytes`, and waits until they are within the rate.
    pub async fn admit(&self, tiering: &Tiering, bytes: u64) {
        let host = &tiering.host;
        let limit = || {
            let settings = host.settings();
            let quotas = [settings.upload_bytes_per_second, tiering.config.upload_bytes_per_second];
            quotas
                .into_iter()
                .flatten()
                .fold(rate(self.backlog.get(), settings.task_interval_ms), u64::min)
        };
        let _turn = self.turn.take_one_of(1).await;
        self.quota.record(host.now(), bytes, limit());
        while let delay_ms @ 1.. = self.quota.delay_ms(host.now(), limit()) {
            host.sleep_ms(delay_ms.min(SLEEP_MS_MAX)).await;
        }
    }

    /// Runs `work` on another thread, in idle time while there is any.
    pub async fn compute<T: Send + 'static>(
        &self,
        host: &dyn Host,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, TieringError> {
        let began = host.now();
        let urgency =
            if began < self.urgent_until.get() { Urgency::Client } else { Urgency::Background };
        let result = host.compute(urgency, work).await;
        if host.now().ms_since(began) > STARVED_MS {
            self.urgent_until.set(host.now().plus_ms(URGENT_MS));
        }
        result
    }
}

/// The bytes per second that upload `backlog` in half a round. The rate grows with the backlog, so it keeps up with any producer.
pub(super) fn rate(backlog: u64, interval_ms: u64) -> u64 {
    (backlog.saturating_mul(1_000) / (interval_ms / 2).max(SPREAD_MS_MIN)).max(BYTES_PER_SECOND_MIN)
}
