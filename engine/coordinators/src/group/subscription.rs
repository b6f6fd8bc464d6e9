//! Reads the topics from a consumer's subscription (`ConsumerProtocolSubscription`).

use std::collections::BTreeSet;

use millrace_formats::codec::decode_lossy;

/// The protocol type of consumers, as opposed to Kafka Connect workers, for example.
pub(super) const CONSUMER_PROTOCOL: &str = "consumer";

/// Returns the topics of a subscription, or none if `bytes` is not a subscription. Reads only the fields that all
/// versions have in common: the version as i16, and the topics as an i32 count followed by strings with i16 length.
pub(super) fn subscribed_topics(bytes: &[u8]) -> Option<BTreeSet<String>> {
    let (version, rest) = bytes.split_first_chunk::<2>()?;
    if i16::from_be_bytes(*version) < 0 {
        return None;
    }
    let (count, mut rest) = rest.split_first_chunk::<4>()?;
    let count = i32::from_be_bytes(*count);
    let mut topics = BTreeSet::new();
    for _ in 0..u32::try_from(count).ok()? {
        let (length, tail) = rest.split_first_chunk::<2>()?;
        let length = usize::try_from(i16::from_be_bytes(*length)).ok()?;
        let (name, tail) = tail.split_at_checked(length)?;
        topics.insert(decode_lossy(name));
        rest = tail;
    }
    Some(topics)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscription_is_read_or_rejected() {
        let v1 = b"\0\x01\0\0\0\x02\0\x01a\0\x02bc\xff\xff\xff\xff\0\0\0\0";
        assert_eq!(subscribed_topics(v1), Some(["a".to_owned(), "bc".to_owned()].into()));
        assert_eq!(subscribed_topics(b"\0\0\0\0\0\0"), Some(BTreeSet::new()));
        let not_utf8 = subscribed_topics(b"\0\0\0\0\0\x01\0\x02a\xff");
        assert_eq!(not_utf8, Some(["a\u{fffd}".to_owned()].into()));
        for cut in 0..13 {
            assert_eq!(subscribed_topics(&v1[..cut]), None, "truncated to {cut} bytes");
        }
        for bad in [
            &b"\xff\xff\0\0\0\0"[..],
            b"\0\0\xff\xff\xff\xff",
            b"\0\0\x7f\xff\xff\xff",
            b"\0\0\0\0\0\x01\xff\xff",
        ] {
            assert_eq!(subscribed_topics(bad), None, "{bad:?}");
        }
    }
}
