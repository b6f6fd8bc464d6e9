//! A broker with one partition whose older records are only in a store, behind a delay.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_protocol::messages::fetch::{FetchRequest, FetchRequestPartition, FetchRequestTopic};
use millrace_protocol::messages::list_offsets::{
    ListOffsetsRequest, ListOffsetsRequestPartition, ListOffsetsRequestTopic,
};

use super::plan::Plan;
use super::s3_server::S3Server;
use crate::batch::batch_iter::BatchIter;
use crate::cli::load::LoadArgs;
use crate::cli::target::{RunningTarget, await_idle_disks};
use crate::client::setup::{self, Target};
use crate::clock::Clock;
use crate::command_error::CommandError;
use crate::measure::broker_process::listening_pid;
use crate::session::SessionError;
use crate::stages::http;
use crate::stages::poller::ADMIN_LISTENER_SETTING;
use crate::target::broker::BrokerProcess;
use crate::target::delay;
use crate::target::start_error::{StartError, io_error};
use crate::terminal;
use crate::units::parse::Rate;
use crate::wait::wait_for;

pub const TOPIC: &str = "millrace-bench-remote";
const LATEST: i64 = -1;
const EARLIEST_LOCAL: i64 = -4;

pub struct RemoteTopic {
    pub running: RunningTarget,
    pub target: Target,
    pub store: S3Server,
    /// The address of the store behind the delay.
    pub endpoint: String,
    /// All records before this offset are only remote.
    pub local_start: i64,
}

impl RemoteTopic {
    pub fn create(plan: &Plan) -> Result<Self, CommandError> {
        terminal::print_line("writing and uploading the remote records");
        let store = plan.start_store()?;
        let endpoint = delay::start(store.address.clone(), plan.delay, delay::begins_http_request)
            .map_err(io_error("cannot start the proxy"))?;
        let running = plan.start_broker(Some(&endpoint))?;
        let segment_bytes = plan.backlog / 4;
        let load = LoadArgs {
            topic: Some(TOPIC.into()),
            partitions: Some(1),
            topic_config: vec![
                ("remote.storage.enable".into(), "true".into()),
                ("segment.bytes".into(), segment_bytes.to_string()),
                ("local.retention.bytes".into(), "1".into()),
                ("file.delete.delay.ms".into(), "0".into()),
            ],
            prefill: Some(plan.backlog),
            rate: Rate::Records(100.0),
            warmup: Duration::ZERO,
            duration: Duration::from_millis(100),
            ..plan.bulk_load()?
        };
        let target = setup::prepare(&running.address, &load.topic_spec(), load.timeout)
            .map_err(SessionError::from)?;
        plan.run(&running, &load, |_| ())?;
        let segment_records = (segment_bytes as f64 / load.record_size.mean()) as i64;
        let end = wait_for("the end of the log", || offset(&target, LATEST))?;
        let is_last = |start: &i64| end - start <= segment_records;
        let local_start = wait_for("the uploads", || {
            offset(&target, EARLIEST_LOCAL).map(|start| start.filter(is_last))
        })?;
        Ok(Self { running, target, store, endpoint, local_start })
    }

    fn broker(&mut self) -> &mut BrokerProcess {
        self.running.broker.as_mut().expect("this program has started it")
    }

    pub fn broker_pid(&self) -> Option<u32> {
        listening_pid(&self.running.address)
    }

    /// The files in which the broker has saved its list of remote segments.
    pub fn snapshots(&mut self) -> Vec<PathBuf> {
        let is_snapshot = |file: &fs::DirEntry| {
            file.file_name().to_string_lossy().starts_with("millrace-remote-segments-")
                && file.path().extension().is_none()
        };
        self.broker().log_dir_entries().filter(is_snapshot).map(|file| file.path()).collect()
    }

    /// Returns when the partition is served again, with a clock that has started with the process.
    pub fn restart(&mut self, keep_snapshots: bool) -> Result<Clock, StartError> {
        self.broker().stop(Duration::from_secs(60))?;
        if !keep_snapshots {
            let removed = self.snapshots().iter().try_for_each(fs::remove_file);
            removed.map_err(io_error("cannot remove a snapshot"))?;
        }
        await_idle_disks();
        let clock = Clock::start();
        self.broker().kill_and_restart()?;
        wait_for("the broker", || offset(&self.target, LATEST)).map(|_| clock)
    }

    /// The value of a metric without labels.
    pub fn metric(&self, name: &str) -> Result<Option<f64>, String> {
        let admin = self.target.broker_configs.get(ADMIN_LISTENER_SETTING);
        let page = http::get(admin.ok_or("the broker has no admin port")?, "/metrics")?;
        let value = |line: &str| line.strip_prefix(name)?.trim().parse::<f64>().ok();
        Ok(String::from_utf8_lossy(&page).lines().find_map(value))
    }

    /// Waits until the broker knows at least this many remote segments.
    pub fn await_segments(&self, count: i64) -> Result<f64, StartError> {
        wait_for("the list of remote segments", || {
            let known = self.metric("millrace_tiering_known_segments");
            known.map(|known| known.filter(|known| *known >= count as f64))
        })
    }

    /// Fetches from the middle of the second segment, which needs its index, until a record arrives.
    pub fn await_record(&self) -> Result<(), StartError> {
        let (mut client, offset) = (self.target.connect()?, self.local_start * 3 / 8);
        wait_for("a remote record", || fetch(&mut client, offset)).map(drop)
    }
}

fn offset(target: &Target, timestamp: i64) -> Result<Option<i64>, RequestError> {
    let partitions = vec![ListOffsetsRequestPartition { timestamp, ..Default::default() }];
    let topics = vec![ListOffsetsRequestTopic { name: TOPIC.into(), partitions }];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let response = target.connect()?.send_and_receive(8, &request)?;
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    Ok(partitions.find(|found| found.error_code == 0).map(|found| found.offset))
}

/// Fetches with the defaults of Kafka's consumer. Returns the next offset and the size of the batches, if there are any.
pub fn fetch(
    client: &mut BlockingClient,
    fetch_offset: i64,
) -> Result<Option<(i64, u64)>, RequestError> {
    let partitions = vec![FetchRequestPartition {
        fetch_offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    }];
    let topics = vec![FetchRequestTopic { topic: TOPIC.into(), partitions, ..Default::default() }];
    let request = FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: 50 << 20,
        topics,
        ..Default::default()
    };
    let topics = client.send_and_receive(11, &request)?.responses;
    let Some(fetched) = topics.into_iter().flat_map(|topic| topic.partitions).next() else {
        return Ok(None);
    };
    check_error_code("fetching remote records", fetched.error_code, None)?;
    let bytes = fetched.records.map(|records| records.into_bytes()).unwrap_or_default();
    let batches =
        BatchIter::new(&bytes).map(|batch| (batch.next_offset(), batch.bytes().len() as u64));
    Ok(batches.reduce(|(_, sum), (next, size)| (next, sum + size)))
}
