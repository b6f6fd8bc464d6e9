//! What the fields of an access control entry mean: Kafka's codes, host patterns, and filters.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use millrace_formats::codec::Str;

use super::record::AccessControlEntry;

/// In a filter, the code that matches every resource type, pattern type, operation or permission type.
pub const ANY: i8 = 1;
/// The pattern type of a filter that finds all entries which apply to a name.
pub const MATCH: i8 = 2;
/// The pattern type of a complete name, or of [`WILDCARD`].
pub const LITERAL: i8 = 3;
/// The pattern type of the beginning of names.
pub const PREFIXED: i8 = 4;
/// The operation that includes all others.
pub const ALL: i8 = 2;
/// The permission type that denies.
pub const DENY: i8 = 2;
/// The permission type that allows.
pub const ALLOW: i8 = 3;
/// The resource type of topics.
pub const TOPIC: i8 = 2;
/// The resource type of groups.
pub const GROUP: i8 = 3;
/// The resource type of transactional ids.
pub const TRANSACTIONAL_ID: i8 = 5;
/// The resource type of the cluster.
pub const CLUSTER: i8 = 4;
/// The only name of a resource of the type [`CLUSTER`].
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// Every resource, user or host.
pub const WILDCARD: &str = "*";

/// Everything but the id. Entries are equal if this is.
#[must_use]
pub fn content(entry: &AccessControlEntry) -> ([i8; 4], [&str; 3]) {
    let codes = [entry.resource_type, entry.pattern_type, entry.operation, entry.permission_type];
    (codes, [&entry.resource_name, &entry.principal, &entry.host].map(|text| text.as_str()))
}

/// Selects access control entries. `None` and [`ANY`] match everything.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of an entry")]
pub struct AclFilter {
    pub resource_type: i8,
    pub resource_name: Option<Str>,
    pub pattern_type: i8,
    pub principal: Option<Str>,
    pub host: Option<Str>,
    pub operation: i8,
    pub permission_type: i8,
}

impl AclFilter {
    /// Whether the filter selects `entry`.
    #[must_use]
    pub fn matches(&self, entry: &AccessControlEntry) -> bool {
        let code = |wanted, actual| wanted == ANY || wanted == actual;
        let text = |wanted: &Option<Str>, actual| wanted.as_ref().is_none_or(|text| text == actual);
        code(self.resource_type, entry.resource_type)
            && code(self.operation, entry.operation)
            && code(self.permission_type, entry.permission_type)
            && text(&self.principal, &entry.principal)
            && text(&self.host, &entry.host)
            && match (self.pattern_type, self.resource_name.as_deref()) {
                (MATCH, None) => true,
                (MATCH, Some(name)) if entry.pattern_type == LITERAL => {
                    [name, WILDCARD].contains(&entry.resource_name.as_str())
                }
                (MATCH, Some(name)) => name.starts_with(entry.resource_name.as_str()),
                (pattern_type, _) => {
                    code(pattern_type, entry.pattern_type)
                        && text(&self.resource_name, &entry.resource_name)
                }
            }
    }
}

/// The clients that an entry applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hosts {
    /// All clients.
    All,
    /// One address, with the zone of an IPv6 address, or 0.
    Address(IpAddr, u32),
    /// The addresses that have this many leading bits in common with the address.
    Range(IpAddr, u32),
}

impl Hosts {
    /// Returns `None` if no client can match. Kafka compares addresses as text, so neither `localhost` nor `::1` matches: Java writes
    /// the latter as `0:0:0:0:0:0:0:1`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if text == WILDCARD {
            return Some(Self::All);
        }
        if let Some((address, bits)) = text.split_once('/') {
            let (address, bits) = (parse_network(address)?, parse_digits(bits)?);
            return (bits <= bits_of(address).1).then_some(Self::Range(address, bits));
        }
        let (text, zone) = text.split_once('%').unwrap_or((text, "0"));
        let address = text.parse().ok()?;
        let is_like_java = match address {
            IpAddr::V4(_) => true,
            IpAddr::V6(v6) => v6.segments().map(|group| format!("{group:x}")).join(":") == text,
        };
        is_like_java.then_some(Self::Address(address, zone.parse().ok()?))
    }

    /// Whether the client at this address is one of them.
    #[must_use]
    pub fn contains(self, client: SocketAddr) -> bool {
        // A socket for both protocols reports IPv4 clients as `::ffff:a.b.c.d`.
        let ip = client.ip().to_canonical();
        match (self, client) {
            (Self::All, _) => true,
            (Self::Address(address, zone), SocketAddr::V6(client)) => {
                address == ip && zone == client.scope_id()
            }
            (Self::Address(address, _), SocketAddr::V4(_)) => address == ip,
            (Self::Range(network, bits), _) => {
                let ((network, width), (ip, ip_width)) = (bits_of(network), bits_of(ip));
                width == ip_width && (network ^ ip).leading_zeros() >= bits
            }
        }
    }
}

/// The address in the leading bits of a number, and their count.
fn bits_of(address: IpAddr) -> (u128, u32) {
    match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96, 32),
        IpAddr::V6(address) => (address.to_bits(), 128),
    }
}

fn parse_digits(text: &str) -> Option<u32> {
    let is_number = text.len() <= 3 && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| is_number)
}

/// Kafka accepts leading zeros in the address of a range, and the standard library does not.
fn parse_network(text: &str) -> Option<IpAddr> {
    if text.contains(':') {
        return text.parse().ok();
    }
    let octets = text.split('.').map(|octet| u8::try_from(parse_digits(octet)?).ok());
    let octets: [u8; 4] = octets.collect::<Option<Vec<_>>>()?.try_into().ok()?;
    Some(Ipv4Addr::from(octets).into())
}
