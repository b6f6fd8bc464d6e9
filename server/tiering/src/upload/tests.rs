//! Tests of the decisions about uploads, and of their encoding.

use bytes::Bytes;
use millrace_engine::partition::offsets::LogOffsets;
use millrace_engine::shard::tiering::TieredLog;
use millrace_formats::types::Offset;
use millrace_store::config::Compression;

use super::encoder::Encoder;
use super::{pace, plan};
use crate::TieringError;
use crate::catalog::{RemoteSegment, Segments};
use crate::test_log::{batches, config, finished, log, sealed, unfinished};

/// The base offsets of the segments that are due at the time 100.
fn due(log: &TieredLog, remote: &[RemoteSegment]) -> Vec<Offset> {
    let end = plan::uploaded_end(log, &Segments::new("orders", remote.to_vec()));
    plan::due(log, end, 100).iter().map(|it| it.base_offset).collect()
}

#[test]
fn uploads_continue_at_the_first_local_offset_without_a_finished_segment() {
    let log = log(&[(0, 0)], &[10, 20, 30, 40]);
    assert_eq!(due(&log, &[]), [10, 20, 30], "a hole below the local start stops nothing");
    assert_eq!(due(&log, &[finished(&[(0, 0)], 25)]), [20, 30]);
    assert_eq!(due(&log, &[finished(&[(0, 0)], 25), finished(&[(0, 20)], 30)]), [30]);
    assert_eq!(due(&log, &[unfinished(&[(0, 10)], 20), finished(&[(0, 20)], 40)])[0], 10);
}

// KAFKA-15241
#[test]
fn abandoned_history_does_not_count_as_uploaded() {
    let log = log(&[(0, 0), (2, 15)], &[0, 10, 20, 30]);
    let remote = [finished(&[(0, 0)], 10), finished(&[(0, 10)], 20), finished(&[(1, 20)], 30)];
    assert_eq!(due(&log, &remote), [10, 20]);
}

#[test]
fn only_a_copying_leader_uploads_and_only_stable_records() {
    let mut log = log(&[(0, 10)], &[0, 10, 20, 30]);
    log.offsets = LogOffsets::new(10, 30, 30, Some(29));
    assert_eq!(due(&log, &[]), [10]);
    assert!(due(&TieredLog { is_leader: false, ..log.clone() }, &[]).is_empty());
    config(&mut log).remote_log_copy_disable = true;
    assert!(due(&log, &[]).is_empty());
}

#[test]
fn either_copy_lag_makes_a_segment_due() {
    // The segments are 91, 81 and 71 ms old, and 2,000, 1,000 and 0 bytes follow them.
    let mut log = log(&[(0, 0)], &[0, 10, 20, 30]);
    for (lags, local_retention, count) in [
        ((81, -1), (-2, -2), 2),
        ((82, -1), (-2, -2), 1),
        ((500, 1_000), (-2, -2), 2),
        ((500, 1_001), (-2, -2), 1),
        ((500, 0), (-2, -2), 3),
        ((-1, -1), (-2, -2), 0),
        ((-1, -1), (90, -2), 1),
        ((-1, -1), (90, 1_000), 2),
    ] {
        let it = config(&mut log);
        (it.remote_copy_lag_ms, it.remote_copy_lag_bytes) = lags;
        (it.local_retention_ms, it.local_retention_bytes) = local_retention;
        assert_eq!(due(&log, &[]).len(), count, "{lags:?} {local_retention:?}");
    }
    log.sealed[2].max_timestamp = i64::MAX;
    assert_eq!(due(&log, &[]).len(), 3);
}

#[test]
fn segment_gets_the_epochs_of_its_own_records() {
    let log = log(&[(1, 10), (2, 25), (3, 30)], &[0, 40]);
    let epochs = |offsets| plan::epochs_of(&sealed(offsets), log.epochs.clone());
    assert_eq!(epochs(20..30), finished(&[(1, 20), (2, 25)], 30).epochs);
    assert_eq!(epochs(0..10), finished(&[(0, 0)], 10).epochs);
}

#[test]
fn rate_is_twice_that_of_the_producers() {
    assert_eq!(pace::rate(30 * (500 << 20), 30_000), 1_000 << 20);
    assert_eq!(pace::rate(0, 30_000), 32 << 20);
}

/// Encodes a segment of the offsets 5 to 7, and decodes it again.
fn round_trip(
    file: &[u8],
    piece_bytes: usize,
    compression: Compression,
) -> Result<Bytes, TieringError> {
    let mut segment = sealed(5..8);
    segment.bytes = file.len() as u64;
    let (mut encoder, mut object) = (Encoder::new(&segment, compression, 128), Vec::new());
    for piece in file.chunks(piece_bytes) {
        object.extend(encoder.push(Bytes::copy_from_slice(piece))?.concat());
    }
    assert_eq!(encoder.position(), None);
    Ok(encoder.finish().span(0..u64::MAX).decode(object.into()).unwrap())
}

#[test]
fn pieces_may_end_anywhere() {
    for compression in [Compression::Off, Compression::Always, Compression::UnlessCompressed] {
        for file in [batches(5..8), batches(6..7), Bytes::new()] {
            for piece_bytes in 1..=300 {
                assert_eq!(round_trip(&file, piece_bytes, compression).unwrap(), file);
            }
        }
    }
}

#[test]
fn corrupt_segment_is_not_uploaded() {
    let file = batches(5..8);
    // No checksum covers the leader epoch.
    for at in (0..file.len()).filter(|at| !(12..16).contains(&(at % 100))) {
        for bit in [1, 0x80] {
            let mut flipped = file.to_vec();
            flipped[at] ^= bit;
            assert!(round_trip(&flipped, 70, Compression::Off).is_err(), "byte {at}");
        }
        assert_eq!(round_trip(&file[..at], 70, Compression::Off).is_ok(), at % 100 == 0);
    }
    assert!(Encoder::new(&sealed(5..8), Compression::Off, 128).push(Bytes::new()).is_err());
}
