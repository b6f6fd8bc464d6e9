//! Lets webpki, the library of rustls, verify certificates that Java accepts, but that are outside the profile of the public web.
//!
//! webpki gets a rewritten copy of each certificate, its stand-in, and checks dates, purposes, constraints and the path on those. When it
//! asks for the signature of a stand-in, the answer is about the original. So a stand-in is valid only if its original has been signed.
//!
//! | original | stand-in |
//! |---|---|
//! | X.509 version 1 | version 3 |
//! | a key that is only for RSA-PSS | an ordinary RSA key |
//! | a signature with RSA-PSS and any length of salt | the one identifier of RSA-PSS that webpki knows |
//! | a holder with `CA:TRUE`, with any extended key usage, or with Netscape's type | without that extension |

use aws_lc_rs::digest::{SHA256, SHA384, SHA512};
use aws_lc_rs::rsa::{KeySize, RsaParameters, RsaPssSaltLength, RsaSignaturePadding};
use aws_lc_rs::signature::VerificationAlgorithm;
use pkcs8::der::Tag;
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, alg_id,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::oid_registry::{
    OID_NIST_HASH_SHA256, OID_NIST_HASH_SHA384, OID_NIST_HASH_SHA512, OID_PKCS1_RSASSAPSS,
};
use x509_parser::signature_algorithm::RsaSsaPssParams;
use x509_parser::x509::X509Version;

use super::asn1::{content_of, explicit, items, wrap};

/// The encoded field of the version, and the encoded identifier of `subjectAltName`.
const VERSION_3: &[u8] = &[0xa0, 3, 2, 1, 2];
const ALTERNATIVE_NAMES: &[u8] = &[6, 3, 0x55, 0x1d, 0x11];

/// The number of fields in a certificate of version 1.
const VERSION_1_FIELDS: usize = 6;

/// A certificate in a form that webpki accepts.
#[derive(Debug)]
pub(super) struct StandIn {
    pub(super) der: CertificateDer<'static>,
    /// The part of the stand-in that a signature would cover, and the part of the original that its signature covers.
    signed: Vec<u8>,
    original: Vec<u8>,
    /// The parameters of the original's signature, if that has RSA-PSS.
    pss: Option<RsaParameters>,
}

impl StandIn {
    /// For the certificate of an authority, whose extensions all stay.
    pub(super) fn of_issuer(certificate: &X509Certificate<'_>) -> Option<Self> {
        Self::new(certificate, |_| Some(()))
    }

    /// For the certificate of a peer. `more_names` are encoded alternative names that it gets in addition to its own.
    pub(super) fn of_holder(certificate: &X509Certificate<'_>, more_names: &[u8]) -> Option<Self> {
        Self::new(certificate, |fields| {
            let mut old = Vec::new();
            if !certificate.extensions().is_empty() {
                old = items(content_of(&fields.pop()?)?)?;
            }
            let new = holder_extensions(certificate, &old, more_names)?;
            if !new.is_empty() {
                fields.push(wrap(explicit(3), &wrap(Tag::Sequence, &new)?)?);
            }
            Some(())
        })
    }

    fn new(
        certificate: &X509Certificate<'_>,
        edit: impl FnOnce(&mut Vec<Vec<u8>>) -> Option<()>,
    ) -> Option<Self> {
        let [original, outer_algorithm, signature] =
            items(certificate.as_raw())?.try_into().ok()?;
        let mut fields = items(&original)?;
        if certificate.version() == X509Version::V1 && fields.len() == VERSION_1_FIELDS {
            fields.insert(0, VERSION_3.to_vec());
        }
        edit(&mut fields)?;
        let [_version, _serial, algorithm, _issuer, _dates, _subject, key, ..] = &mut fields[..]
        else {
            return None;
        };
        if *algorithm != outer_algorithm {
            return None;
        }
        let pss = pss_parameters(certificate);
        if pss.is_some() {
            *algorithm = wrap(Tag::Sequence, &alg_id::RSA_PSS_SHA256)?;
        }
        if certificate.public_key().algorithm.algorithm == OID_PKCS1_RSASSAPSS {
            let kind = wrap(Tag::Sequence, &alg_id::RSA_ENCRYPTION)?;
            *key = wrap(Tag::Sequence, &[kind, items(key)?.pop()?].concat())?;
        }
        let algorithm = algorithm.clone();
        let signed = wrap(Tag::Sequence, &fields.concat())?;
        let der = wrap(Tag::Sequence, &[&signed[..], &algorithm, &signature].concat())?;
        Some(Self { der: der.into(), signed, original, pss })
    }
}

