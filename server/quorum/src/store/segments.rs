//! Writes the segments of the metadata log. The last one has space reserved after its end, so the quorum keeps working on a full disk.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use millrace_base::Limit;
use millrace_base::limits::BLOCK_BYTES;
use millrace_engine::log::file_names::{FileKind, LogFileName};
use millrace_engine::storage::is_full;
use millrace_formats::types::Offset;
use millrace_io::EnvFile;
use millrace_io::memory::{align_down, align_up};
use millrace_io::{Env, File, OpenMode};

use super::read_segments::SegmentContents;
use super::write_blocks;
use crate::batch::Batch;

/// The reserved space, in units of the engine's reserve for the log of a single node, which is small in simulations.
const RESERVED_BYTES: Limit<u64> = Limit::new(
    8 * millrace_base::limits::METADATA_RESERVED_BYTES.usual,
    8 * millrace_base::limits::METADATA_RESERVED_BYTES.small,
);
const ERASE_BYTES: u64 = 1 << 20;

#[derive(Debug, Clone, Copy)]
pub(super) struct Segment {
    pub base_offset: Offset,
    pub bytes: u64,
}

pub(super) fn segment_path(dir: &Path, base_offset: Offset) -> PathBuf {
    dir.join(LogFileName::live(base_offset, FileKind::Log).to_string())
}

/// The last segment.
struct Active<F> {
    file: F,
    /// The bytes of its last, incomplete block.
    tail: Vec<u8>,
    allocated: u64,
}

pub(super) struct Segments {
    env: Env,
    dir: PathBuf,
    bytes_max: u64,
    all: Vec<Segment>,
    /// Segments that belong to no log.
    void: Vec<Segment>,
    /// Where the batches after the snapshot begin in their segments.
    places: BTreeMap<Offset, u64>,
    /// The last segment may have other bytes than zeros between its end and here.
    garbage_end: u64,
    active: Option<Active<EnvFile>>,
    /// A start reads the whole segment in which the snapshot ends, so a new one begins after each snapshot.
    wants_roll: bool,
}

impl Segments {
    pub(super) fn new(env: Env, dir: PathBuf, bytes_max: u64, found: SegmentContents) -> Self {
        let SegmentContents { segments, places, garbage_end, is_replaced, .. } = found;
        let (all, void, garbage_end) = if is_replaced {
            (Vec::new(), segments, 0)
        } else {
            (segments, Vec::new(), garbage_end)
        };
        Self {
            env,
            dir,
            bytes_max,
            all,
            void,
            places,
            garbage_end,
            active: None,
            wants_roll: false,
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.all.is_empty() && self.void.is_empty()
    }

    /// The size of the segments that a log needs which begins at this offset.
    pub(super) fn bytes_from(&self, offset: Offset) -> u64 {
        self.all.iter().skip(self.index_of(offset)).map(|segment| segment.bytes).sum()
    }

    fn index_of(&self, offset: Offset) -> usize {
        self.all.iter().rposition(|segment| segment.base_offset <= offset).unwrap_or(0)
    }

    pub(super) fn on_snapshot(&mut self, end_offset: Offset) {
        self.places = self.places.split_off(&end_offset);
        self.wants_roll = true;
    }

    pub(super) async fn remove_before(&mut self, offset: Offset) -> io::Result<()> {
        for _ in 0..self.index_of(offset) {
            self.remove(self.all[0]).await?;
            self.all.remove(0);
        }
        Ok(())
    }

    pub(super) async fn clear(&mut self) -> io::Result<()> {
        self.void.append(&mut self.all);
        (self.active, self.garbage_end, self.wants_roll) = (None, 0, false);
        self.places.clear();
        self.remove_void().await
    }

    /// Removes the newest first, so that a crash leaves no gap.
    pub(super) async fn remove_void(&mut self) -> io::Result<()> {
        while let Some(segment) = self.void.last() {
            self.remove(*segment).await?;
            self.void.pop();
        }
        Ok(())
    }

    async fn remove(&self, segment: Segment) -> io::Result<()> {
        match self.env.remove_file(&segment_path(&self.dir, segment.base_offset)).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => self.env.sync_dir(&self.dir).await,
        }
    }

    /// Removes the batches from this offset on.
    pub(super) async fn truncate(&mut self, offset: Offset) -> io::Result<()> {
        if let Some(place) = self.places.get(&offset).copied() {
            self.void = self.all.split_off(self.index_of(offset) + 1);
            if !self.void.is_empty() {
                self.garbage_end = 0;
            }
            if let Some(last) = self.all.last_mut() {
                self.garbage_end = self.garbage_end.max(std::mem::replace(&mut last.bytes, place));
            }
            self.places.split_off(&offset);
            self.active = None;
        }
        self.remove_void().await?;
        self.activate().await
    }

