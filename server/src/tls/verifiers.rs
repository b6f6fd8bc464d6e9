//! Verifies the certificates of peers with rustls, and accepts two things that Java accepts too: a certificate that is itself in the trust
//! store, and a host name in the common name.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};

use super::certificate::Certificate;

/// The content of a trust store.
#[derive(Debug)]
pub(super) struct Trust {
    pub(super) roots: Arc<RootCertStore>,
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Whether the certificate is in the trust store and valid now.
    fn contains(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        self.certificates.iter().any(|trusted| trusted == certificate)
            && Certificate::parse(certificate)
                .is_some_and(|it| (it.not_before..=it.not_after).contains(&now))
    }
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
            $method(message, certificate, signature, &self.trust.algorithms)
        })+

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.trust.algorithms.supported_schemes()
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
        let parsed = ParsedCertificate::try_from(certificate)?;
        let Trust { roots, algorithms, .. } = &self.trust;
        if !self.trust.contains(certificate, now) {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                issuers,
                now,
                algorithms.all,
            )?;
        }
        if self.verifies_host_name {
            match verify_server_name(&parsed, name) {
                Err(Error::InvalidCertificate(
                    CertificateError::NotValidForName
                    | CertificateError::NotValidForNameContext { .. },
                )) if has_common_name(certificate, name) => {}
                result => result?,
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!(verify_tls12_signature, verify_tls13_signature);
}

/// Whether a certificate without DNS names has the host as its common name. A wildcard stands for the first label.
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
    /// The verifier of rustls for the same roots.
    pub(super) chains: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.chains.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chains.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.trust.contains(certificate, now) {
            return Ok(ClientCertVerified::assertion());
        }
        self.chains.verify_client_cert(certificate, issuers, now)
    }

    verify_signatures!(verify_tls12_signature, verify_tls13_signature);
}
