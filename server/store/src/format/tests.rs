//! Tests against `fixtures/`, which Kafka 4.3.1 wrote with Aiven's plugin: a plain and a compressed segment with four transactions
//! each, and their metadata records.

use bytes::Bytes;

use super::*;

fn fixture(name: &str) -> Bytes {
    std::fs::read(format!("{}/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap().into()
}

fn text(name: &str) -> String {
    String::from_utf8(fixture(name).into()).unwrap()
}

fn manifest(topic: &str) -> Manifest {
    Manifest::decode(&fixture(&format!("{topic}.rsm-manifest"))).unwrap()
}

fn slice(bytes: &Bytes, range: &std::ops::Range<u64>) -> Bytes {
    bytes.slice(range.start as usize..range.end as usize)
}

#[test]
fn manifests_and_indexes_are_written_as_the_plugin_writes_them() {
    for topic in ["plain", "zstd"] {
        // Only some versions of Kafka have this field, and the plugin does not read it.
        let expected =
            text(&format!("{topic}.rsm-manifest")).replace(r#","txnIdxEmpty":false"#, "");
        assert_eq!(manifest(topic).encode().unwrap(), expected);
        let object = fixture(&format!("{topic}.indexes"));
        let files = manifest(topic).indexes.map(|range| slice(&object, &range));
        assert_eq!(files.leader_epoch, "0\n1\n0 0\n");
        let (pieces, layout) = files.join();
        assert_eq!((pieces.concat(), layout), (object.to_vec(), manifest(topic).indexes));
    }
}

#[test]
fn any_range_of_a_compressed_segment_can_be_read() {
    let (chunks, object) = (manifest("zstd").chunks, fixture("zstd.log"));
    let whole = Bytes::from(zstd::decode_all(&*object).unwrap());
    for (wanted, expected) in [(0..1, 0..1024), (1023..1025, 0..2048), (3072..u64::MAX, 3072..3866)]
    {
        let span = chunks.span(wanted);
        let stored = slice(&object, &span.stored);
        assert!(span.decode(stored.slice(..stored.len() - 1)).is_err());
        assert!(span.decode(object.clone()).is_err());
        assert_eq!(span.decode(stored).unwrap(), slice(&whole, &expected));
        assert_eq!(span.original, expected);
    }
    assert!(chunks.span(5000..6000).stored.is_empty());
}

#[test]
fn chunk_sizes_of_every_width_are_read_back() {
    for sizes in [&[][..], &[9], &[9, 9], &[9, 265, 1], &[70_000, 9, 1], &[9, 20 << 20, 1]] {
        let chunks = ChunkIndex::compressed(32 << 20, sizes.len() as u64 * (32 << 20), sizes);
        let written = Manifest { chunks, ..manifest("zstd") };
        assert_eq!(Manifest::decode(&written.encode().unwrap()), Ok(written));
    }
}

#[test]
fn keys_and_custom_metadata_are_those_of_the_plugin() {
    let name = manifest("plain").segment.unwrap().name;
    let keys = name.keys("kafka/", &[]).unwrap();
    assert_eq!(
        keys.log,
        "kafka/plain-l25WSI_ASIyrLL8OpZsKTw/0/00000000000000000000-mUyGGki0RbC8q0vboJx_QQ.log"
    );
    assert_eq!(SegmentName::of_key("kafka/", &keys.manifest).as_ref(), Some(&name));
    assert_eq!(SegmentName::of_key("", &keys.manifest), None);
    let fields = CustomFields { size: true, prefix: true, path: true };
    let custom = fields.encode("kafka/", &name, 1147 + 130 + 732).unwrap();
    let hex: String = custom.iter().map(|byte| format!("{byte:02x}")).collect();
    assert!(text("metadata-records.txt").contains(&hex));
    assert!(name.keys("kafka/", &custom[..9]).is_err());
    assert_eq!(SegmentName { partition: 7, ..name }.keys("changed/", &custom), Ok(keys));
}

#[test]
fn hostile_manifests_are_refused() {
    let valid = text("zstd.rsm-manifest");
    for (old, new) in [
        (r#""1""#, r#""2""#),
        ("true", "false"),
        ("true", r#"true,"encryption":{"aad":""}"#),
        (":1024", ":0"),
        (":1024", ":1"),
        (":3866", ":18446744073709551615"),
        (r#"1024,"originalFileSize":3866"#, r#"500000000,"originalFileSize":2000000000"#),
        (r#"1024,"originalFileSize":3866"#, r#"1,"originalFileSize":2000000000"#),
        (":34", ":18446744073709551615"),
        (":144", ":143"),
        ("transaction", "transactioo"),
        (":23", ":9223372036854775807"),
    ] {
        assert!(Manifest::decode(valid.replacen(old, new, 1).as_bytes()).is_err(), "{new}");
    }
    for bit in 0..valid.len() * 8 {
        let mut bytes = valid.clone().into_bytes();
        bytes[bit / 8] ^= 1 << (bit % 8);
        if let Ok(found) = Manifest::decode(&bytes) {
            assert!(
                found.indexes.transaction.is_some()
                    && found.chunks.span(0..u64::MAX).stored.end < 8192
            );
        }
    }
}

#[test]
fn checksums_detect_a_changed_manifest_or_index() {
    for transaction in [None, Some(Bytes::from("aborted"))] {
        let files = Indexes { timestamp: "times".into(), transaction, ..Indexes::default() };
        let (chunks, indexes) = (ChunkIndex::plain(100, 250), files.clone().join().1);
        let manifest = Manifest { chunks, indexes, segment: None };
        let stored = StoredManifest::new(&manifest, Some(files.checksums())).unwrap();
        assert_eq!(stored.decode(), Ok((manifest, Some(files.checksums()))));
        let times = files.checksums().timestamp;
        assert!(times.verify(b"times").is_ok() && times.verify(b"timer").is_err());
        for position in 0..stored.manifest.len() {
            let mut changed = stored.manifest.to_vec();
            changed[position] ^= 1;
            assert!(
                StoredManifest { manifest: changed.into(), ..stored.clone() }.decode().is_err()
            );
        }
        let checksums = stored.checksums.as_ref().map(|it| it.slice(..it.len() - 1));
        assert!(StoredManifest { checksums, ..stored }.decode().is_err());
    }
}

#[test]
fn a_replaced_manifest_matches_the_checksums_of_the_lost_one() {
    let files = Indexes::<Bytes>::default();
    let manifest = |chunk_bytes| Manifest {
        chunks: ChunkIndex::plain(chunk_bytes, 250),
        indexes: files.clone().join().1,
        segment: None,
    };
    for chunk_bytes in 1..200 {
        let lost = StoredManifest::new(&manifest(chunk_bytes), Some(files.checksums())).unwrap();
        let new = StoredManifest::replacing(&manifest(7), lost.checksums.clone().unwrap()).unwrap();
        assert_eq!((new.decode().unwrap().0, new.checksums), (manifest(7), lost.checksums));
    }
    assert!(StoredManifest::replacing(&manifest(7), Bytes::new()).is_err());
}
