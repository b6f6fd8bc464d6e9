//! The names of release 0.1. Each module here is exported by the module of the same name, or by `record` itself.

use super::batch::BatchHeader;
use super::compression::CompressionType;
use super::records::RecordError;
use super::stream::{PartialRecord, RecordStream, StreamError};
use super::validate::{InvalidBatchReason, ProduceRules};

pub(super) mod batch {
    pub use crate::record::batch::{
        decrement_sequence as sequence_sub, increment_sequence as sequence_add,
    };
}

pub(super) mod builder {
    pub use crate::record::builder::{BatchTooLarge as BatchFull, RecordHeader as HeaderPart};
}

pub(super) mod control {
    pub use crate::record::control::{
        EndTransactionMarker as EndTransaction, VoterEndpoint as Endpoint,
    };
}

pub(super) mod layout {
    pub use crate::record::layout::COMPRESSION_CODEC_MASK as CODEC_MASK;
}

pub(super) mod records {
    pub use crate::record::records::decompress_records as plain_records;
}

pub(super) mod stream {
    pub use crate::record::stream::PartialRecord as RecordOutline;
}

pub(super) mod validate {
    pub use crate::record::validate::{
        BatchValidationError as BatchError, Corruption as Damage, InvalidBatchReason as Fault,
        RejectReason as Refusal, RejectedRecord as RefusedRecord, ValidatedBatch as Validated,
    };
}

/// Now [`compression`](super::compression).
pub mod codec {
    pub use crate::record::compression::{
        CompressError, CompressionType as Codec, DecompressError as CodecError, Decompressor,
        compress, decompress,
    };
}

/// Now [`batches`](super::batches).
pub mod walk {
    use bytes::Bytes;

    use crate::record::batch::HeaderError;
    use crate::record::batches::{BatchError, BatchErrorKind, RecordBatches};
    use crate::record::compression::DecompressError;
    use crate::record::records::RecordError;
    use crate::types::Offset;

    /// A batch cannot be read.
    #[derive(Debug, thiserror::Error)]
    #[error("cannot read the batch at offset {offset}: {reason}")]
    pub struct WalkError {
        /// The base offset of the batch, if it is known.
        pub offset: Offset,
        /// The cause.
        pub reason: WalkReason,
    }

    /// The reason why a batch cannot be read.
    #[derive(Debug, thiserror::Error)]
    pub enum WalkReason {
        /// The header is invalid.
        #[error(transparent)]
        Header(#[from] HeaderError),
        /// The bytes end within the batch.
        #[error("the batch is truncated")]
        Cut,
        /// The records cannot be decompressed.
        #[error(transparent)]
        Codec(#[from] DecompressError),
        /// A record is invalid.
        #[error(transparent)]
        Record(#[from] RecordError),
    }

    fn walk_error(BatchError { offset, reason }: BatchError) -> WalkError {
        let reason = match reason {
            BatchErrorKind::Header(error) => error.into(),
            BatchErrorKind::Truncated => WalkReason::Cut,
            BatchErrorKind::Decompress(error) => error.into(),
        };
        WalkError { offset, reason }
    }

    /// Calls `each` with the key and the value of every record that is not a control record.
    ///
    /// # Errors
    /// At the first batch that cannot be read.
    #[deprecated = "use `batches::RecordBatches`"]
    pub fn each_record(
        batches: &Bytes,
        mut each: impl FnMut(Option<&Bytes>, Option<&Bytes>),
    ) -> Result<(), WalkError> {
        for batch in RecordBatches::new(batches) {
            let batch = batch.map_err(walk_error)?;
            if batch.header.is_control() {
                continue;
            }
            let offset = batch.header.base_offset;
            for record in batch.records() {
                let record = record.map_err(|error| WalkError { offset, reason: error.into() })?;
                let [key, value] =
                    [record.key, record.value].map(|part| part.map(Bytes::copy_from_slice));
                each(key.as_ref(), value.as_ref());
            }
        }
        Ok(())
    }
}

#[doc(hidden)]
impl BatchHeader {
    #[deprecated = "use `compression_type`"]
    #[must_use]
    pub const fn codec(&self) -> Option<CompressionType> {
        self.compression_type()
    }
}

#[doc(hidden)]
impl ProduceRules {
    #[deprecated = "use `must_decompress`"]
    #[must_use]
    pub const fn looks_inside(&self) -> bool {
        self.must_decompress()
    }
}

#[doc(hidden)]
impl RecordStream<'_> {
    #[deprecated = "use `next_record`"]
    pub fn next_outline(&mut self) -> Result<Option<PartialRecord>, StreamError> {
        self.next_record()
    }
}

#[doc(hidden)]
#[expect(non_upper_case_globals, reason = "these were variants")]
impl RecordError {
    #[deprecated = "use `InvalidVarint`"]
    pub const Number: Self = Self::InvalidVarint;
    #[deprecated = "use `TrailingBytes`"]
    pub const Trailing: Self = Self::TrailingBytes;
    #[deprecated = "use `TrailingBatchBytes`"]
    pub const BatchTrailing: Self = Self::TrailingBatchBytes;
    #[deprecated = "use `MissingRecords`"]
    pub const BatchShort: Self = Self::MissingRecords;
}

#[doc(hidden)]
#[expect(non_upper_case_globals, reason = "these were variants")]
impl InvalidBatchReason {
    #[deprecated = "use `Incomplete`"]
    pub const Missing: Self = Self::Incomplete;
    #[deprecated = "use `MultipleBatches`"]
    pub const MoreThanOne: Self = Self::MultipleBatches;
}

#[cfg(test)]
#[expect(deprecated, reason = "the test is about a deprecated function")]
mod tests {
    use bytes::Bytes;

    use super::walk::{WalkReason, each_record};
    use crate::record::builder::{BatchBuilder, BatchOptions};

    #[test]
    fn each_record_skips_control_batches_and_reports_a_truncated_one() {
        let batch = |base_offset, control| {
            let options = BatchOptions { base_offset, control, ..BatchOptions::default() };
            let mut builder = BatchBuilder::new(options);
            builder.push(0, None, Some(b"value"), &[]).unwrap();
            builder.finish()
        };
        let log = Bytes::from([batch(0, false), batch(1, true), batch(2, false)].concat());
        let mut seen = Vec::new();
        let result = each_record(&log.slice(..log.len() - 1), |key, value| {
            seen.push((key.cloned(), value.cloned()));
        });
        assert_eq!(seen, [(None, Some(Bytes::from_static(b"value")))]);
        let error = result.unwrap_err();
        assert!(error.offset == 2 && matches!(error.reason, WalkReason::Cut), "{error}");
    }
}
