//! The web console of this process, and who can reach it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use millrace_config::BrokerConfig;
use millrace_config::admin::{ADMIN_TLS, TLS_NAME};
use millrace_config::console::{ALLOWED_HOSTS, LISTENER, REMOTE_ACCESS};
use millrace_config::listeners::{Endpoint, Listener};
use millrace_console::Console;
use millrace_console::host::Host;
use millrace_console::http::PAGE_PATH;
use millrace_console::settings::Settings;

use super::AdminListener;
use super::routes::{ip_literal, is_loopback_host};

/// The console on the admin port.
pub(crate) struct ConsoleMount {
    /// Or the reason why this node has none.
    pub(super) console: Result<Arc<Console>, Refusal>,
    /// The address that the console's listener is bound to.
    pub(super) listener_address: Option<IpAddr>,
    pub(super) has_login: bool,
    pub(super) connections_max: usize,
    url: String,
}

/// Why the console cannot be used, in sentences for its user.
#[derive(Debug, Clone)]
pub(super) struct Refusal {
    pub(super) code: &'static str,
    pub(super) message: &'static str,
    pub(super) remedy: String,
}

/// The two ends of a connection, without IPv4 addresses in the form of IPv6.
#[derive(Clone, Copy)]
pub(super) struct Ends {
    pub(super) peer: SocketAddr,
    pub(super) local: Option<IpAddr>,
}

impl ConsoleMount {
    /// Fails if the settings of the schema registry cannot be used.
    pub(crate) fn new(
        config: &BrokerConfig,
        host: Arc<dyn Host>,
        addresses: &[(String, SocketAddr)],
        port: &AdminListener,
        connections_max: usize,
    ) -> Result<Self, String> {
        let name = config.console.listener.as_ref();
        let listener = config.listeners.iter().find(|it| Some(&it.name) == name);
        let bound = addresses.iter().find(|it| Some(&it.0) == name).map(|it| it.1);
        let console = match listener.zip(bound) {
            Some((listener, bound)) => {
                Ok(Arc::new(Console::new(host, settings(config, listener, bound))?))
            }
            None => Err(absence(config)),
        };
        let mut address = port.address;
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        Ok(Self {
            console,
            listener_address: bound.map(|it| it.ip().to_canonical()),
            has_login: listener.is_some_and(|it| it.protocol.has_sasl()),
            connections_max,
            url: format!("{}://{address}{PAGE_PATH}", super::scheme(config)),
        })
    }

    /// Starts the console of a running broker, and logs its address.
    pub(super) fn start(&self) {
        match self.console.as_ref().map(|console| console.start()) {
            Ok(Ok(())) => tracing::info!("web console at {}", self.url),
            Ok(Err(error)) => tracing::warn!(%error, "cannot start the web console"),
            Err(_) => tracing::info!("the web console is unavailable: {} says why", self.url),
        }
    }
}

fn absence(config: &BrokerConfig) -> Refusal {
    let (message, remedy) = if config.has_broker() {
        (
            "The console is unavailable, because this broker requires client certificates, with which it cannot log users in.",
            format!("Add a listener with SASL, or choose a listener with {LISTENER}."),
        )
    } else {
        (
            "This node is only a controller, and has no console.",
            "Open the console of any broker. It shows the whole cluster, including the quorum."
                .into(),
        )
    };
    Refusal { code: "no_console", message, remedy }
}

fn settings(config: &BrokerConfig, listener: &Listener, bound: SocketAddr) -> Settings {
    let advertised = listener.advertised.as_ref().unwrap_or(&listener.bind);
    let bootstrap_server = Endpoint {
        host: if advertised.is_wildcard() { "localhost".into() } else { advertised.host.clone() },
        port: if advertised.port == 0 { bound.port() } else { advertised.port },
    };
    let sasl = config.sasl.listeners.get(&listener.name);
    Settings {
        node_id: config.node_id,
        version: millrace_version::NUMBER,
        is_read_only: config.console.is_read_only,
        hides_contents: config.console.hides_contents,
        sample_interval: config.console.sample_interval,
        lag_bytes_max: config.list_memory_bytes() / 2,
        registry: config.console.registry.clone(),
        mechanisms: sasl
            .iter()
            .flat_map(|it| &it.mechanisms)
            .map(|it| it.mechanism.name())
            .collect(),
        has_tls: config.tls.contexts.contains_key(TLS_NAME),
        bootstrap_server: bootstrap_server.to_string(),
        security_protocol: listener.protocol.name(),
    }
}

