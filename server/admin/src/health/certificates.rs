//! The expiry of certificates.

use millrace_client::clock::unix_ms;

use super::CERTIFICATES;
use crate::findings::{Report, Severity};

/// That of the alert in `docs/monitoring/alerts.yml`.
const WARNING_DAYS: i64 = 14;
const REMEDY: &str = "put a new certificate into the key store (docs/operate/security.md#tls)";

/// `expiry` is in seconds since 1970.
pub fn check_expiry(item: &str, expiry: i64, report: &mut Report) {
    let (severity, message) = match expiry.saturating_sub(unix_ms() / 1000) {
        ..0 => (Severity::Error, "certificates have expired".into()),
        left if left >= WARNING_DAYS * 86_400 => return,
        _ => (Severity::Warning, format!("certificates expire within {WARNING_DAYS} days")),
    };
    report.add(severity, CERTIFICATES, message).item(item).remedy(REMEDY);
}
