//! The segments whose manifests have been read. They never change, so a second pass or a repeated command reads only new ones.
//!
//! The file has a line of text, and then groups of segments, each with its size (4 bytes) and in the format of checkpoints.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use bytes::{Buf, Bytes};
use millrace_formats::message;
use millrace_formats::types::{TopicPartition, Uuid};
use millrace_tiering::catalog::{Change, RemoteSegment, SegmentState, finished_values};
use millrace_tiering::checkpoint::format;

use crate::directory::with_path;

const FIRST_LINE: &[u8] = b"millrace restore progress\n";
/// A restore of fewer segments writes no file.
pub(super) const GROUP_SEGMENTS: usize = 1_000;

message! {
    /// The unit in which the file grows.
    pub struct Group(0..=0, flexible 0..) {
        segments: Vec<KnownSegment>,
    }

    /// A segment that was complete.
    pub struct KnownSegment {
        fingerprint: i64,
        /// Its first record in `__remote_log_metadata`.
        record: Bytes,
    }
}

#[derive(Default)]
pub(super) struct KnownSegments {
    /// By their ids, and a checksum of the keys and sizes of their objects.
    all: BTreeMap<(Uuid, i64), RemoteSegment>,
    unsaved: Group,
    path: Option<PathBuf>,
    /// The intact part of the file. An interruption may have left more.
    file_bytes: usize,
}

impl KnownSegments {
    pub fn load(path: Option<PathBuf>) -> io::Result<Self> {
        let Some(path) = path else { return Ok(Self::default()) };
        let file = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Bytes::new(),
            read => read.map_err(|error| with_path(&path, &error))?.into(),
        };
        if !file.starts_with(FIRST_LINE) && !FIRST_LINE.starts_with(&file) {
            let error = io::Error::other("it is not from a restore (name another --progress-file)");
            return Err(with_path(&path, &error));
        }
        let mut known = Self { path: Some(path), ..Self::default() };
        let mut rest = file.slice(FIRST_LINE.len().min(file.len())..);
        while let Some(size) = rest.try_get_u32().ok().filter(|size| *size as usize <= rest.len())
            && let Ok(group) = format::decode::<Group>(&rest.split_to(size as usize))
        {
            for it in group.segments {
                if let Some(Change::Add(_, started)) = Change::decode(&it.record) {
                    let segment = RemoteSegment { state: SegmentState::CopyFinished, ..started };
                    known.all.insert((segment.id, it.fingerprint), segment);
                }
            }
            known.file_bytes = file.len() - rest.len();
        }
        Ok(known)
    }

    pub fn get(&self, id: Uuid, fingerprint: i64) -> Option<RemoteSegment> {
        self.all.get(&(id, fingerprint)).cloned()
    }

    /// After an error, the segments stay only in memory.
    pub fn add(&mut self, fingerprint: i64, segment: &RemoteSegment) -> io::Result<()> {
        self.all.insert((segment.id, fingerprint), segment.clone());
        let Some(path) = self.path.take() else { return Ok(()) };
        let nowhere = TopicPartition { topic_id: Uuid::ZERO, partition: 0 };
        let record = finished_values(nowhere, "", segment).swap_remove(0);
        self.unsaved.segments.push(KnownSegment { fingerprint, record });
        if self.unsaved.segments.len() >= GROUP_SEGMENTS {
            let file = File::options().write(true).create(true).truncate(false).open(&path);
            file.and_then(|file| self.save(&file)).map_err(|error| with_path(&path, &error))?;
        }
        self.path = Some(path);
        Ok(())
    }

    fn save(&mut self, file: &File) -> io::Result<()> {
        let group = format::encode(&std::mem::take(&mut self.unsaved)).map_err(io::Error::other)?;
        let first = if self.file_bytes == 0 { FIRST_LINE } else { &[] };
        let bytes = [first, &(group.len() as u32).to_be_bytes(), &group].concat();
        file.write_all_at(&bytes, self.file_bytes as u64)?;
        self.file_bytes += bytes.len();
        Ok(())
    }

    /// A file that stays does no harm.
    pub fn remove_file(&mut self) {
        drop(self.path.take().filter(|_| self.file_bytes > 0).map(fs::remove_file));
    }
}
