//! Removes from a listing the keys that are no plain paths, such as `logs//today`. Other users of a bucket may have written them, and
//! `object_store` would fail the whole listing, or change the key with which the next page begins.

use super::object_path;

/// The elements for an object and for its key: in S3 and Google Cloud Storage, and in Azure.
const ELEMENTS: [(&str, &str); 2] = [("Contents", "Key"), ("Blob", "Name")];

pub(super) fn without_unusable_keys(document: &[u8]) -> String {
    let document = String::from_utf8_lossy(document).into_owned();
    ELEMENTS.into_iter().fold(document, |document, (object, key)| {
        let [open, close, open_key] =
            [format!("<{object}>"), format!("</{object}>"), format!("<{key}>")];
        let (mut kept, mut rest) = (String::with_capacity(document.len()), document.as_str());
        while let Some((before, after)) = rest.split_once(&open)
            && let Some((entry, after)) = after.split_once(&close)
        {
            kept.push_str(before);
            let name = entry.split_once(&open_key).and_then(|(_, name)| name.split('<').next());
            if name.is_none_or(is_usable) {
                kept.extend([open.as_str(), entry, close.as_str()]);
            }
            rest = after;
        }
        kept + rest
    })
}

/// Named entities stand for harmless characters, but numbered ones may not.
fn is_usable(escaped: &str) -> bool {
    let mut pieces = escaped.split("&#");
    let mut key = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (number, text) = piece.split_once(';').unwrap_or_default();
        let code = match number.strip_prefix('x') {
            Some(hex) => u32::from_str_radix(hex, 16),
            None => number.parse(),
        };
        let Some(character) = code.ok().and_then(char::from_u32) else { return false };
        key.push(character);
        key.push_str(text);
    }
    // The parser drops spaces at both ends.
    key.trim_ascii() == key && object_path(&key).is_ok()
}
