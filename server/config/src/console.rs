//! The settings `millrace.console.*`, and the choice of the listener whose rules the console follows.

use std::net::IpAddr;
use std::time::Duration;

use axum::http::Uri;
use millrace_console::settings::RegistrySettings;

use super::admin::{ADMIN_TLS, ADMIN_USERS, TLS_NAME, user_entries};
use super::cluster::ClusterConfig;
use super::listeners::{ALLOW_PLAINTEXT, Listener, SecurityProtocol};
use super::settings::Settings;
use super::tls::requires_certificate;
use super::{BrokerConfig, Notice, Problem};

pub const ENABLE: &str = "millrace.console.enable";
pub const READ_ONLY: &str = "millrace.console.read.only";
pub const HIDE_CONTENTS: &str = "millrace.console.hide.record.contents";
pub const REMOTE_ACCESS: &str = "millrace.console.remote.access";
pub const ALLOWED_HOSTS: &str = "millrace.console.allowed.hosts";
pub const LISTENER: &str = "millrace.console.listener.name";
const USERS: &str = "millrace.console.admin.users";
const EVERYBODY: &str = "*";
const REGISTRY_URL: &str = "millrace.console.schema.registry.url";
const REGISTRY_CREDENTIALS: &str = "millrace.console.schema.registry.credentials";
const REGISTRY_CA: &str = "millrace.console.schema.registry.ca.location";

/// Configuration of the web console.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsoleConfig {
    pub is_enabled: bool,
    /// Users of the console count as clients of this listener. `None` if there is none that a browser could use.
    pub listener: Option<String>,
    pub has_remote_access: bool,
    /// Whether passwords, or data that the listener encrypts, would cross the network without TLS.
    pub lacks_tls: bool,
    pub allowed_hosts: Vec<String>,
    /// The users of the admin port who may use a console without a login. `None` admits every client of the port.
    users: Option<Vec<String>>,
    pub is_read_only: bool,
    pub hides_contents: bool,
    pub sample_interval: Duration,
    pub registry: Option<RegistrySettings>,
}

impl ConsoleConfig {
    /// Whether a console without a login is open to a client that the admin port has accepted, possibly without a name.
    pub fn admits(&self, user: Option<&str>) -> bool {
        self.users.as_ref().is_none_or(|users| users.iter().any(|it| Some(it.as_str()) == user))
    }

    /// Fails if the listener would turn away a client at `address` under the dynamic settings in `current`.
    pub fn check_client(&self, current: &BrokerConfig, address: IpAddr) -> Result<(), String> {
        if current.console.listener != self.listener {
            return Err("the console is closed, because a dynamic value of ssl.client.auth differs from server.properties: \
                        put it there too, and restart the broker"
                .to_owned());
        }
        let mut overrides = current.network.connections_per_ip_overrides.iter();
        let own = overrides.find(|(host, _)| {
            host.trim_matches(['[', ']']).parse() == Ok(address)
                || (*host == "localhost" && address.is_loopback())
        });
        match own.map_or(current.network.connections_per_ip_max, |(_, max)| *max) {
            0 => Err(format!(
                "the broker accepts no connections from {address}: allow this address in max.connections.per.ip.overrides"
            )),
            _ => Ok(()),
        }
    }
}

pub(super) fn read(
    settings: &Settings,
    listeners: &[Listener],
    cluster: Option<&ClusterConfig>,
    notices: &mut Vec<Notice>,
    problems: &mut Vec<Problem>,
) -> ConsoleConfig {
    let listener = match text(settings, LISTENER) {
        // A controller may share its file with brokers.
        Some(name) if !listeners.is_empty() => named(settings, listeners, name)
            .map_err(|message| problems.push(Problem::new(LISTENER, name, message)))
            .ok(),
        _ => choose(settings, listeners, cluster),
    };
    let needs_tls = settings.is_explicit(ADMIN_USERS)
        || listener.is_some_and(|it| it.protocol != SecurityProtocol::Plaintext);
    let config = ConsoleConfig {
        is_enabled: settings.boolean(ENABLE),
        listener: listener.map(|it| it.name.clone()),
        has_remote_access: settings.boolean(REMOTE_ACCESS),
        lacks_tls: needs_tls && !settings.boolean(ADMIN_TLS),
        allowed_hosts: allowed_hosts(settings, problems),
        users: users(settings, problems),
        is_read_only: settings.boolean(READ_ONLY),
        hides_contents: settings.boolean(HIDE_CONTENTS),
        sample_interval: Duration::from_millis(
            settings.count("millrace.console.sample.interval.ms"),
        ),
        registry: registry(settings, problems),
    };
    if let Some(listener) = listener.filter(|_| config.is_enabled && config.has_remote_access) {
        let warning = remote_warning(settings, listener, config.lacks_tls);
        notices.extend(warning.map(|message| Notice::warning(REMOTE_ACCESS, message)));
    }
    config
}

