//! Says why a handshake has failed, in terms of Kafka's settings.

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

use super::certificate::date;
use super::trust::Violation;

/// The cause of a TLS error, and what to do about it. "The peer" is the other side of the connection.
#[must_use]
pub fn explain(error: &Error) -> String {
    let remedy = match error {
        Error::InvalidCertificate(error) => {
            return format!("the peer's certificate {}", certificate_fault(error));
        }
        Error::NoCertificatesPresented => {
            return "the client has sent no certificate, but ssl.client.auth is required: give it a key store \
                    with a certificate from a trusted issuer"
                .to_owned();
        }
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => {
            return "the peer does not speak TLS (use the same security protocol on both sides)"
                .to_owned();
        }
        Error::PeerIncompatible(_)
        | Error::AlertReceived(
            AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure,
        ) => "compare ssl.enabled.protocols, ssl.cipher.suites and ssl.client.auth of both sides",
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "the peer requires a certificate: set ssl.keystore.location"
        }
        Error::AlertReceived(AlertDescription::CertificateExpired) => {
            "the peer says that the certificate in the key store has expired: renew it"
        }
        Error::AlertReceived(
            AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::DecryptError,
        ) => {
            "the peer does not accept the certificate in the key store: check its dates, its host names \
             and the peer's trust store"
        }
        _ => return error.to_string(),
    };
    format!("{error} ({remedy})")
}

/// Completes a sentence about a certificate.
pub(super) fn certificate_fault(error: &CertificateError) -> String {
    let shown = |time: &UnixTime| date(i64::try_from(time.as_secs()).unwrap_or(i64::MAX));
    match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired on {}: renew it", shown(not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is not valid before {}: check the clocks", shown(not_before))
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is not from a trusted issuer: add its authority to ssl.truststore.location".to_owned()
        }
        CertificateError::NotValidForNameContext { expected, presented } => format!(
            "is not valid for the host name {}, but for [{}]: add the name to the certificate, or connect by \
             another one (ssl.endpoint.identification.algorithm)",
            expected.to_str(),
            presented.join(", ")
        ),
        CertificateError::Other(other) if other.0.is::<Violation>() => other.to_string(),
        CertificateError::Other(other) => format!("is invalid: {other}"),
        other => format!("is invalid: {other}"),
    }
}