/// `encoded` has the extensions of the certificate, in their order.
fn holder_extensions(
    certificate: &X509Certificate<'_>,
    encoded: &[Vec<u8>],
    more_names: &[u8],
) -> Option<Vec<u8>> {
    if encoded.len() != certificate.extensions().len() {
        return None;
    }
    let (mut kept, mut names) = (Vec::new(), more_names.to_vec());
    for (extension, encoded) in certificate.extensions().iter().zip(encoded) {
        match extension.parsed_extension() {
            ParsedExtension::BasicConstraints(_) | ParsedExtension::NSCertType(_) => {}
            ParsedExtension::ExtendedKeyUsage(usage) if usage.any => {}
            ParsedExtension::SubjectAlternativeName(_) if !more_names.is_empty() => {
                names.extend_from_slice(content_of(extension.value)?);
            }
            _ => kept.extend_from_slice(encoded),
        }
    }
    if !names.is_empty() {
        let value = wrap(Tag::OctetString, &wrap(Tag::Sequence, &names)?)?;
        kept.extend(wrap(Tag::Sequence, &[ALTERNATIVE_NAMES, &value].concat())?);
    }
    Some(kept)
}

/// `None` unless the certificate is signed with RSA-PSS and SHA-2. OpenSSL 3.0 makes the salt as long as possible.
fn pss_parameters(certificate: &X509Certificate<'_>) -> Option<RsaParameters> {
    let algorithm = Some(&certificate.signature_algorithm);
    let algorithm = algorithm.filter(|it| it.algorithm == OID_PKCS1_RSASSAPSS)?;
    let written = RsaSsaPssParams::try_from(algorithm.parameters.as_ref()?).ok()?;
    let digests = [
        (OID_NIST_HASH_SHA256, &SHA256),
        (OID_NIST_HASH_SHA384, &SHA384),
        (OID_NIST_HASH_SHA512, &SHA512),
    ];
    let (hash, digest) = digests.iter().find(|(oid, _)| oid == written.hash_algorithm_oid())?;
    if written.mask_gen_algorithm().ok()?.hash != *hash {
        return None;
    }
    let salt = RsaPssSaltLength::Custom(written.salt_length().try_into().ok()?);
    let parameters = RsaParameters::get(RsaSignaturePadding::PSS, digest, KeySize::Rsa2048)?;
    Some(parameters.copy_with_pss_salt_length(salt))
}

/// An algorithm that verifies the signature of the original when webpki asks for that of a stand-in.
#[derive(Debug)]
pub(super) struct OfOriginals<'a> {
    pub(super) algorithm: &'a dyn SignatureVerificationAlgorithm,
    /// The holder comes first, so that no other certificate can answer for it.
    pub(super) chain: &'a [StandIn],
}

impl SignatureVerificationAlgorithm for OfOriginals<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let stand_in = self.chain.iter().find(|it| it.signed == message).ok_or(InvalidSignature)?;
        match &stand_in.pss {
            Some(parameters) => parameters
                .verify_sig(public_key, &stand_in.original, signature)
                .map_err(|_| InvalidSignature),
            None => self.algorithm.verify_signature(public_key, &stand_in.original, signature),
        }
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