/// Checks where a request comes from, and the `host` that it names. It `is_forwarded` if it shows signs of a proxy.
pub(super) fn check_reach(
    config: &BrokerConfig,
    listener_address: Option<IpAddr>,
    ends: Ends,
    host: Option<&str>,
    is_forwarded: bool,
) -> Result<(), Refusal> {
    let is_remote = !ends.peer.ip().is_loopback();
    // The sidecar of a service mesh connects from a loopback address to the address of the pod.
    let is_proxied = is_forwarded || !ends.local.is_some_and(|it| it.is_loopback());
    let accepts = |bound: IpAddr| {
        Some(bound) == ends.local
            || (bound.is_unspecified() && (bound.is_ipv6() || ends.peer.is_ipv4()))
    };
    let (code, message, remedy) = if (is_remote || is_proxied) && !config.console.has_remote_access
    {
        (
            "local_only",
            "The console accepts only browsers on the broker's own machine. A proxy or the host of a container counts as another machine.",
            format!(
                "Start the broker with {REMOTE_ACCESS}=true, or the container with -e KAFKA_MILLRACE_CONSOLE_REMOTE_ACCESS=true. \
                 A tunnel (ssh -L, kubectl port-forward) works without it."
            ),
        )
    } else if is_remote && !listener_address.is_none_or(accepts) {
        (
            "local_only",
            "The console's Kafka listener does not accept connections at this address, so the console does not either.",
            format!("Use the address of that listener, or choose another one with {LISTENER}."),
        )
    } else if is_remote && config.console.lacks_tls {
        (
            "tls_required",
            "Other machines can use this console only over TLS, which protects passwords and records.",
            format!(
                "Start the broker with {ADMIN_TLS}=true, or use a tunnel (ssh -L, kubectl port-forward)."
            ),
        )
    } else if !host.is_some_and(|host| is_own_host(config, host)) {
        (
            "unknown_host",
            "The console does not answer under this host name.",
            format!(
                "Use localhost, or set {REMOTE_ACCESS}=true and add the name to {ALLOWED_HOSTS}."
            ),
        )
    } else {
        return Ok(());
    };
    Err(Refusal { code, message, remedy })
}

/// The owner of any other name could point it at this broker, and so give a web page access (DNS rebinding).
fn is_own_host(config: &BrokerConfig, host: &str) -> bool {
    let advertised = config.listeners.iter().filter_map(|it| Some(&it.advertised.as_ref()?.host));
    let mut names = config.console.allowed_hosts.iter().chain(advertised);
    is_loopback_host(host)
        || (config.console.has_remote_access
            && (ip_literal(host).is_some() || names.any(|name| name.eq_ignore_ascii_case(host))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(settings: &str) -> Result<BrokerConfig, millrace_config::ConfigErrors> {
        let text =
            format!("sasl.enabled.mechanisms=SCRAM-SHA-512 ssl.keystore.location=store {settings}");
        let host = millrace_config::HostEnvironment { cores: 1, host_name: Some("broker".into()) };
        Ok(millrace_config::load(text.replace(' ', "\n").as_bytes(), &[], &host)?.config)
    }

    #[test]
    fn proxies_on_this_machine_need_consent() {
        for (local, is_forwarded) in [([192, 0, 2, 1], false), ([127, 0, 0, 1], true)] {
            let ends = Ends { peer: ([127, 0, 0, 6], 1).into(), local: Some(local.into()) };
            for has_consent in [false, true] {
                let config = config(&format!("{REMOTE_ACCESS}={has_consent}")).unwrap();
                let checked = check_reach(&config, None, ends, Some("localhost"), is_forwarded);
                assert_eq!(checked.is_ok(), has_consent, "{local:?}");
            }
        }
    }

    #[test]
    fn other_machines_need_consent_a_reachable_listener_tls_and_a_known_name() {
        let ends = Ends { peer: ([192, 0, 2, 9], 1).into(), local: Some([192, 0, 2, 1].into()) };
        let closed = "millrace.console.remote.access=false millrace.admin.remote.access=all";
        for (settings, bound, host, expected) in [
            (closed, "0.0.0.0", "localhost", Err("local_only")),
            ("", "0.0.0.0", "localhost", Ok(())),
            ("", "192.0.2.1", "192.0.2.1", Ok(())),
            ("", "192.0.2.2", "192.0.2.1", Err("local_only")),
            ("", "127.0.0.1", "localhost", Err("local_only")),
            ("", "::", "other.test", Err("unknown_host")),
            ("millrace.console.allowed.hosts=Other.test", "::", "other.test", Ok(())),
            ("listeners=SASL_PLAINTEXT://:1", "::", "broker", Err("tls_required")),
            ("listeners=SSL://:1", "::", "broker", Err("tls_required")),
            ("millrace.admin.users=a:b", "::", "localhost", Err("tls_required")),
            ("listeners=SASL_SSL://:1 millrace.admin.tls=true", "::", "broker", Ok(())),
        ] {
            let config = config(&format!("{REMOTE_ACCESS}=true {settings}")).unwrap();
            let checked = check_reach(&config, bound.parse().ok(), ends, Some(host), false);
            assert_eq!(checked.map_err(|it| it.code), expected, "{settings} {bound} {host}");
        }
    }
}
