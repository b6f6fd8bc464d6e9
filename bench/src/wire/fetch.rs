//! Encodes Fetch requests and decodes their responses, versions 4 to 12, with incremental sessions (KIP-227) from
//! version 7.

use super::key;
use super::reader::{Malformed, Reader};
use super::writer::{Writer, set_frame_length};

/// Version 13 identifies topics by id.
pub const VERSIONS: (i16, i16) = (4, 12);

const FLEXIBLE_VERSION_MIN: i16 = 12;

/// The fields that all Fetch requests of a run have in common.
#[derive(Clone, Debug)]
pub struct FetchCodec {
    pub version: i16,
    /// Maximum time that the broker waits for `min_bytes`.
    pub max_wait_ms: i32,
    pub min_bytes: i32,
    /// For the whole response.
    pub max_bytes: i32,
    pub partition_max_bytes: i32,
    pub is_read_committed: bool,
    pub topic: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchSession {
    /// 0 for no session.
    pub id: i32,
    /// Incremented with each request. 0 creates a new session.
    pub epoch: i32,
}

pub struct FetchedPartition<'a> {
    pub partition: i32,
    pub error: i16,
    /// -1 if the version does not have this field.
    pub log_start_offset: i64,
    /// Record batches. The first one may start before the requested offset.
    pub records: &'a [u8],
}

#[derive(Clone, Copy, Debug)]
pub struct FetchResponseSummary {
    pub error: i16,
    /// 0 for no session.
    pub session_id: i32,
}

impl FetchCodec {
    fn is_flexible(&self) -> bool {
        self.version >= FLEXIBLE_VERSION_MIN
    }

    pub fn supports_sessions(&self) -> bool {
        self.version >= 7
    }

    /// Writes a request for the given `(partition, offset)` pairs.
    pub fn encode_request(
        &self,
        correlation: i32,
        session: FetchSession,
        partitions: &[(i32, i64)],
        out: &mut Vec<u8>,
    ) {
        let start = out.len();
        let mut writer =
            Writer::request(out, key::FETCH, self.version, correlation, self.is_flexible());
        writer.i32(-1); // replica id, -1 for consumers
        writer.i32(self.max_wait_ms);
        writer.i32(self.min_bytes);
        writer.i32(self.max_bytes);
        writer.i8(self.is_read_committed.into());
        if self.supports_sessions() {
            writer.i32(session.id);
            writer.i32(session.epoch);
        }
        writer.array_len(usize::from(!partitions.is_empty()));
        if !partitions.is_empty() {
            writer.string(&self.topic);
            writer.array_len(partitions.len());
            for (partition, offset) in partitions {
                writer.i32(*partition);
                if self.version >= 9 {
                    writer.i32(-1); // leader epoch unknown
                }
                writer.i64(*offset);
                if self.version >= 12 {
                    writer.i32(-1); // last fetched epoch
                }
                if self.version >= 5 {
                    writer.i64(-1); // log start offset, for followers
                }
                writer.i32(self.partition_max_bytes);
                writer.empty_tagged_fields();
            }
            writer.empty_tagged_fields();
        }
        if self.supports_sessions() {
            writer.array_len(0); // forgotten topics
        }
        if self.version >= 11 {
            writer.string(""); // rack
        }
        writer.empty_tagged_fields();
        set_frame_length(out, start, 0);
    }

    /// Calls `on_partition` for each partition in the response.
    pub fn decode_response<'a>(
        &self,
        frame: &'a [u8],
        mut on_partition: impl FnMut(FetchedPartition<'a>),
    ) -> Result<FetchResponseSummary, Malformed> {
        let (_, mut reader) = Reader::response(frame, self.is_flexible(), self.is_flexible())?;
        reader.i32()?; // throttle time
        let mut summary = FetchResponseSummary { error: 0, session_id: 0 };
        if self.supports_sessions() {
            summary.error = reader.i16()?;
            summary.session_id = reader.i32()?;
        }
        for _ in 0..reader.array_len()? {
            reader.skip_string()?;
            for _ in 0..reader.array_len()? {
                let partition = reader.i32()?;
                let error = reader.i16()?;
                reader.i64()?; // high watermark
                reader.i64()?; // last stable offset
                let log_start_offset = if self.version >= 5 { reader.i64()? } else { -1 };
                for _ in 0..reader.array_len()? {
                    reader.take(16)?; // aborted transaction
                    reader.skip_tagged_fields()?;
                }
                if self.version >= 11 {
                    reader.i32()?; // preferred read replica
                }
                let records = reader.records()?;
                reader.skip_tagged_fields()?;
                on_partition(FetchedPartition { partition, error, log_start_offset, records });
            }
            reader.skip_tagged_fields()?;
        }
        Ok(summary)
    }
}
