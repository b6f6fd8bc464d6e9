//! Metrics of TLS certificates.

use millrace_config::tls::TlsConfig;

use super::prometheus::{Exposition, MetricType};

pub(super) fn put_certificates(out: &mut Exposition, config: &TlsConfig) {
    let help =
        "When the first certificate of the key store expires, or the last one of the trust store.";
    let name = "millrace_tls_certificate_expiry_timestamp_seconds";
    let mut family = out.family(MetricType::Gauge, name, help);
    for (listener, context) in &config.contexts {
        for expiry in context.expiries() {
            family.put(&[("listener", listener), ("store", &expiry.store)], expiry.time);
        }
    }
    let help = "Whether the listener keeps its certificates because the new ones cannot be used.";
    let mut family = out.family(MetricType::Gauge, "millrace_tls_reload_failed", help);
    for (listener, context) in &config.contexts {
        family.put(&[("listener", listener)], u8::from(context.has_failed()));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::tls::test_certificates::Authority;
    use crate::tls::{Reloading, Role};

    #[test]
    fn expiry_and_failed_reloads_are_exposed() {
        let authority = Authority::new("ca");
        let settings = authority.settings(Some(&authority.issue_expired("broker", &[])), &[]);
        let context = Arc::new(Reloading::new("A", settings.clone(), Role::Server));
        context.open(&settings).unwrap();
        context.refresh(&authority.settings(None, &[]));
        let config =
            TlsConfig { contexts: [("A".to_owned(), context)].into(), ..Default::default() };
        let mut out = Exposition::default();
        put_certificates(&mut out, &config);
        let text = out.finish();
        assert!(text.contains("seconds{listener=\"A\",store=\"key\"} 1577836800\n"), "{text}");
        assert!(text.contains("millrace_tls_reload_failed{listener=\"A\"} 1\n"), "{text}");
    }
}
