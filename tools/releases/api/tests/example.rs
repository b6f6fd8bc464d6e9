//! The example of docs/reference/rust-api.md.

use std::error::Error;

use millrace_formats::codec::Message;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::records::{Records, decompress_records};
use millrace_protocol::messages::metadata::MetadataRequest;

#[test]
fn example_runs() -> Result<(), Box<dyn Error>> {
    let mut builder = BatchBuilder::new(BatchOptions { base_offset: 7, ..Default::default() });
    builder.push(1_700_000_000_000, Some(b"key"), Some(b"value"), &[])?;
    let batch = builder.finish();

    let header = BatchHeader::parse(&batch)?;
    let bytes = decompress_records(&header, &batch, 1 << 20)?;
    let records: Vec<_> = Records::new(&bytes, header.record_count).collect::<Result<_, _>>()?;
    assert_eq!(records[0].value, Some(&b"value"[..]));

    let request = MetadataRequest { topics: None, ..Default::default() };
    assert_eq!(MetadataRequest::from_bytes(12, request.to_bytes(12)?)?, request);
    Ok(())
}

#[test]
fn page_shows_this_example() {
    let page = include_str!("../../../../docs/reference/rust-api.md");
    let shown = page.split("```rust\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let compiled: Vec<_> = include_str!("example.rs").lines().map(str::trim).collect();
    assert!(shown.lines().count() > 10);
    for line in shown.lines() {
        assert!(compiled.contains(&line.trim()), "{line}");
    }
}
