//! Certificates of X.509 version 1, which rustls does not decode. `openssl x509 -req` makes them unless it is given extensions, so many
//! Kafka clusters have them. They are accepted if a trusted certificate has signed them directly. webpki, the library of rustls,
//! verifies each signature with the raw key.

use pkcs8::der::asn1::{AnyRef, BitStringRef};
use pkcs8::der::{Decode, Encode, Tag, Tagged};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, TrustAnchor, UnixTime,
};
use rustls::{CertificateError, DigitallySignedStruct, Error};
use webpki::RawPublicKeyEntity;

use super::certificate::Certificate;

/// A certificate without extensions.
pub(super) struct Version1<'a> {
    der: &'a [u8],
    content: Certificate,
}

impl<'a> Version1<'a> {
    /// `None` for any other certificate.
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        Certificate::parse(der).filter(|it| it.is_version_1).map(|content| Self { der, content })
    }

    /// Checks the dates, and the signature of one of the `roots`.
    pub(super) fn verify(
        &self,
        roots: &[TrustAnchor<'_>],
        algorithms: &WebPkiSupportedAlgorithms,
        now: UnixTime,
    ) -> Result<(), Error> {
        self.content.check_dates(now)?;
        if roots.iter().any(|root| self.is_signed_by(root, algorithms) == Some(true)) {
            Ok(())
        } else {
            Err(CertificateError::UnknownIssuer.into())
        }
    }

    fn is_signed_by(
        &self,
        root: &TrustAnchor<'_>,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Option<bool> {
        let issuer = AnyRef::from_der(&self.content.issuer).ok()?;
        // Nothing here would enforce constraints.
        if issuer.value() != &*root.subject || root.name_constraints.is_some() {
            return None;
        }
        let [signed, algorithm, signature] =
            Vec::<AnyRef<'_>>::from_der(self.der).ok()?.try_into().ok()?;
        let signature = BitStringRef::try_from(signature).ok()?;
        algorithm.tag().assert_eq(Tag::Sequence).ok()?;
        let key = AnyRef::new(Tag::Sequence, &root.subject_public_key_info).ok()?.to_der().ok()?;
        let named = algorithms.all.iter().filter(|it| *it.signature_alg_id() == *algorithm.value());
        Some(verifies(named, &key, &signed.to_der().ok()?, signature.as_bytes()?))
    }

    pub(super) fn verify_tls12_signature(
        &self,
        message: &[u8],
        signature: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        let of_scheme = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signature.scheme);
        let named = of_scheme.flat_map(|(_, algorithms)| *algorithms);
        verifies(named, &self.content.public_key, message, signature.signature())
            .then(HandshakeSignatureValid::assertion)
            .ok_or_else(|| CertificateError::BadSignature.into())
    }

    pub(super) fn verify_tls13_signature(
        &self,
        message: &[u8],
        signature: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = self.content.public_key.as_slice().into();
        verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
    }
}

/// Whether a signature is valid with one of `algorithms` and with `key`, an encoded `SubjectPublicKeyInfo`.
fn verifies<'v>(
    mut algorithms: impl Iterator<Item = &'v &'static dyn SignatureVerificationAlgorithm>,
    key: &[u8],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(key);
    RawPublicKeyEntity::try_from(&key)
        .is_ok_and(|key| algorithms.any(|it| key.verify_signature(*it, message, signature).is_ok()))
}
