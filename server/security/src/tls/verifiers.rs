//! Verifies the certificates of peers with rustls, and accepts three things that Java accepts too: a certificate that is itself in the
//! trust store, one of version 1, and a host name in the common name.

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
use super::version_1::Version1;

/// The content of a trust store.
#[derive(Debug)]
pub(super) struct Trust {
    /// The authorities among the certificates. Any other vouches only for itself.
    pub(super) roots: Arc<RootCertStore>,
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Verifies a certificate that is in the trust store or has version 1. `None` leaves it to rustls.
    fn verify_like_java(
        &self,
        certificate: &CertificateDer<'_>,
        now: UnixTime,
    ) -> Option<Result<(), Error>> {
        if self.certificates.iter().any(|trusted| trusted == certificate) {
            return Some(Certificate::parse(certificate)?.check_dates(now).map_err(Error::from));
        }
        Some(Version1::parse(certificate)?.verify(&self.roots.roots, &self.algorithms, now))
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
            match Version1::parse(certificate) {
                Some(certificate) => certificate.$method(message, signature, &self.trust.algorithms),
                None => $method(message, certificate, signature, &self.trust.algorithms),
            }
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
        let parsed = || ParsedCertificate::try_from(certificate);
        let Trust { roots, algorithms, .. } = &self.trust;
        self.trust.verify_like_java(certificate, now).unwrap_or_else(|| {
            verify_server_cert_signed_by_trust_anchor(
                &parsed()?,
                roots,
                issuers,
                now,
                algorithms.all,
            )
        })?;
        if self.verifies_host_name && !has_common_name(certificate, name) {
            if Version1::parse(certificate).is_some() {
                let (expected, presented) = (name.to_owned(), Vec::new());
                return Err(CertificateError::NotValidForNameContext { expected, presented }.into());
            }
            verify_server_name(&parsed()?, name)?;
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
    /// The verifier of rustls for the same roots, if there are any.
    pub(super) chains: Option<Arc<dyn ClientCertVerifier>>,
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
        match (self.trust.verify_like_java(certificate, now), &self.chains) {
            (Some(result), _) => result.map(|()| ClientCertVerified::assertion()),
            (None, Some(chains)) => chains.verify_client_cert(certificate, issuers, now),
            (None, None) => Err(CertificateError::UnknownIssuer.into()),
        }
    }

    verify_signatures!(verify_tls12_signature, verify_tls13_signature);
}
