//! Prints the batches of segments and of metadata snapshots.

use std::io::{self, Write};
use std::path::Path;

use millrace_engine::log::scan::{ScannedBatch, StopReason};
use millrace_formats::record::compression::CompressionType;
use millrace_formats::types::Offset;

use super::Detail;
use super::records;
use crate::quantity::quantity;
use crate::segment::{SegmentReader, TailContent, full_header};

/// Prints a `.log` file.
pub(super) fn print(
    path: &Path,
    base: Offset,
    topic: &str,
    detail: Detail,
    out: &mut dyn Write,
) -> io::Result<()> {
    let reader = SegmentReader::open(path)?;
    let mut written = Ok(());
    let end = reader.scan(base, &[], |one| {
        if written.is_ok() && detail.batches {
            written = print_batch(&one, topic, detail, out);
        }
    })?;
    written?;
    writeln!(out, "  valid up to position {}, next offset {}", end.position, end.next_offset)?;
    if end.stop_reason == StopReason::CleanEnd {
        return Ok(());
    }
    let why = end.stop_reason.to_string();
    match reader.classify_tail(&end, None)? {
        TailContent::Empty => Ok(()),
        TailContent::ReservedSpace(bytes) => {
            writeln!(out, "  followed by {} of reserved space", quantity(bytes, "byte"))
        }
        TailContent::TornWrite(bytes) => {
            let bytes = quantity(bytes, "byte");
            writeln!(out, "  {why}; followed by {bytes} of an incomplete write")
        }
        TailContent::UnreachableRecords(position, offset) => {
            writeln!(
                out,
                "  {why}; more records follow at position {position}, starting with offset {offset}"
            )
        }
    }
}

/// Prints a snapshot of the metadata log. It consists of record batches too.
pub(super) fn print_snapshot(path: &Path, out: &mut dyn Write) -> io::Result<()> {
    let detail = Detail { batches: true, records: true };
    print(path, 0, millrace_engine::log::file_names::METADATA_TOPIC, detail, out)
}

fn print_batch(
    batch: &ScannedBatch<'_>,
    topic: &str,
    detail: Detail,
    out: &mut dyn Write,
) -> io::Result<()> {
    let header = full_header(batch);
    write!(
        out,
        "  {}..{} at position {}: {}, {}, epoch {}, timestamps up to {}",
        header.base_offset,
        header.next_offset(),
        batch.position,
        quantity(header.size_bytes(), "byte"),
        quantity(header.record_count, "record"),
        header.partition_leader_epoch,
        header.max_timestamp
    )?;
    match header.compression_type() {
        Some(CompressionType::None) => {}
        Some(compression) => write!(out, ", compressed with {compression:?}")?,
        None => write!(out, ", with unknown compression")?,
    }
    if header.is_legacy() {
        write!(out, ", message format v{}", header.magic)?;
    }
    if header.has_producer_id() {
        let (id, epoch, sequence) =
            (header.producer_id, header.producer_epoch, header.base_sequence);
        write!(out, ", producer {id} epoch {epoch} sequence {sequence}")?;
    }
    for (is_set, word) in
        [(header.is_transactional(), "transactional"), (header.is_control(), "control")]
    {
        if is_set {
            write!(out, ", {word}")?;
        }
    }
    writeln!(out)?;
    if detail.records { records::print(batch, topic, out) } else { Ok(()) }
}
