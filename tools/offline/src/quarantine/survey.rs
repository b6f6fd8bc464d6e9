//! Reads a whole log before records are adopted from it or into it.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::ops::Range;

use millrace_engine::log::file_names::FileKind;
use millrace_formats::types::{Offset, ProducerId};

use crate::directory::{PartitionFiles, with_path};
use crate::segment::{SegmentReader, TailContent, full_header};

/// What a log contains.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The offsets of its batches, if it has any.
    pub(super) offsets: Option<Range<Offset>>,
    /// Whether it lacks offsets between them.
    pub(super) has_gaps: bool,
    /// The producers whose last transaction has no marker.
    pub(super) open_transactions: BTreeSet<ProducerId>,
    /// Identifies the batches that begin in the compared range, whatever their leader epochs.
    pub(super) digest: u64,
}

/// Verifies all batches of a log. Fails if it is corrupt before its end.
pub(super) fn survey(files: &PartitionFiles, compared: &Range<Offset>) -> io::Result<Survey> {
    let (mut survey, mut digest) = (Survey::default(), DefaultHasher::new());
    for &base in files.segments.keys() {
        let path = files.file_path(base, FileKind::Log);
        let reader = SegmentReader::open(&path).map_err(|error| with_path(&path, &error))?;
        let end = reader.scan(base, &[], |batch| {
            let header = full_header(&batch);
            let first = header.base_offset;
            let offsets = survey.offsets.get_or_insert(first..first);
            survey.has_gaps |= first != offsets.end;
            offsets.end = header.next_offset();
            if header.is_control() {
                survey.open_transactions.remove(&header.producer_id);
            } else if header.is_transactional() {
                survey.open_transactions.insert(header.producer_id);
            }
            if compared.contains(&first) {
                (first, offsets.end, header.crc).hash(&mut digest);
            }
        })?;
        let is_last = files.segments.keys().next_back() == Some(&base);
        match reader.classify_tail(&end, None)? {
            TailContent::Empty | TailContent::ReservedSpace(_) => {}
            TailContent::TornWrite(_) if is_last => {}
            TailContent::TornWrite(_) | TailContent::UnreachableRecords(..) => {
                let text = format!(
                    "the records from offset {} on are corrupt ({}): use the copy of another broker",
                    end.next_offset, end.stop_reason
                );
                return Err(with_path(&path, &io::Error::other(text)));
            }
        }
    }
    Ok(Survey { digest: digest.finish(), ..survey })
}