    /// Opens the last segment, and overwrites what follows its end. Shortening the file would give its reserved space away.
    pub(super) async fn activate(&mut self) -> io::Result<()> {
        let Some(last) = self.all.last().filter(|_| self.active.is_none()) else { return Ok(()) };
        let path = segment_path(&self.dir, last.base_offset);
        let file = self.env.open(&path, OpenMode::ReadWrite).await?;
        let start = align_down(last.bytes);
        let mut tail = file.read_at(start, BLOCK_BYTES).await?.to_vec();
        tail.truncate(usize::try_from(last.bytes - start).unwrap_or_default());
        let (mut position, mut kept) = (start, tail.as_slice());
        while position + (kept.len() as u64) < self.garbage_end {
            let len = (align_up(self.garbage_end) - position).min(ERASE_BYTES);
            let zeros = vec![0; usize::try_from(len).unwrap_or_default() - kept.len()];
            write_blocks(&self.env, &file, position, &[kept, &zeros]).await?;
            file.sync_data().await?;
            (position, kept) = (position + len, &[]);
        }
        self.garbage_end = 0;
        self.active = Some(Active { allocated: file.size().await?, file, tail });
        Ok(())
    }

    /// Begins a new segment, unless the disk is full.
    pub(super) async fn begin(&mut self, base_offset: Offset) -> io::Result<()> {
        match self.create(base_offset, RESERVED_BYTES.get()).await {
            Err(error) if is_full(&error) => Ok(()),
            created => created,
        }
    }

    async fn create(&mut self, base_offset: Offset, allocated: u64) -> io::Result<()> {
        let segment = Segment { base_offset, bytes: 0 };
        let file =
            self.env.open(&segment_path(&self.dir, base_offset), OpenMode::CreateNew).await?;
        let prepare = async {
            if allocated > 0 {
                file.allocate(allocated).await?;
            }
            file.sync_data().await?;
            self.env.sync_dir(&self.dir).await
        };
        if let Err(error) = prepare.await {
            self.void.push(segment);
            return self.remove_void().await.and(Err(error));
        }
        let sealed = self.active.replace(Active { file, tail: Vec::new(), allocated });
        let sealed = sealed.zip(self.all.last().copied());
        self.all.push(segment);
        self.wants_roll = false;
        // Kafka takes zeros at the end of a segment for corruption, and deletes the later ones.
        if let Some((Active { file, .. }, Segment { bytes, .. })) = sealed {
            file.truncate(bytes).await?;
            file.sync_data().await?;
        }
        Ok(())
    }

    pub(super) async fn append(&mut self, batches: &[Batch]) -> io::Result<()> {
        let Some(first) = batches.first() else { return Ok(()) };
        self.truncate(first.offset).await?;
        let is_due =
            |last: &Segment| last.bytes > 0 && (self.wants_roll || last.bytes >= self.bytes_max);
        if self.all.last().is_none_or(is_due) {
            self.begin(first.offset).await?;
        }
        if self.all.is_empty() {
            self.create(first.offset, 0).await?;
        }
        let (active, last) =
            self.active.as_mut().zip(self.all.last_mut()).expect("there is a segment");
        let end = last.bytes + batches.iter().map(|it| it.bytes.len() as u64).sum::<u64>();
        if active.allocated < end + RESERVED_BYTES.get() / 2 {
            match active.file.allocate(align_up(end + RESERVED_BYTES.get())).await {
                Ok(()) => active.allocated = align_up(end + RESERVED_BYTES.get()),
                Err(error) if is_full(&error) => {}
                Err(error) => return Err(error),
            }
        }
        let mut parts = vec![active.tail.as_slice()];
        parts.extend(batches.iter().map(|batch| &batch.bytes[..]));
        // What a failed write leaves is overwritten by its repetition.
        write_blocks(&self.env, &active.file, align_down(last.bytes), &parts).await?;
        active.file.sync_data().await?;
        let in_last_block = usize::try_from(end - align_down(end)).unwrap_or_default();
        let reversed = parts.iter().rev().flat_map(|part| part.iter().rev()).take(in_last_block);
        let mut tail: Vec<u8> = reversed.copied().collect();
        tail.reverse();
        active.tail = tail;
        for batch in batches {
            self.places.insert(batch.offset, last.bytes);
            last.bytes += batch.bytes.len() as u64;
        }
        Ok(())
    }
}
