//! Parses and validates `listeners`, `advertised.listeners` and the settings that belong to them.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use super::cluster;
use super::controller::{Mode, QUORUM_ENABLE};
use super::settings::Settings;
use super::{HostEnvironment, Notice, Problem};

/// A host and a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// A host name or IP address, without brackets. Empty means all interfaces.
    pub host: String,
    /// The port. 0 lets the operating system choose one.
    pub port: u16,
}

impl Endpoint {
    /// Whether only processes on this machine can connect.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        let address = self.host.parse::<IpAddr>();
        self.host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|a| a.is_loopback())
    }

    /// Whether the address means all interfaces.
    #[must_use]
    pub fn is_wildcard(&self) -> bool {
        let address = self.host.parse::<IpAddr>();
        self.host.is_empty() || address.is_ok_and(|a| a.is_unspecified())
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// How the connections of a listener are protected. The number is that in Kafka's protocol and records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SecurityProtocol {
    /// Neither encryption nor authentication.
    #[default]
    Plaintext = 0,
    /// TLS.
    Ssl = 1,
    /// SASL without encryption.
    SaslPlaintext = 2,
    /// SASL inside of TLS.
    SaslSsl = 3,
}

impl SecurityProtocol {
    const ALL: [Self; 4] = [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl];

    /// The name in settings.
    #[must_use]
    pub const fn name(self) -> &'static str {
        PROTOCOLS[self as usize]
    }

    /// Finds a protocol by its name in upper case.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.name() == name)
    }

    /// The number in Kafka's protocol and records.
    #[must_use]
    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Whether connections use TLS.
    #[must_use]
    pub const fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether clients authenticate with SASL.
    #[must_use]
    pub const fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

/// A listener of the broker or of the controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// The name in upper case, such as `PLAINTEXT`.
    pub name: String,
    /// Its entry in `listener.security.protocol.map`.
    pub protocol: SecurityProtocol,
    /// The address to listen on.
    pub bind: Endpoint,
    /// The address that clients use to connect. Port 0 means the port of `bind`. `None` if `advertised.listeners` does not contain the
    /// listener.
    pub advertised: Option<Endpoint>,
}

const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
pub(super) const ALLOW_PLAINTEXT: &str = "millrace.allow.plaintext.non.loopback";

/// `controller.listener.names` in upper case.
pub(super) fn controller_names(settings: &Settings) -> Vec<String> {
    settings.list(cluster::CONTROLLER_LISTENERS).iter().map(|name| name.to_uppercase()).collect()
}

/// Parses and validates all settings of listeners. Returns those of the broker, and those of a controller of a quorum.
pub(super) fn read(
    settings: &Settings,
    environment: &HostEnvironment,
    notices: &mut Vec<Notice>,
    problems: &mut Vec<Problem>,
) -> (Vec<Listener>, Vec<Listener>) {
    let (mode, controllers) = (Mode::of(settings), controller_names(settings));
    let found = problems.len();
    let protocols = protocol_map(settings, &controllers, problems);
    let bound = parse_list(settings, "listeners", problems);
    let mut advertised = parse_list(settings, "advertised.listeners", problems);
    // As in Kafka, an empty host means the name of the machine.
    for (_, endpoint) in advertised.iter_mut().filter(|(_, endpoint)| endpoint.host.is_empty()) {
        endpoint.host = environment.host_name.clone().unwrap_or_default();
    }
    if problems.len() > found {
        return (Vec::new(), Vec::new());
    }
    check_protocols(&bound, &protocols, problems);
    check_ports(settings, &bound, problems);
    let (of_controller, of_broker): (Vec<_>, Vec<_>) =
        bound.into_iter().partition(|(name, _)| controllers.contains(name));
    check_roles(settings, (&of_broker, &of_controller), notices, problems);
    let explicit = settings.is_explicit("advertised.listeners");
    if explicit && mode != Mode::Controller {
        check_advertised(settings, &advertised, &of_broker, &controllers, problems);
    }
    let listener = |name: &String, bind: &Endpoint| Listener {
        name: name.clone(),
        // A missing entry has been reported.
        protocol: protocols
            .get(name)
            .and_then(|name| SecurityProtocol::parse(name))
            .unwrap_or_default(),
        bind: bind.clone(),
        advertised: advertised.iter().find(|(other, _)| other == name).map(|(_, it)| it.clone()),
    };
    let mut listeners = Vec::new();
    for (name, bind) in of_broker.iter().filter(|_| mode != Mode::Controller) {
        let mut listener = listener(name, bind);
        check_access(settings, &listener, notices, problems);
        if !explicit {
            listener.advertised =
                Some(default_advertised(settings, environment, name, bind, notices));
        }
        listeners.push(listener);
    }
    if mode != Mode::Controller {
        check_inter_broker(settings, &listeners, problems);
    }
    let mut controller_listeners = Vec::new();
    for name in controllers.iter().filter(|_| mode.has_controller()) {
        let Some((_, bind)) = of_controller.iter().find(|(other, _)| other == name) else {
            let message = format!("listeners does not contain it: add {name}://host:9093 there");
            problems.push(Problem::new(cluster::CONTROLLER_LISTENERS, name, message));
            continue;
        };
        let mut listener = listener(name, bind);
        check_access(settings, &listener, notices, problems);
        let of_voter = own_voter_address(settings).filter(|_| controller_listeners.is_empty());
        let address = listener.advertised.take().or(of_voter);
        let address = address
            .unwrap_or_else(|| default_advertised(settings, environment, name, bind, notices));
        if address.is_wildcard() || address.port == 0 || bind.port == 0 {
            let message = "other nodes cannot connect to this controller: use a fixed port, and a host that they can reach";
            problems.push(Problem::new(
                "advertised.listeners",
                format!("{name}://{address}"),
                message,
            ));
        }
        controller_listeners.push(Listener { advertised: Some(address), ..listener });
    }
    (listeners, controller_listeners)
}

