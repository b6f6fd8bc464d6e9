//! The settings of a producer, with Kafka's names.

use std::time::Duration;

use millrace_formats::record::compression::CompressionType;

use crate::properties::{ClientProperties, SettingError};

const CODECS: [(&str, CompressionType); 5] = [
    ("none", CompressionType::None),
    ("gzip", CompressionType::Gzip),
    ("snappy", CompressionType::Snappy),
    ("lz4", CompressionType::Lz4),
    ("zstd", CompressionType::Zstd),
];

/// More than Kafka's default, because only one batch of each partition is in flight.
const BATCH_BYTES_DEFAULT: usize = 256 * 1024;

/// How a producer sends records.
#[derive(Clone, Debug)]
pub struct ProducerSettings {
    /// `max.request.size`. The caller must not send larger records.
    pub request_bytes_max: usize,
    pub(super) acks: i16,
    pub(super) is_idempotent: bool,
    pub(super) compression: CompressionType,
    pub(super) batch_bytes_max: usize,
    pub(super) retries: u32,
    pub(super) block_max: Duration,
    pub(super) delivery_timeout: Duration,
}

impl ProducerSettings {
    /// Takes the settings of a producer from `properties`.
    pub fn new(properties: &mut ClientProperties) -> Result<Self, SettingError> {
        let choices = [("all", -1), ("-1", -1), ("0", 0), ("1", 1)];
        let acks = properties.take_choice("acks", &choices)?.unwrap_or(-1);
        let retries = properties.take_number("retries")?.unwrap_or(u32::MAX);
        let can_be_idempotent = acks == -1 && retries > 0;
        let is_idempotent =
            properties.take_bool("enable.idempotence")?.unwrap_or(can_be_idempotent);
        if is_idempotent && !can_be_idempotent {
            return Err(SettingError(
                "enable.idempotence=true requires acks=all and retries above 0".into(),
            ));
        }
        // These are upper limits. The producer never waits for more records, and has one request in flight per broker.
        properties.take_millis("linger.ms")?;
        properties.take_number::<u32>("max.in.flight.requests.per.connection")?;
        let memory_bytes = properties.take_number("buffer.memory")?.unwrap_or(32 << 20);
        let request_bytes = properties.take_number::<i32>("max.request.size")?.unwrap_or(1 << 20);
        let request_bytes_max = (request_bytes as usize).min(memory_bytes);
        let batch_bytes = properties.take_number("batch.size")?.unwrap_or(BATCH_BYTES_DEFAULT);
        Ok(Self {
            request_bytes_max,
            acks,
            is_idempotent,
            compression: properties.take_choice("compression.type", &CODECS)?.unwrap_or_default(),
            batch_bytes_max: batch_bytes.min(request_bytes_max),
            retries,
            block_max: properties.take_millis("max.block.ms")?.unwrap_or(Duration::from_secs(60)),
            delivery_timeout: properties
                .take_millis("delivery.timeout.ms")?
                .unwrap_or(Duration::from_secs(120)),
        })
    }
}
