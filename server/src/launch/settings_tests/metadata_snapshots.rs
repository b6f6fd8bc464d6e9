//! Snapshots of the metadata log, and the part of the log that they replace.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_io::sim::Sim;

use super::{Client, run, with_broker};
use crate::protocol::ErrorCode;

const LOG: &str = "__cluster_metadata-0";
/// Snapshots only after 1 MB of records, kept as short as possible.
const BY_SIZE: &str = "metadata.log.segment.bytes=8388608\nmetadata.log.max.record.bytes.between.snapshots=1000000\n\
    metadata.log.max.snapshot.interval.ms=0\nmetadata.max.retention.bytes=0";

impl Client {
    async fn set_retention(&self, ms: &str) {
        assert_eq!(self.alter("", "log.retention.ms", Some(ms)).await.0, ErrorCode::None);
    }

    /// Writes this many records of 32 kB.
    async fn fill_metadata_log(&self, records: usize) {
        let value = "x".repeat(32_000);
        for _ in 0..records {
            let error = self.alter("", "my.setting", Some(&value)).await.0;
            assert_eq!(error, ErrorCode::None);
        }
    }

    async fn snapshots(&self) -> Vec<PathBuf> {
        let files = self.broker.client.env().list_dir(&Path::new("/data").join(LOG)).await;
        let is_snapshot = |path: &PathBuf| path.extension().is_some_and(|end| end == "checkpoint");
        files.unwrap().into_iter().map(|file| file.path).filter(is_snapshot).collect()
    }

    /// Expects the topic and this setting, which were written long ago and last.
    async fn expect_metadata(&self, retention_ms: &str) {
        assert_eq!(self.topic().await.error_code, 0);
        assert_eq!(self.describe(4, "1", "log.retention.ms").await.0, retention_ms);
    }
}

#[test]
fn snapshots_replace_the_start_of_the_metadata_log() {
    let sim = Sim::new(1);
    run(&sim, BY_SIZE, |client| async move {
        client.topic().await;
        client.fill_metadata_log(800).await;
        client.set_retention("7000001").await;
        client.sleep_ms(70_000).await;
        assert_eq!(client.snapshots().await.len(), 2, "the two newest ones");
        let segments = client.count_files(LOG, ".log").await;
        assert!(segments <= 2, "{segments} segments of 8 MB are left of 26 MB");
    });
    sim.power_cut();
    run(&sim, BY_SIZE, |client| async move {
        client.expect_metadata("7000001").await;
        client.set_retention("7000002").await;
        // The snapshot before this one has the rest.
        let newest = client.snapshots().await.pop().unwrap();
        let env = client.broker.client.env();
        env.write_file_atomically(&newest, Bytes::from_static(b"corrupt")).await.unwrap();
    });
    sim.power_cut();
    run(&sim, BY_SIZE, |client| async move { client.expect_metadata("7000002").await });
}

#[test]
fn snapshots_are_written_and_deleted_after_the_configured_time() {
    // Returns the number of snapshots after a change in each of five minutes, with the one of a new directory.
    let count = |properties: &str, expected: usize| {
        let name = properties.to_owned();
        with_broker(properties, move |client| async move {
            for minute in 0..5 {
                client.set_retention(&(7_000_000 + minute).to_string()).await;
                client.sleep_ms(60_000).await;
            }
            assert_eq!(client.snapshots().await.len(), expected, "{name}");
        });
    };
    count("", 1);
    count("metadata.log.max.snapshot.interval.ms=60000", 5);
    count("metadata.log.max.snapshot.interval.ms=120000", 3);
    count("metadata.log.max.snapshot.interval.ms=60000\nmetadata.max.retention.ms=90000", 2);
}