/// The entry of this node in `controller.quorum.voters`.
fn own_voter_address(settings: &Settings) -> Option<Endpoint> {
    let mut voters = cluster::voters(settings, &mut Vec::new()).into_iter();
    voters.find(|(id, _)| i64::from(*id) == settings.integer("node.id")).map(|(_, address)| address)
}

/// Names of listeners with their addresses.
type Named = [(String, Endpoint)];

/// Checks that the listeners fit `process.roles`.
fn check_roles(
    settings: &Settings,
    (of_broker, of_controller): (&Named, &Named),
    notices: &mut Vec<Notice>,
    problems: &mut Vec<Problem>,
) {
    let mode = Mode::of(settings);
    for (name, endpoint) in of_controller {
        let text = format!("{name}://{endpoint}");
        if mode == Mode::Broker {
            let message = format!(
                "controller.listener.names contains {name}, but this node is not a controller: remove the \
                 listener here, or there"
            );
            problems.push(Problem::new("listeners", text, message));
        } else if mode == Mode::Single && settings.is_explicit(QUORUM_ENABLE) {
            let message = format!(
                "not opening controller listener {text}: the controller is embedded (set {QUORUM_ENABLE}=true if other \
                 nodes are to join this one)"
            );
            notices.push(Notice::info("controller.listener.names", message));
        }
    }
    let message = match (mode, of_broker) {
        (Mode::Single | Mode::Combined, []) => {
            "all listeners belong to the controller: add a listener for clients"
        }
        (Mode::Controller, [_, ..]) => {
            "this node is not a broker: keep only the listeners in controller.listener.names"
        }
        _ => return,
    };
    problems.push(Problem::new("listeners", settings.display_text("listeners"), message));
}

fn check_access(
    settings: &Settings,
    listener: &Listener,
    notices: &mut Vec<Notice>,
    problems: &mut Vec<Problem>,
) {
    let Listener { name, bind, .. } = listener;
    match listener.protocol {
        SecurityProtocol::Plaintext => check_exposure(settings, name, bind, notices, problems),
        SecurityProtocol::Ssl => check_anonymous_access(settings, name, bind, notices),
        SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl => {}
    }
}

/// Parses `NAME://host:port`. As in Kafka, a host consists of letters, digits and `-%._:`.
pub(super) fn parse_listener(text: &str) -> Option<(String, Endpoint)> {
    let (name, address) = text.split_once("://")?;
    let endpoint = parse_address(address)?;
    (!name.is_empty()).then(|| (name.to_uppercase(), endpoint))
}