fn text<'a>(settings: &'a Settings, key: &str) -> Option<&'a str> {
    settings.explicit(key).map(str::trim_ascii).filter(|text| !text.is_empty())
}

fn needs_certificate(settings: &Settings, listener: &Listener) -> bool {
    requires_certificate(settings, &listener.name, listener.protocol)
}

fn port_needs_certificate(settings: &Settings) -> bool {
    settings.boolean(ADMIN_TLS)
        && requires_certificate(settings, TLS_NAME, SecurityProtocol::SaslSsl)
}

/// Credentials for the admin port were issued for its metrics, so they open the console only if the operator says so.
fn users(settings: &Settings, problems: &mut Vec<Problem>) -> Option<Vec<String>> {
    let (names, known) = (settings.list(USERS), settings.explicit(ADMIN_USERS));
    let is_known = |name: &str| {
        known.is_some_and(|text| user_entries(text).flatten().any(|(user, _)| user == name))
    };
    if !names.iter().all(|name| name == EVERYBODY || is_known(name)) {
        // The value is not repeated, because a likely mistake is to add the password.
        let message =
            format!("it must have only names from {ADMIN_USERS}, without their passwords");
        problems.push(Problem::new(USERS, "", message));
    }
    let is_guarded =
        known.is_some() || (port_needs_certificate(settings) && !settings.boolean(REMOTE_ACCESS));
    (is_guarded && !names.iter().any(|name| name == EVERYBODY)).then(|| names.to_vec())
}

fn named<'a>(
    settings: &Settings,
    listeners: &'a [Listener],
    name: &str,
) -> Result<&'a Listener, &'static str> {
    let listener = listeners.iter().find(|it| it.name.eq_ignore_ascii_case(name));
    let listener = listener.ok_or("it must be one of the broker's listeners")?;
    match (needs_certificate(settings, listener), listener.protocol.has_sasl()) {
        (true, false) => {
            Err("the console cannot identify users by certificates: name a listener with SASL")
        }
        (true, true) if !port_needs_certificate(settings) => Err(
            "this listener requires client certificates, so the admin port must too: set millrace.admin.tls=true and \
             listener.name.millrace_admin.ssl.client.auth=required",
        ),
        _ => Ok(listener),
    }
}

/// An open listener beside one that authenticates is usually behind a firewall, so only the operator can choose it.
fn choose<'a>(
    settings: &Settings,
    listeners: &'a [Listener],
    cluster: Option<&ClusterConfig>,
) -> Option<&'a Listener> {
    let is_open = |it: &Listener| !it.protocol.has_sasl() && !needs_certificate(settings, it);
    let are_all_open = listeners.iter().all(is_open);
    let usable = listeners
        .iter()
        .filter(|it| are_all_open || (it.protocol.has_sasl() && !needs_certificate(settings, it)));
    usable.min_by_key(|it| {
        let is_for_brokers =
            cluster.is_some_and(|cluster| cluster.inter_broker_listener == it.name);
        // Browsers cannot log in with Kerberos.
        let own = settings.for_listener(&it.name);
        let has_no_login =
            it.protocol.has_sasl() && own.list("sasl.enabled.mechanisms") == ["GSSAPI"];
        (has_no_login, is_for_brokers, it.advertised.is_none(), it.bind.is_loopback())
    })
}

fn remote_warning(settings: &Settings, listener: &Listener, lacks_tls: bool) -> Option<String> {
    let name = &listener.name;
    if listener.bind.is_loopback() {
        return Some(format!("other machines are refused, because listener {name} is local"));
    }
    if lacks_tls {
        return Some(format!("other machines are refused until you set {ADMIN_TLS}=true"));
    }
    let has_login = listener.protocol.has_sasl() || settings.is_explicit(ADMIN_USERS);
    (!has_login && settings.boolean_or_null(ALLOW_PLAINTEXT) != Some(true)).then(|| {
        format!(
            "others who can reach the admin port can use the console without a login, like listener {name}: use SASL, or set \
             {ALLOW_PLAINTEXT}=true if this is intended"
        )
    })
}

fn allowed_hosts(settings: &Settings, problems: &mut Vec<Problem>) -> Vec<String> {
    let hosts = settings.list(ALLOWED_HOSTS);
    for host in hosts {
        if !host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte)) {
            let message = "it must be a host name, without a scheme, a port or a wildcard";
            problems.push(Problem::new(ALLOWED_HOSTS, host, message));
        }
    }
    hosts.to_vec()
}

