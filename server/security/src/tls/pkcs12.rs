//! Opens PKCS12 files (RFC 7292). The library reads only DER, but BouncyCastle and NSS write BER, which is converted first.

use p12_keystore::error::Error;
use p12_keystore::{KeyStore, Pkcs12Archive, Pkcs12ImportPolicy};
use pkcs8::ObjectIdentifier;
use pkcs8::der::{Encode, Tag, TagNumber};
use x509_parser::asn1_rs::{FromBer, Header};

use super::asn1::{ber_to_der, content_of, explicit, items, wrap};

const VERSION_3: &[u8] = &[2, 1, 3];
const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const ENCRYPTED_DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.6");
const ENCRYPTED_KEY: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.2");

/// Whether the bytes begin like a PKCS12 file.
pub(super) fn is_pkcs12(bytes: &[u8]) -> bool {
    Header::from_ber(bytes).is_ok_and(|(content, _)| content.starts_with(VERSION_3))
}

pub(super) fn open(
    bytes: &[u8],
    password: &str,
    policy: Pkcs12ImportPolicy,
) -> Result<KeyStore, Error> {
    match KeyStore::from_pkcs12(bytes, password, policy) {
        Err(Error::DerError(_)) => {
            let (safes, mac) = split(bytes).ok_or(Error::InvalidData)?;
            check_mac(&safes, &mac, password)?;
            let converted = convert_safes(&safes).and_then(|safes| file(&safes, &[]));
            KeyStore::from_pkcs12(&converted.ok_or(Error::InvalidData)?, password, policy)
        }
        result => result,
    }
}

/// Decrypts a PKCS#8 key that has one of the encryption schemes of PKCS12.
pub(super) fn decrypt_key(encrypted_key: &[u8], password: &str) -> Option<Vec<u8>> {
    let safe = data(&wrap(Tag::Sequence, &typed(ENCRYPTED_KEY, encrypted_key)?)?)?;
    let file = file(&wrap(Tag::Sequence, &safe)?, &[])?;
    let archive = Pkcs12Archive::from_pkcs12(&file, password).ok()?;
    Some(archive.keys.first()?.key.as_der().to_vec())
}

/// Returns the safes of a file as they were written, and its MAC, which may be empty.
fn split(ber: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let fields = items(&ber_to_der(ber)?)?;
    let [_version, content, mac @ ..] = &fields[..] else { return None };
    Some((content_of(&value_of(DATA, content)?)?.to_vec(), mac.concat()))
}

/// The MAC covers the safes in BER. The library verifies it first, and then fails to decode them.
fn check_mac(safes: &[u8], mac: &[u8], password: &str) -> Result<(), Error> {
    if mac.is_empty() {
        return Ok(());
    }
    let open =
        |safes| Pkcs12Archive::from_pkcs12(&file(safes, mac).ok_or(Error::InvalidData)?, password);
    // Only a MAC that rejects other content has really been verified.
    match open(&[]) {
        Err(Error::MacError(_)) => {}
        other => return Err(other.err().unwrap_or(Error::InvalidData)),
    }
    match open(safes) {
        Ok(_) | Err(Error::DerError(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

fn convert_safes(ber: &[u8]) -> Option<Vec<u8>> {
    let convert = |safe: &Vec<u8>| match value_of(DATA, safe) {
        Some(bags) => data(&ber_to_der(content_of(&bags)?)?),
        None => typed(ENCRYPTED_DATA, &join_ciphertext(&value_of(ENCRYPTED_DATA, safe)?)?),
    };
    let safes: Option<Vec<_>> = items(&ber_to_der(ber)?)?.iter().map(convert).collect();
    wrap(Tag::Sequence, &safes?.concat())
}

/// The ciphertext of `EncryptedData` (RFC 5652, 8) has an implicit tag, so only its position shows that it is a string in pieces.
fn join_ciphertext(encrypted_data: &[u8]) -> Option<Vec<u8>> {
    const IN_PIECES: u8 = 0xa0;
    let mut fields = items(encrypted_data)?;
    let mut info = items(fields.get(1)?)?;
    if let Some(ciphertext) = info.last_mut().filter(|it| it.starts_with(&[IN_PIECES])) {
        let pieces = items(&wrap(Tag::Sequence, content_of(ciphertext)?)?)?;
        let pieces: Option<Vec<_>> = pieces.iter().map(|piece| content_of(piece)).collect();
        let tag = Tag::ContextSpecific { constructed: false, number: TagNumber(0) };
        *ciphertext = wrap(tag, &pieces?.concat())?;
    }
    *fields.get_mut(1)? = wrap(Tag::Sequence, &info.concat())?;
    wrap(Tag::Sequence, &fields.concat())
}

fn file(safes: &[u8], mac: &[u8]) -> Option<Vec<u8>> {
    wrap(Tag::Sequence, &[VERSION_3, &data(safes)?, mac].concat())
}

fn data(content: &[u8]) -> Option<Vec<u8>> {
    typed(DATA, &wrap(Tag::OctetString, content)?)
}

/// A value with its type, which is the form of safes and bags.
fn typed(kind: ObjectIdentifier, value: &[u8]) -> Option<Vec<u8>> {
    wrap(Tag::Sequence, &[kind.to_der().ok()?, wrap(explicit(0), value)?].concat())
}

/// Reverses [`typed`], if the type is this one.
fn value_of(kind: ObjectIdentifier, typed: &[u8]) -> Option<Vec<u8>> {
    let [found, value] = items(typed)?.try_into().ok()?;
    (found == kind.to_der().ok()?).then_some(content_of(&value)?.to_vec())
}
