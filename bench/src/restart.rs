//! How long a broker with many nearly empty partitions takes to create them, to recover from a crash, to stop and to start.

use std::time::Duration;

use bytes::Bytes;
use millrace_client::admin::OffsetSpec;
use millrace_client::blocking_client::BlockingClient;
use millrace_client::error_code;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_formats::record::builder::{BatchOptions, single_record};
use millrace_protocol::messages::ProduceRequest;
use millrace_protocol::messages::produce::{ProduceRequestPartition, ProduceRequestTopic};
use serde::Serialize;

use crate::cli::target::{RunningTarget, await_idle_disks};
use crate::client::setup::SetupError;
use crate::clock::{Clock, sleep};
use crate::command_error::CommandError;
use crate::report::table::format_rows;
use crate::{sys, wire};

const TOPIC: &str = "millrace-bench-restart";
/// The limit for each step.
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const RECORD_BYTES: usize = 100;

/// The times of one target. A start ends when every partition reports its end offset.
#[derive(Debug, Serialize)]
pub struct RestartRow {
    pub target: String,
    pub partitions: i32,
    pub create_s: f64,
    /// From SIGKILL.
    pub crash_restart_s: f64,
    /// From SIGTERM to the end of the process.
    pub stop_s: f64,
    pub clean_start_s: f64,
}

/// Creates a topic with this many partitions, then kills and restarts the target, and then stops and starts it. Before each of the
/// two, it writes a record to every partition. The target must be a single broker that this program has started. It keeps the topic.
pub fn measure(target: &mut RunningTarget, partitions: i32) -> Result<RestartRow, CommandError> {
    let RunningTarget { label, address, broker, .. } = target;
    let Some(broker) = broker.as_mut().filter(|broker| broker.is_single_node()) else {
        let text = "restarts are measured on a single broker that this program starts";
        return Err(CommandError::usage(text));
    };
    let topic = Topic { address, indexes: (0..partitions).collect() };
    let failed =
        |error: SetupError| CommandError::Run { label: label.clone(), source: error.into() };
    let seconds = |clock: Clock| clock.now_ns() as f64 / 1e9;

    let clock = Clock::start();
    topic.create(partitions).and_then(|()| topic.await_end_offsets(0)).map_err(failed)?;
    let create_s = seconds(clock);

    await_idle_disks();
    topic.append_to_all().map_err(failed)?;
    let clock = Clock::start();
    broker.kill_and_restart()?;
    topic.await_end_offsets(1).map_err(failed)?;
    let crash_restart_s = seconds(clock);

    await_idle_disks();
    topic.append_to_all().map_err(failed)?;
    let clock = Clock::start();
    broker.stop(TIMEOUT)?;
    let stop_s = seconds(clock);

    let clock = Clock::start();
    broker.kill_and_restart()?;
    topic.await_end_offsets(2).map_err(failed)?;
    let clean_start_s = seconds(clock);
    let target = label.clone();
    Ok(RestartRow { target, partitions, create_s, crash_restart_s, stop_s, clean_start_s })
}

/// The rows as a table.
pub fn lines(rows: &[RestartRow]) -> Vec<String> {
    let header = ["target", "partitions", "create", "restart after a crash", "stop", "start"];
    let cells = rows.iter().map(|row| {
        let [create, restart, stop, start] =
            [row.create_s, row.crash_restart_s, row.stop_s, row.clean_start_s]
                .map(|seconds| format!("{seconds:.2} s"));
        [row.target.clone(), row.partitions.to_string(), create, restart, stop, start]
    });
    format_rows(&std::iter::once(header.map(str::to_owned)).chain(cells).collect::<Vec<_>>())
}

/// Writes a record with `acks=all` to each of these partitions, which the broker must lead.
pub fn append_to_each(
    client: &mut BlockingClient,
    topic: &str,
    indexes: &[i32],
) -> Result<(), RequestError> {
    let (now_ms, value) = (Clock::start().unix_ms(0), [0; RECORD_BYTES]);
    let batch = single_record(BatchOptions::default(), now_ms, None, Some(&value));
    append_batch_to_each(client, topic, indexes, &batch.expect("a small record fits into a batch"))
}

/// The same with any batch.
pub fn append_batch_to_each(
    client: &mut BlockingClient,
    topic: &str,
    indexes: &[i32],
    batch: &Bytes,
) -> Result<(), RequestError> {
    let partition = |index: &i32| ProduceRequestPartition {
        index: *index,
        records: Some(batch.clone().into()),
    };
    for indexes in indexes.chunks(1_000) {
        let partition_data = indexes.iter().map(partition).collect();
        let topic =
            ProduceRequestTopic { name: topic.into(), partition_data, ..Default::default() };
        let response = client.request(&ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: TIMEOUT.as_millis() as i32,
            topic_data: vec![topic],
        })?;
        for outcome in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
            check_error_code("writing a record", outcome.error_code, None)?;
        }
    }
    Ok(())
}

struct Topic<'t> {
    address: &'t str,
    indexes: Vec<i32>,
}

impl Topic<'_> {
    fn connect(&self) -> Result<BlockingClient, RequestError> {
        BlockingClient::connect(self.address, &wire::settings(TIMEOUT))
    }

    fn create(&self, partitions: i32) -> Result<(), SetupError> {
        Ok(self.connect()?.create_topic(TOPIC, partitions, 1, &[])?)
    }

    fn append_to_all(&self) -> Result<(), SetupError> {
        Ok(append_to_each(&mut self.connect()?, TOPIC, &self.indexes)?)
    }

    /// Waits until the broker serves all partitions, and fails unless each of them ends at `end`.
    fn await_end_offsets(&self, end: i64) -> Result<(), SetupError> {
        let clock = Clock::start();
        let offsets = loop {
            let ask = |mut client: BlockingClient| {
                client.list_offsets(TOPIC, &self.indexes, OffsetSpec::Latest)
            };
            let error = match self.connect().and_then(ask) {
                Ok(offsets) => break offsets,
                Err(error) => error,
            };
            let is_permanent = matches!(error, RequestError::ErrorResponse { code, .. } if !error_code::is_retriable(code));
            if is_permanent || sys::is_interrupted() || clock.now_ns() > TIMEOUT.as_nanos() as u64 {
                return Err(error.into());
            }
            sleep(POLL_INTERVAL);
        };
        let wrong = self.indexes.iter().filter(|index| offsets.get(index) != Some(&end)).count();
        if wrong > 0 {
            let problem = format!("has {wrong} partitions that do not end at offset {end}");
            return Err(SetupError::Topic { topic: TOPIC.into(), problem });
        }
        Ok(())
    }
}
