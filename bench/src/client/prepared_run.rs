//! A run whose clients are connected, whichever client generates the load.

use std::ops::Range;
use std::path::Path;

use super::client_kind::ClientKind;
use super::driver::Driver;
use super::java;
#[cfg(feature = "librdkafka")]
use super::librdkafka;
use super::outcome::RunOutcome;
use super::run_error::RunError;
use super::setup::Target;
use crate::clock::Clock;
use crate::measure::second_stats::SecondStats;
use crate::workload::Workload;

pub enum PreparedRun<'w> {
    Builtin(Box<Driver<'w>>),
    Java(Box<java::Driver<'w>>),
    #[cfg(feature = "librdkafka")]
    Librdkafka(Box<librdkafka::Driver<'w>>),
}

impl<'w> PreparedRun<'w> {
    /// Connects the clients. Sends no records yet.
    pub fn new(
        client: ClientKind,
        workload: &'w Workload,
        target: &Target,
        broker_pids: &[u32],
        kafka_cache: Option<&Path>,
    ) -> Result<Self, RunError> {
        match client {
            ClientKind::Java => Ok(Self::Java(Box::new(java::Driver::new(
                workload,
                target,
                broker_pids,
                kafka_cache,
            )?))),
            ClientKind::Builtin => {
                Ok(Self::Builtin(Box::new(Driver::new(workload, target, broker_pids)?)))
            }
            #[cfg(feature = "librdkafka")]
            ClientKind::Librdkafka => {
                let driver = librdkafka::Driver::new(workload, target, broker_pids)?;
                Ok(Self::Librdkafka(Box::new(driver)))
            }
            #[cfg(not(feature = "librdkafka"))]
            ClientKind::Librdkafka => {
                Err(RunError::Incompatible(client.version().err().unwrap_or_default()))
            }
        }
    }

    /// The clock of the run, and the measured window in nanoseconds of that clock.
    pub fn window(&self) -> (Clock, Range<u64>) {
        match self {
            Self::Builtin(driver) => driver.window(),
            Self::Java(driver) => driver.window(),
            #[cfg(feature = "librdkafka")]
            Self::Librdkafka(driver) => driver.window(),
        }
    }

    /// Runs the workload to its end. Calls `on_second` at the end of each second.
    pub fn run(self, on_second: impl FnMut(&SecondStats)) -> RunOutcome {
        match self {
            Self::Builtin(driver) => driver.run(on_second),
            Self::Java(driver) => driver.run(on_second),
            #[cfg(feature = "librdkafka")]
            Self::Librdkafka(driver) => driver.run(on_second),
        }
    }
}