/// Problems do not repeat the values, which may contain a password.
fn registry(settings: &Settings, problems: &mut Vec<Problem>) -> Option<RegistrySettings> {
    let url = text(settings, REGISTRY_URL)?.trim_end_matches('/');
    let is_http =
        url.parse::<Uri>().is_ok_and(|it| matches!(it.scheme_str(), Some("http" | "https")));
    if !is_http || url.contains(['@', '?', '#', ',']) {
        let message = format!(
            "it must be one address such as https://registry:8081, with any password in {REGISTRY_CREDENTIALS}"
        );
        problems.push(Problem::new(REGISTRY_URL, "", message));
    }
    let credentials = text(settings, REGISTRY_CREDENTIALS);
    if credentials.is_some_and(|it| !it.contains(':')) {
        problems.push(Problem::new(
            REGISTRY_CREDENTIALS,
            "",
            "it must have the form name:password",
        ));
    }
    Some(RegistrySettings {
        url: url.to_owned(),
        credentials: credentials.map(str::to_owned),
        ca_location: text(settings, REGISTRY_CA).map(Into::into),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{HostEnvironment, load};

    /// Loads settings that are separated by spaces.
    fn config(settings: &str) -> Result<BrokerConfig, String> {
        let base = b"sasl.enabled.mechanisms=SCRAM-SHA-512\nssl.keystore.location=store";
        let overrides: Vec<_> = settings.split_whitespace().map(str::to_owned).collect();
        let host = HostEnvironment { cores: 1, host_name: Some("broker".into()) };
        load(base, &overrides, &host).map(|it| it.config).map_err(|errors| errors.to_string())
    }

    #[test]
    fn console_is_anonymous_only_if_every_listener_is_or_the_operator_says_so() {
        let both_factors = "SASL_SSL://:2 listener.name.sasl_ssl.ssl.client.auth=required";
        for (other, chosen) in [
            ("SSL://:2 ssl.client.auth=requested", Some("PLAINTEXT")),
            ("SASL_PLAINTEXT://:2", Some("SASL_PLAINTEXT")),
            ("SASL_SSL://:2 ssl.client.auth=required", Some("SASL_SSL")),
            ("SASL_SSL://:2 millrace.console.listener.name=plaintext", Some("PLAINTEXT")),
            ("SSL://:2 ssl.client.auth=required", None),
            (both_factors, None),
        ] {
            let config = config(&format!("listeners=PLAINTEXT://:1,{other}")).unwrap();
            assert_eq!(config.console.listener.as_deref(), chosen, "{other}");
        }
    }

    #[test]
    fn invalid_settings_are_explained_without_secrets() {
        for (setting, expected) in [
            ("listener.name=other", "one of the broker's listeners"),
            ("listener.name=ssl listeners=SSL://:1 ssl.client.auth=required", "with SASL"),
            ("allowed.hosts=*", "wildcard"),
            ("admin.users=ops", "names from millrace.admin.users"),
            ("admin.users=ops:hunter2 millrace.admin.users=ops:hunter2", "without their passwords"),
            ("readonly=true", "correct it to millrace.console.read.only"),
            ("enabled=false", "correct it to millrace.console.enable"),
            ("schema.registry.url=registry:8081", "such as"),
            ("schema.registry.url=http://a:hunter2@registry", REGISTRY_CREDENTIALS),
        ] {
            let error = config(&format!("millrace.console.{setting}")).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn credentials_of_the_admin_port_open_the_console_only_by_consent() {
        let passwords = "millrace.admin.users=prometheus:a,ops:b";
        let certificates =
            "millrace.admin.tls=true listener.name.millrace_admin.ssl.client.auth=required";
        for (port, console, user, is_admitted) in [
            ("", "enable=true", None, true),
            (passwords, "remote.access=true", Some("ops"), false),
            (passwords, "admin.users=ops", Some("ops"), true),
            (passwords, "admin.users=ops", Some("prometheus"), false),
            (passwords, "admin.users=*", Some("prometheus"), true),
            (certificates, "enable=true", None, false),
            (certificates, "admin.users=*", None, true),
            (certificates, "remote.access=true", None, true),
        ] {
            let config = config(&format!("{port} millrace.console.{console}")).unwrap();
            assert_eq!(config.console.admits(user), is_admitted, "{port} {console} {user:?}");
        }
    }

    #[test]
    fn later_restrictions_of_the_listener_apply() {
        let with = |settings: &str| config(&format!("listeners=SSL://:1 {settings}")).unwrap();
        for (settings, is_accepted) in [
            ("", true),
            ("ssl.client.auth=required", false),
            ("max.connections.per.ip.overrides=192.0.2.1:0", false),
            ("max.connections.per.ip=0 max.connections.per.ip.overrides=192.0.2.2:9", false),
            ("max.connections.per.ip=0 max.connections.per.ip.overrides=192.0.2.1:9", true),
        ] {
            let checked = with("").console.check_client(&with(settings), [192, 0, 2, 1].into());
            assert_eq!(checked.is_ok(), is_accepted, "{settings}");
        }
    }
}