/// Parses `host:port`, with IPv6 addresses in brackets.
#[doc(hidden)]
pub fn parse_address(text: &str) -> Option<Endpoint> {
    let (host, port) = text.rsplit_once(':')?;
    let host = host.strip_prefix('[').map_or(Some(host), |host| host.strip_suffix(']'))?;
    let known = |c: char| c.is_ascii_alphanumeric() || "-%._:".contains(c);
    let port = port.parse().ok()?;
    host.chars().all(known).then(|| Endpoint { host: host.to_owned(), port })
}

fn parse_list(
    settings: &Settings,
    key: &'static str,
    problems: &mut Vec<Problem>,
) -> Vec<(String, Endpoint)> {
    let mut found: Vec<(String, Endpoint)> = Vec::new();
    for text in settings.list(key) {
        let Some((name, endpoint)) = parse_listener(text) else {
            let allowed = "it must have the form NAME://host:port with a port from 0 to 65535";
            problems.push(Problem::new(key, text, allowed));
            continue;
        };
        if found.iter().any(|(other, _)| *other == name) {
            let message = format!("listener names must be unique, but {name} occurs twice");
            problems.push(Problem::new(key, text, message));
        }
        found.push((name, endpoint));
    }
    if found.is_empty() && settings.is_explicit(key) && settings.list(key).is_empty() {
        problems.push(Problem::new(key, "", "it must name at least one listener"));
    }
    found
}

/// The security protocol of each listener name.
pub(super) fn protocol_map(
    settings: &Settings,
    controllers: &[String],
    problems: &mut Vec<Problem>,
) -> BTreeMap<String, String> {
    const KEY: &str = "listener.security.protocol.map";
    let mut protocols = BTreeMap::new();
    let text = settings.text(KEY).unwrap_or_default();
    for pair in text.split(',').map(str::trim_ascii).filter(|pair| !pair.is_empty()) {
        let parts =
            pair.split_once(':').map(|(n, p)| (n.trim_ascii(), p.trim_ascii().to_uppercase()));
        match parts {
            Some((name, protocol)) if PROTOCOLS.contains(&protocol.as_str()) => {
                protocols.insert(name.to_uppercase(), protocol);
            }
            _ => {
                let message = format!(
                    "it must have the form NAME:PROTOCOL with one of the protocols {}",
                    PROTOCOLS.join(", ")
                );
                problems.push(Problem::new(KEY, pair, message));
            }
        }
    }
    if !settings.is_explicit(KEY) {
        for name in controllers {
            protocols.entry(name.clone()).or_insert_with(|| PROTOCOLS[0].to_owned());
        }
    }
    protocols
}

fn check_protocols(
    bound: &[(String, Endpoint)],
    protocols: &BTreeMap<String, String>,
    problems: &mut Vec<Problem>,
) {
    for (name, endpoint) in bound.iter().filter(|(name, _)| !protocols.contains_key(name)) {
        problems.push(Problem::new("listeners", format!("{name}://{endpoint}"), no_protocol(name)));
    }
}

/// The problem of a listener that `listener.security.protocol.map` lacks.
pub(super) fn no_protocol(name: &str) -> String {
    format!(
        "listener {name} has no security protocol: add {name}:PLAINTEXT to listener.security.protocol.map"
    )
}

/// Two listeners may have the same port only if one address is IPv4 and the other IPv6, or if the operating system chooses the ports.
fn check_ports(settings: &Settings, bound: &[(String, Endpoint)], problems: &mut Vec<Problem>) {
    let is_v6 = |endpoint: &Endpoint| endpoint.host.parse().ok().map(|ip: IpAddr| ip.is_ipv6());
    for (i, (name, endpoint)) in bound.iter().enumerate() {
        let clash = bound[..i].iter().find(|(_, other)| {
            let families = is_v6(endpoint).zip(is_v6(other));
            endpoint.port != 0
                && other.port == endpoint.port
                && families.is_none_or(|(a, b)| a == b)
        });
        if let Some((other, _)) = clash {
            let message = format!(
                "listener ports must be unique, but {other} and {name} both use {}",
                endpoint.port
            );
            let text = settings.display_text("listeners");
            problems.push(Problem::new("listeners", text, message));
        }
    }
}

