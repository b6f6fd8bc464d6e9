//! The settings of the log cleaner.

use millrace_engine::shard::call::GetStats;
use millrace_engine::shard::cleaner::CleanerStats;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};

use super::{Client, with_broker};
use crate::protocol::ErrorCode;

const COMPACT: &str = "log.segment.bytes=1048576\nlog.cleanup.policy=compact\n";

impl Client {
    async fn cleaner_stats(&self) -> CleanerStats {
        self.broker.client.call(0, GetStats).await.cleaner
    }

    /// Writes a record for each of these keys. The batch takes more than half of a segment.
    async fn produce_keys(&self, keys: u32) {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        let now = self.broker.client.env().wall_ms();
        for key in 0..keys {
            let value = vec![0; 600_000 / keys as usize];
            batch.push(now, Some(&key.to_be_bytes()), Some(&value), &[]).unwrap();
        }
        assert_eq!(self.produce(batch.finish()).await, ErrorCode::None);
    }

    async fn alter_cleaner(&self, name: &str, value: &str) {
        let (error, message) = self.alter("", name, Some(value)).await;
        assert_eq!(error, ErrorCode::None, "{name}: {message}");
    }
}

#[test]
fn compacted_topics_are_cleaned_as_configured() {
    // Returns whether two sealed segments have been cleaned after this time.
    let is_cleaned = |properties: &str, ms: u64, expected: bool| {
        let name = properties.to_owned();
        let properties = format!("log.segment.bytes=1048576\n{properties}");
        with_broker(&properties, move |client| async move {
            client.topic().await;
            for _ in 0..3 {
                client.produce_keys(1).await;
            }
            client.sleep_ms(ms).await;
            assert_eq!(client.cleaner_stats().await.cleanings > 0, expected, "{name}");
        });
    };
    let compact = "log.cleanup.policy=compact\nlog.cleaner.backoff.ms=1000";
    is_cleaned("log.cleaner.backoff.ms=1000", 60_000, false);
    is_cleaned(compact, 10_000, true);
    is_cleaned(&format!("{compact}\nlog.cleaner.enable=false"), 60_000, false);
    is_cleaned(&format!("{compact}\nlog.cleaner.min.cleanable.ratio=1"), 60_000, false);
    is_cleaned("log.cleanup.policy=compact\nlog.cleaner.backoff.ms=100000", 60_000, false);
}

#[test]
fn a_shorter_backoff_or_a_lower_ratio_starts_the_next_cleaning() {
    let properties = "log.cleaner.backoff.ms=100000000\nlog.cleaner.min.cleanable.ratio=1";
    with_broker(&format!("{COMPACT}{properties}"), |client| async move {
        client.topic().await;
        for _ in 0..3 {
            client.produce_keys(1).await;
        }
        for (name, value, cleanings) in
            [("log.cleaner.backoff.ms", "1000", 0), ("log.cleaner.min.cleanable.ratio", "0.5", 1)]
        {
            client.alter_cleaner(name, value).await;
            client.sleep_ms(60_000).await;
            assert_eq!(client.cleaner_stats().await.cleanings, cleanings, "{name}");
        }
    });
}

#[test]
fn the_next_cleaning_has_the_current_limits() {
    // A map for 436 keys.
    let properties = "log.cleaner.backoff.ms=1000\nlog.cleaner.dedupe.buffer.size=1048577\n\
        log.cleaner.io.buffer.load.factor=0.01\nlog.cleaner.io.max.bytes.per.second=100000";
    with_broker(&format!("{COMPACT}{properties}"), |client| async move {
        client.topic().await;
        let mut cleanings = 0;
        let mut clean = async |ms| {
            for _ in 0..2 {
                client.produce_keys(1_000).await;
            }
            client.sleep_ms(ms).await;
            let before = std::mem::replace(&mut cleanings, client.cleaner_stats().await.cleanings);
            cleanings - before
        };
        clean(60_000).await;
        assert_eq!(clean(60_000).await, 1);
        let sorting_ms = client.cleaner_stats().await.last_duration_ms;
        client.alter_cleaner("log.cleaner.io.buffer.load.factor", "0.9").await;
        assert_eq!(clean(60_000).await, 1);
        let mapping_ms = client.cleaner_stats().await.last_duration_ms;
        assert!(sorting_ms > mapping_ms + 3_000, "a sort also reads the clean part");
        client.alter_cleaner("log.cleaner.io.max.bytes.per.second", "10000").await;
        assert_eq!(clean(60_000).await, 0, "it takes minutes");
        client.sleep_ms(1_000_000).await;
        assert_eq!(client.cleaner_stats().await.cleanings, cleanings + 1);
    });
}

#[test]
fn segments_are_closed_and_cleaned_after_the_maximum_lag() {
    // Returns how many segments were cleaned after records with these timestamps, in minutes.
    let cleaned = |properties: &str, minutes: &'static [i64], expected: u64| {
        let name = properties.to_owned();
        let common = "log.cleaner.backoff.ms=1000\nlog.cleaner.min.cleanable.ratio=1";
        with_broker(&format!("{COMPACT}{common}\n{properties}"), move |client| async move {
            client.topic().await;
            let now = client.broker.client.env().wall_ms();
            for minute in minutes {
                let mut batch = BatchBuilder::new(BatchOptions::default());
                batch.push(now + minute * 60_000, Some(b"key"), Some(b"value"), &[]).unwrap();
                assert_eq!(client.produce(batch.finish()).await, ErrorCode::None);
            }
            client.sleep_ms(3_600_000).await;
            let stats = client.cleaner_stats().await;
            assert_eq!((stats.cleanings, stats.records_removed), (expected, 0), "{name}");
        });
    };
    cleaned("", &[0, 11], 0);
    cleaned("log.cleaner.max.compaction.lag.ms=600000", &[0, 9], 0);
    cleaned("log.cleaner.max.compaction.lag.ms=600000", &[0, 11], 1);
}
