//! The effect of `millrace.validate.records`.

use millrace_formats::record::batch::checksum;

use super::*;

#[test]
fn records_are_validated_as_configured() {
    // A batch that claims to be compressed with gzip, with a correct checksum.
    let mut bytes = batch(-1, 10).to_vec();
    bytes[22] |= 1;
    let (head, records) = bytes.split_first_chunk().unwrap();
    let crc = checksum(head, records);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    for (validation, expected) in [("deep", ErrorCode::InvalidRecord), ("headers", ErrorCode::None)]
    {
        let bytes = Bytes::from(bytes.clone());
        with_broker(&format!("millrace.validate.records={validation}"), move |client| async move {
            client.topic().await;
            assert_eq!(client.produce(bytes).await, expected, "{validation}");
        });
    }
}
