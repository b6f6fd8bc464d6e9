//! `--greedy-client`: another process of this program that produces as fast as its quota allows.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use millrace_client::admin::OffsetSpec;
use millrace_client::blocking_client::BlockingClient;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntry, AlterClientQuotasRequestOp,
};
use millrace_protocol::messages::describe_client_quotas::ClientQuotaEntity;

use crate::client::setup::{self, REQUEST_TIMEOUT, SetupError, Target, TopicSpec};
use crate::clock::sleep;
use crate::wire::{self, TOPIC_PREFIX};

const CLIENT_ID: &str = "greedy";
const PARTITIONS: i32 = 6;
const LOAD: [&str; 6] = [
    "--rate=max",
    "--producers=4",
    "--in-flight=4",
    "--batch-size=128KiB",
    "--consumers=0",
    "--warmup=0s",
];
/// The process ends by itself this long after the run, in case this one is killed.
const DURATION_MARGIN: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, thiserror::Error)]
pub enum GreedyClientError {
    #[error("cannot prepare the greedy client: {0}")]
    Request(#[from] RequestError),
    #[error("cannot prepare the greedy client: {0}")]
    Setup(#[from] SetupError),
    #[error("cannot start the greedy client: {0}")]
    Start(#[from] io::Error),
    #[error("the greedy client ended early")]
    Ended,
}

/// Dropping it ends the process and deletes its topic.
pub struct GreedyClient {
    child: Child,
    target: Target,
    topic: String,
}

impl GreedyClient {
    /// Sets the quota, in bytes per second, and waits until the client has produced. It runs on the cores of the calling thread.
    pub fn start(target: &Target, quota: f64, run: Duration) -> Result<Self, GreedyClientError> {
        set_quota(target, quota)?;
        let spec = TopicSpec {
            name: format!("{TOPIC_PREFIX}{CLIENT_ID}"),
            partitions: Some(PARTITIONS),
            default_partitions: PARTITIONS,
            create_if_missing: true,
            replication_factor: 1,
            configs: Vec::new(),
        };
        let target = setup::prepare(&target.bootstrap, &spec, REQUEST_TIMEOUT)?;
        let child = Command::new(std::env::current_exe()?)
            .args(["run", "--bootstrap", &target.bootstrap, "--topic", &spec.name])
            .args(["--client-id", CLIENT_ID])
            .arg(format!("--duration={}s", (run + DURATION_MARGIN).as_secs()))
            .args(LOAD)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .process_group(0)
            .spawn()?;
        let mut greedy = Self { child, target, topic: spec.name };
        while !greedy.has_produced()? {
            greedy.check_running()?;
            sleep(POLL_INTERVAL);
        }
        Ok(greedy)
    }

    /// Fails if the client has not run until now.
    pub fn finish(mut self) -> Result<(), GreedyClientError> {
        self.check_running()
    }

    fn check_running(&mut self) -> Result<(), GreedyClientError> {
        self.child.try_wait()?.map_or(Ok(()), |_| Err(GreedyClientError::Ended))
    }

    fn has_produced(&self) -> Result<bool, RequestError> {
        let Some((leader, partitions)) = self.target.partitions_by_leader.first_key_value() else {
            return Ok(false);
        };
        let mut client = BlockingClient::connect(leader, &wire::settings(REQUEST_TIMEOUT))?;
        let ends = client.list_offsets(&self.topic, partitions, OffsetSpec::Latest)?;
        Ok(ends.values().any(|end| *end > 0))
    }
}

impl Drop for GreedyClient {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
        self.target.connect().and_then(|mut client| client.delete_topic(&self.topic)).ok();
    }
}

fn set_quota(target: &Target, bytes_per_s: f64) -> Result<(), RequestError> {
    let entity =
        ClientQuotaEntity { entity_type: "client-id".into(), entity_name: Some(CLIENT_ID.into()) };
    let (key, value) = ("producer_byte_rate".into(), bytes_per_s.round());
    let ops = vec![AlterClientQuotasRequestOp { key, value, remove: false }];
    let entries = vec![AlterClientQuotasRequestEntry { entity: vec![entity], ops }];
    let request = AlterClientQuotasRequest { entries, validate_only: false };
    target.connect()?.request(&request)?.entries.iter().try_for_each(|entry| {
        check_error_code("setting its quota", entry.error_code, entry.error_message.as_ref())
    })
}
