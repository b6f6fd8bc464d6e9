//! The verifiers that rustls calls in a handshake. Like Java, they accept a host name in the common name, and keys that are only for RSA-PSS.

use std::sync::LazyLock;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::certificate::{Certificate, decode};
use super::limits::Purpose;
use super::provider;
use super::stand_in::StandIn;
use super::trust::Trust;

/// The schemes `rsa_pss_pss_*` (RFC 8446, 4.2.3), each with the one that differs only in the type of the key. rustls has no names for
/// them, and allows them only in TLS 1.3.
const PSS_KEY_SCHEMES: [(u16, SignatureScheme); 3] = [
    (0x0809, SignatureScheme::RSA_PSS_SHA256),
    (0x080a, SignatureScheme::RSA_PSS_SHA384),
    (0x080b, SignatureScheme::RSA_PSS_SHA512),
];

/// The algorithms with which a peer may sign a handshake.
fn algorithms() -> WebPkiSupportedAlgorithms {
    type Scheme = (SignatureScheme, &'static [&'static dyn SignatureVerificationAlgorithm]);
    static SCHEMES: LazyLock<Vec<Scheme>> = LazyLock::new(|| {
        let known = provider().signature_verification_algorithms.mapping;
        let added = PSS_KEY_SCHEMES.iter().filter_map(|(code, like)| {
            let (_, algorithms) = known.iter().find(|(scheme, _)| scheme == like)?;
            Some((SignatureScheme::from(*code), *algorithms))
        });
        known.iter().copied().chain(added).collect()
    });
    // `all` is only for the signatures of certificates.
    WebPkiSupportedAlgorithms { all: &[], mapping: SCHEMES.as_slice() }
}

/// A certificate with the key and the names of the peer's, which rustls can decode.
fn stand_in(certificate: &[u8]) -> Result<CertificateDer<'static>, CertificateError> {
    let stand_in = decode(certificate).and_then(|it| StandIn::of_holder(&it, &[]));
    stand_in.map(|it| it.der).ok_or(CertificateError::BadEncoding)
}

/// The methods that both kinds of verifier have.
macro_rules! verify_signatures {
    ($($method:ident),+) => {
        $(fn $method(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            $method(message, &stand_in(certificate)?, signature, &algorithms())
        })+

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            algorithms().supported_schemes()
        }
    };
}

#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) trust: Trust,
    pub(super) verifies_host_name: bool,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trust.verify(certificate, issuers, Purpose::Server, now)?;
        if self.verifies_host_name && !has_common_name(certificate, name) {
            verify_server_name(&ParsedCertificate::try_from(&stand_in(certificate)?)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!(verify_tls12_signature, verify_tls13_signature);
}

/// Whether a certificate without DNS names has the host as its common name. A wildcard matches the first label.
fn has_common_name(certificate: &[u8], name: &ServerName<'_>) -> bool {
    let ServerName::DnsName(host) = name else { return false };
    let Some(pattern) = Certificate::parse(certificate).and_then(|it| it.fallback_host) else {
        return false;
    };
    match (pattern.strip_prefix("*."), host.as_ref().split_once('.')) {
        (Some(domain), Some((_, rest))) => {
            domain.contains('.') && domain.eq_ignore_ascii_case(rest)
        }
        _ => pattern.eq_ignore_ascii_case(host.as_ref()),
    }
}

#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) trust: Trust,
    pub(super) is_mandatory: bool,
    /// The names of all trusted certificates, by which a client chooses its own.
    pub(super) subjects: Vec<DistinguishedName>,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust.verify(certificate, issuers, Purpose::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!(verify_tls12_signature, verify_tls13_signature);
}
