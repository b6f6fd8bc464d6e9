//! The scrub finds corruption in sealed segments, and rebuilds their indexes.

use bytes::Bytes;
use millrace_engine::shard::event::{Event, Job, ScrubLog, ScrubSummary};
use millrace_engine::storage::Storage;
use millrace_io::temporary_path;

use crate::jobs::corruption::{WrittenLog, with_flipped_bit};
use crate::jobs::test_shard::{file_bytes, partition_dir, run_job, settings, simulate};

impl WrittenLog {
    /// Runs the scrub once. Returns its summary and the number of corrupt ranges.
    async fn scrub(&self) -> (ScrubSummary, u64) {
        let storage = Storage::new(self.env.clone(), settings(true));
        let log = ScrubLog {
            dir: partition_dir(),
            segments: self.sealed.clone(),
            epochs: self.epochs.clone(),
        };
        let job = Job::Scrub { logs: vec![log], bytes_per_second: 1 << 20 };
        let Some(Event::Scrubbed(done)) = run_job(&storage, job).await.pop() else { panic!() };
        assert_eq!((done.segments, done.failures), (self.sealed.len() as u64, 0));
        (done, storage.corrupt_ranges())
    }
}

#[test]
fn scrub_finds_every_flipped_bit() {
    simulate(6, async move |env| {
        let written = WrittenLog::new(&env, 300).await;
        let begin = env.now();
        assert_eq!(written.scrub().await.1, 0);
        let bytes: u64 = written.sealed.iter().map(|segment| segment.bytes).sum();
        let duration_ms = env.now().ms_since(begin);
        assert!(duration_ms >= bytes * 1_000 / (1 << 20), "faster than its limit");
        for i in 0..200 {
            let segment = written.sealed[env.random() as usize % written.sealed.len()];
            let (offset, kind) = match i % 5 {
                0 => (segment.base_offset, "index"),
                1 => (segment.base_offset, "timeindex"),
                2 => (segment.next_offset, "snapshot"),
                _ => (segment.base_offset, "log"),
            };
            let name = format!("{offset:020}.{kind}");
            let bytes = &written.disk_image[&name];
            let bit = env.random() as usize % (bytes.len() * 8);
            written.restore_files(&name, Some(&with_flipped_bit(bytes, bit))).await;
            let (done, ranges) = written.scrub().await;
            let found = match kind {
                "log" => ranges,
                "snapshot" => done.snapshots,
                _ => done.indexes,
            };
            assert_eq!(found, 1, "bit {bit} of {name}: {done:?}");
            // The scrub has repaired the index.
            if kind.ends_with("index") {
                assert_eq!(written.scrub().await.0.indexes, 0, "bit {bit} of {name}");
            }
        }
    });
}

/// The job that seals the segment would fail without its file, and take the log directory offline.
#[test]
fn rebuilding_an_index_keeps_the_temporary_file_of_another_job() {
    simulate(6, async move |env| {
        let written = WrittenLog::new(&env, 300).await;
        let name = format!("{:020}.index", 0);
        written.restore_files(&name, Some(&with_flipped_bit(&written.disk_image[&name], 0))).await;
        let temporary = temporary_path(&partition_dir().join(name));
        env.write_file_atomically(&temporary, Bytes::from_static(b"sealing")).await.unwrap();
        assert_eq!(written.scrub().await.0.indexes, 1);
        assert_eq!(file_bytes(&env, &temporary).await, b"sealing");
    });
}
