//! Takes values of ASN.1 apart and puts them together, for input that the libraries accept only in another form.

use pkcs8::der::asn1::AnyRef;
use pkcs8::der::{Decode, Encode, Tag, TagNumber};
use x509_parser::asn1_rs::{self, Any, Class, FromBer, Header, Length, ToDer};

/// A PKCS12 file has about ten levels.
const DEPTH_MAX: usize = 32;

/// Encodes a value.
pub(super) fn wrap(tag: Tag, content: &[u8]) -> Option<Vec<u8>> {
    AnyRef::new(tag, content).ok()?.to_der().ok()
}

/// The tag `[number]` around other values.
pub(super) const fn explicit(number: u32) -> Tag {
    Tag::ContextSpecific { constructed: true, number: TagNumber(number) }
}

/// The content of an encoded value.
pub(super) fn content_of(der: &[u8]) -> Option<&[u8]> {
    AnyRef::from_der(der).ok().map(AnyRef::value)
}

/// The encoded items of a sequence.
pub(super) fn items(der: &[u8]) -> Option<Vec<Vec<u8>>> {
    Vec::<AnyRef<'_>>::from_der(der).ok()?.iter().map(|item| item.to_der().ok()).collect()
}

/// Converts BER to DER, as far as lengths and strings in pieces are concerned.
pub(super) fn ber_to_der(ber: &[u8]) -> Option<Vec<u8>> {
    convert(&Any::from_ber(ber).ok()?.1, DEPTH_MAX)
}

fn convert(value: &Any<'_>, depth: usize) -> Option<Vec<u8>> {
    let encode = |is_constructed, content: &[u8]| {
        let length = Length::Definite(content.len());
        let header = Header::new(value.class(), is_constructed, value.tag(), length);
        Any::new(header, content).to_der_vec().ok()
    };
    if value.header.is_primitive() {
        return encode(false, value.data);
    }
    let is_string = value.class() == Class::Universal && value.tag() == asn1_rs::Tag::OctetString;
    let (mut rest, mut content) = (value.data, Vec::new());
    while !rest.is_empty() {
        let (after, item) = Any::from_ber(rest).ok()?;
        let item = convert(&item, depth.checked_sub(1)?)?;
        content.extend_from_slice(if is_string { content_of(&item)? } else { &item });
        rest = after;
    }
    encode(!is_string, &content)
}