fn check_advertised(
    settings: &Settings,
    advertised: &[(String, Endpoint)],
    bound: &[(String, Endpoint)],
    controllers: &[String],
    problems: &mut Vec<Problem>,
) {
    const KEY: &str = "advertised.listeners";
    let is_bound = |name: &String| bound.iter().any(|(other, _)| other == name);
    for (name, endpoint) in advertised.iter().filter(|(name, _)| !controllers.contains(name)) {
        let text = format!("{name}://{endpoint}");
        if !is_bound(name) {
            let message = format!("listeners does not contain {name}");
            problems.push(Problem::new(KEY, text, message));
        } else if endpoint.is_wildcard() {
            let message = "clients cannot connect to this address: use one that they can reach";
            problems.push(Problem::new(KEY, text, message));
        }
    }
    if !advertised.iter().any(|(name, _)| is_bound(name)) {
        let text = settings.display_text(KEY);
        let message = "it must name at least one of the listeners in listeners";
        problems.push(Problem::new(KEY, text, message));
    }
}

/// Warns about a listener that other machines can connect to, unless `millrace.allow.plaintext.non.loopback` allows or forbids it.
fn check_exposure(
    settings: &Settings,
    name: &str,
    bind: &Endpoint,
    notices: &mut Vec<Notice>,
    problems: &mut Vec<Problem>,
) {
    if bind.is_loopback() {
        return;
    }
    let text = format!("{name}://{bind}");
    match settings.boolean_or_null(ALLOW_PLAINTEXT) {
        Some(true) => {}
        Some(false) => {
            let message = format!(
                "other machines can connect to this listener without encryption and authentication, \
                 which {ALLOW_PLAINTEXT}=false forbids"
            );
            problems.push(Problem::new("listeners", text, message));
        }
        None => {
            let message = format!(
                "ANYONE who can connect to {text} can read, write and delete all data, because the \
                 listener has neither encryption nor authentication: listen on 127.0.0.1, or \
                 set {ALLOW_PLAINTEXT}=true if this is intended"
            );
            notices.push(Notice::warning("listeners", message));
        }
    }
}

/// Warns about an `SSL` listener that encrypts, but admits everybody to everything.
fn check_anonymous_access(
    settings: &Settings,
    name: &str,
    bind: &Endpoint,
    notices: &mut Vec<Notice>,
) {
    let own = settings.for_listener(name);
    let is_open = own.text("ssl.client.auth") != Some("required")
        && own.text("authorizer.class.name").is_none_or(str::is_empty);
    if is_open && !bind.is_loopback() && settings.boolean_or_null(ALLOW_PLAINTEXT) != Some(true) {
        let message = format!(
            "ANYONE who can connect to {name}://{bind} can read, write and delete all data, because the \
             listener has no authentication: set ssl.client.auth=required, or use SASL_SSL"
        );
        notices.push(Notice::warning("listeners", message));
    }
}

fn default_advertised(
    settings: &Settings,
    environment: &HostEnvironment,
    name: &str,
    bind: &Endpoint,
    notices: &mut Vec<Notice>,
) -> Endpoint {
    let host = if !settings.is_explicit("listeners") {
        "localhost".to_owned()
    } else if bind.is_wildcard() {
        let host = environment.host_name.clone().unwrap_or_else(|| "localhost".to_owned());
        let message = format!(
            "clients of listener {name} will connect to {host}:{}; set advertised.listeners if they \
             need another address",
            bind.port
        );
        notices.push(Notice::info("advertised.listeners", message));
        host
    } else {
        bind.host.clone()
    };
    Endpoint { host, port: bind.port }
}

fn check_inter_broker(settings: &Settings, listeners: &[Listener], problems: &mut Vec<Problem>) {
    const KEY: &str = "inter.broker.listener.name";
    const PROTOCOL: &str = "security.inter.broker.protocol";
    let Some(name) = settings.explicit(KEY) else { return };
    if settings.is_explicit(PROTOCOL) {
        let message = format!("only one of {KEY} and {PROTOCOL} may be set");
        problems.push(Problem::new(KEY, name, message));
    }
    let upper = name.trim_ascii().to_uppercase();
    if !listeners.is_empty() && !listeners.iter().any(|listener| listener.name == upper) {
        let names: Vec<&str> = listeners.iter().map(|listener| listener.name.as_str()).collect();
        let message = format!("it must be one of the listeners: {}", names.join(", "));
        problems.push(Problem::new(KEY, name, message));
    }
}
