//! The limits in certificates that Java enforces and webpki does not: the usage of a key, and constraints on the names in a subject.

use std::net::IpAddr;

use pkcs8::der::{Tag, TagNumber};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, GeneralSubtree, ParsedExtension};

use super::asn1::wrap;
use super::certificate::{common_name, text};

/// What the holder of a certificate does in a handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Client,
    Server,
}

/// Whether the key usage and Netscape's certificate type allow the key to sign a handshake (RFC 8446, 4.4.2.2).
pub(super) fn may_sign_handshake(holder: &X509Certificate<'_>, purpose: Purpose) -> bool {
    let has_type = holder.extensions().iter().all(|it| match (it.parsed_extension(), purpose) {
        (ParsedExtension::NSCertType(kind), Purpose::Client) => kind.ssl_client(),
        (ParsedExtension::NSCertType(kind), Purpose::Server) => kind.ssl_server(),
        _ => true,
    });
    let usage = holder.key_usage();
    has_type && usage.is_ok_and(|usage| usage.is_none_or(|it| it.value.digital_signature()))
}

/// The common name as an encoded alternative name, if it is a host name or an address and the certificate has no other of that kind.
/// Name constraints apply to it, because it becomes the principal or is compared with the host.
pub(super) fn implied_name(holder: &X509Certificate<'_>, purpose: Purpose) -> Option<Vec<u8>> {
    const DNS_NAME: u32 = 2;
    const IP_ADDRESS: u32 = 7;
    let name = common_name(holder.subject())?;
    let (number, value) = match name.parse() {
        Ok(IpAddr::V4(address)) => (IP_ADDRESS, address.octets().to_vec()),
        Ok(IpAddr::V6(address)) => (IP_ADDRESS, address.octets().to_vec()),
        Err(_) if is_host_name(&name, purpose) => (DNS_NAME, name.into_bytes()),
        Err(_) => return None,
    };
    let is_of_kind = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(_) => number == DNS_NAME,
        GeneralName::IPAddress(_) => number == IP_ADDRESS,
        _ => false,
    };
    let extension = holder.subject_alternative_name().ok().flatten();
    if extension.is_some_and(|it| it.value.general_names.iter().any(is_of_kind)) {
        return None;
    }
    wrap(Tag::ContextSpecific { constructed: false, number: TagNumber(number) }, &value)
}

/// For clients, this is Java's rule. The name of a server can also match a host with a wildcard or an underscore.
fn is_host_name(name: &str, purpose: Purpose) -> bool {
    let is_label = |label: &str| match purpose {
        Purpose::Client => {
            label.starts_with(|c: char| c.is_ascii_alphanumeric())
                && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
        }
        Purpose::Server => label.chars().all(|c| c.is_ascii_alphanumeric() || "-_*".contains(c)),
    };
    name.split('.').all(is_label)
}

/// Whether the issuer may certify the mail addresses in the subject of a certificate without alternative names (RFC 5280, 4.2.1.10).
pub(super) fn permits_mail_addresses(
    issuer: &X509Certificate<'_>,
    holder: &X509Certificate<'_>,
) -> bool {
    let (Ok(Some(constraints)), Ok(None)) =
        (issuer.name_constraints(), holder.subject_alternative_name())
    else {
        return true;
    };
    holder.subject().iter_email().filter_map(text).all(|address| {
        let permitted = matches(constraints.value.permitted_subtrees.as_deref(), &address);
        let excluded = matches(constraints.value.excluded_subtrees.as_deref(), &address);
        (permitted.is_empty() || permitted.contains(&true)) && !excluded.contains(&true)
    })
}

/// For each constraint on mail addresses, whether it covers this one. It is an address, a host, or a domain with a leading dot.
fn matches(subtrees: Option<&[GeneralSubtree<'_>]>, address: &str) -> Vec<bool> {
    let address = address.to_ascii_lowercase();
    let covers = |subtree: &GeneralSubtree<'_>| {
        let GeneralName::RFC822Name(base) = &subtree.base else { return None };
        let base = base.to_ascii_lowercase();
        let before = address.strip_suffix(&base);
        Some(before.is_some_and(|it| it.is_empty() || it.ends_with('@') || base.starts_with('.')))
    };
    subtrees.unwrap_or_default().iter().filter_map(covers).collect()
}
