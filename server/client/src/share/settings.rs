//! The settings of a share consumer, with Kafka's names.

use millrace_protocol::{ApiKey, ErrorCode};

use crate::blocking_client::{BlockingClient, RESPONSE_BYTES_MAX};
use crate::properties::{ClientProperties, SettingError};
use crate::request_error::RequestError;

/// Kafka's share consumer refuses these settings of other consumers.
const REFUSED: [&str; 10] = [
    "auto.offset.reset",
    "enable.auto.commit",
    "group.instance.id",
    "group.protocol",
    "group.remote.assignor",
    "heartbeat.interval.ms",
    "interceptor.classes",
    "isolation.level",
    "partition.assignment.strategy",
    "session.timeout.ms",
];
/// The first version of ShareFetch with an acquire mode.
const ACQUIRE_MODE_VERSION: i16 = 2;

/// How much a fetch asks for.
#[derive(Clone, Copy, Debug)]
pub struct ShareFetchLimits {
    /// `fetch.max.wait.ms`.
    pub wait_ms: i32,
    /// `fetch.min.bytes`.
    pub bytes_min: i32,
    /// `fetch.max.bytes`.
    pub bytes_max: i32,
    /// `max.poll.records`.
    pub records_max: i32,
    /// `share.acquire.mode=record_limit`. Otherwise the broker rounds `records_max` up to the end of a batch.
    pub is_record_limit: bool,
}

impl ShareFetchLimits {
    /// The version of ShareFetch for a broker. Fails if the broker would ignore one of the limits.
    pub fn version(&self, client: &mut BlockingClient) -> Result<i16, RequestError> {
        let version = client.version(ApiKey::ShareFetch)?;
        if self.is_record_limit && version < ACQUIRE_MODE_VERSION {
            let what = format!("fetching from {} in the mode record_limit", client.address());
            return Err(RequestError::from_code(what, ErrorCode::UnsupportedVersion));
        }
        Ok(version)
    }
}

/// How a share consumer reads records.
#[derive(Clone, Debug)]
pub struct ShareConsumerSettings {
    pub(super) limits: ShareFetchLimits,
    pub(super) creates_topics: bool,
    pub(super) rack: Option<String>,
}

impl From<ShareFetchLimits> for ShareConsumerSettings {
    /// A consumer of an existing topic, without a rack.
    fn from(limits: ShareFetchLimits) -> Self {
        Self { limits, creates_topics: false, rack: None }
    }
}

impl ShareConsumerSettings {
    /// Takes the settings of a share consumer from `properties`.
    pub fn new(properties: &mut ClientProperties) -> Result<Self, SettingError> {
        if let Some(key) = REFUSED.iter().find(|key| properties.discard(key)) {
            return Err(SettingError(format!("{key} cannot be set for a share group: remove it")));
        }
        // Kafka's console consumer replaces it, too, so the file of an application can be used.
        properties.discard("share.acknowledgement.mode");
        let modes = [("batch_optimized", false), ("record_limit", true)];
        let is_record_limit =
            properties.take_choice("share.acquire.mode", &modes)?.unwrap_or(false);
        let mut number =
            |key, default: i32| properties.take_number(key).map(|it| it.unwrap_or(default));
        let limits = ShareFetchLimits {
            wait_ms: number("fetch.max.wait.ms", 500)?,
            bytes_min: number("fetch.min.bytes", 1)?,
            bytes_max: number("fetch.max.bytes", 50 << 20)?.min(RESPONSE_BYTES_MAX as i32 / 2),
            records_max: number("max.poll.records", 500)?,
            is_record_limit,
        };
        if limits.records_max == 0 {
            return Err(SettingError("max.poll.records must be at least 1".into()));
        }
        Ok(Self {
            limits,
            creates_topics: properties.take_bool("allow.auto.create.topics")?.unwrap_or(true),
            rack: properties.take_name("client.rack").filter(|rack| !rack.is_empty()),
        })
    }
}
