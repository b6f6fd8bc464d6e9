//! The settings `millrace.admin.*`: the HTTP port for probes, metrics and latency by stage.

use millrace_security::sasl::plain::PlainUsers;

use super::listeners::{ALLOW_PLAINTEXT, Endpoint, Listener, parse_address};
#[doc(hidden)]
pub use super::released::admin::*;
use super::settings::Settings;
use super::{Notice, Problem};

/// Name of the setting for the address.
pub const ADMIN_LISTENER: &str = "millrace.admin.listener";

/// Name of the setting for what other machines may request.
pub const ADMIN_REMOTE_ACCESS: &str = "millrace.admin.remote.access";

/// Name of the setting that turns TLS on.
pub const ADMIN_TLS: &str = "millrace.admin.tls";

/// Name of the setting with the users and their passwords.
pub const ADMIN_USERS: &str = "millrace.admin.users";

/// The name of the port as a listener in the settings and metrics of TLS.
pub const TLS_NAME: &str = "MILLRACE_ADMIN";

/// Name of the setting for the number of partitions with metrics of their own.
pub const METRICS_PARTITIONS_MAX: &str = "millrace.metrics.partitions.max";

const DEFAULT_LOCAL: &str = "127.0.0.1:9644";
const DEFAULT_PUBLIC: &str = "0.0.0.0:9644";

/// What other machines may request from the admin port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoteAccess {
    /// Only whether the broker is live and ready.
    Probes,
    /// Everything.
    All,
}

/// Configuration of the admin port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdminConfig {
    /// The address to listen on.
    pub bind: Endpoint,
    /// Whether the user has configured the address. Then the broker does not start if the address cannot be bound.
    pub is_explicit: bool,
    /// `millrace.admin.remote.access`.
    pub remote_access: RemoteAccess,
}

/// The names and passwords in a value of `millrace.admin.users`. An invalid entry is `None`.
pub(super) fn user_entries(text: &str) -> impl Iterator<Item = Option<(&str, &str)>> {
    text.split(',').map(|entry| {
        entry
            .trim_ascii()
            .split_once(':')
            .filter(|(name, password)| !name.is_empty() && !password.is_empty())
    })
}

/// An empty value is invalid too, so that a variable without a value does not open the port.
pub(super) fn users(settings: &Settings, problems: &mut Vec<Problem>) -> Option<PlainUsers> {
    let users: Option<PlainUsers> = user_entries(settings.explicit(ADMIN_USERS)?)
        .map(|entry| entry.map(|(name, password)| (name.to_owned(), password.into())))
        .collect();
    if users.is_none() {
        let message = "it must have the form name:password, with commas between several users";
        problems.push(Problem::new(ADMIN_USERS, "", message));
    }
    users
}

/// Parses the settings. Returns `None` if the address is empty or a value is invalid.
pub(super) fn read(
    settings: &Settings,
    listeners: &[Listener],
    notices: &mut Vec<Notice>,
    problems: &mut Vec<Problem>,
) -> Option<AdminConfig> {
    // Probes come from other machines if the clients do.
    let is_local = listeners.iter().all(|listener| listener.bind.is_loopback());
    let default = if is_local { DEFAULT_LOCAL } else { DEFAULT_PUBLIC };
    let text = settings.text(ADMIN_LISTENER).unwrap_or(default).trim_ascii();
    if text.is_empty() {
        return None;
    }
    let Some(bind) = parse_address(text).filter(|bind| !bind.host.is_empty()) else {
        let message = "it must have the form host:port with a port from 0 to 65535, or be empty to turn \
                       the admin port off";
        problems.push(Problem::new(ADMIN_LISTENER, text, message));
        return None;
    };
    let is_explicit = settings.is_explicit(ADMIN_LISTENER);
    let clash = listeners.iter().find(|other| bind.port != 0 && other.bind.port == bind.port);
    if let Some(Listener { name, .. }) = clash {
        let message = format!("listener {name} uses the same port, {}", bind.port);
        if is_explicit {
            problems.push(Problem::new(ADMIN_LISTENER, text, message));
        } else {
            notices
                .push(Notice::warning(ADMIN_LISTENER, format!("the admin port is off: {message}")));
        }
        return None;
    }
    let remote_access =
        match settings.text(ADMIN_REMOTE_ACCESS).map(str::to_ascii_lowercase).as_deref() {
            Some("all") => RemoteAccess::All,
            _ => RemoteAccess::Probes,
        };
    let lack = match (settings.boolean(ADMIN_TLS), settings.is_explicit(ADMIN_USERS)) {
        (true, true) => None,
        (true, false) => Some("no authentication"),
        (false, true) => Some("no encryption"),
        (false, false) => Some("neither encryption nor authentication"),
    };
    if let Some(lack) = lack.filter(|_| !bind.is_loopback() && remote_access == RemoteAccess::All) {
        match settings.boolean_or_null(ALLOW_PLAINTEXT) {
            Some(true) => {}
            Some(false) => {
                let message = format!(
                    "other machines can read the metrics from a port with {lack}, which \
                     {ALLOW_PLAINTEXT}=false forbids"
                );
                problems.push(Problem::new(ADMIN_REMOTE_ACCESS, "all", message));
                return None;
            }
            None => {
                let message = format!(
                    "others who can reach {text} can read the metrics of this broker, because the port \
                     has {lack}: set it to probes, set {ADMIN_TLS} and {ADMIN_USERS}, or set \
                     {ALLOW_PLAINTEXT}=true if this is intended"
                );
                notices.push(Notice::warning(ADMIN_REMOTE_ACCESS, message));
            }
        }
    }
    Some(AdminConfig { bind, is_explicit, remote_access })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigErrors, HostEnvironment, Level, LoadedConfig, load};

    fn read(overrides: &[&str]) -> Result<LoadedConfig, ConfigErrors> {
        let overrides: Vec<String> = overrides.iter().map(|&text| text.to_owned()).collect();
        load(b"", &overrides, &HostEnvironment { cores: 1, host_name: None })
    }

    fn bind(overrides: &[&str]) -> Option<String> {
        read(overrides).unwrap().config.admin.map(|admin| admin.bind.to_string())
    }

    #[test]
    fn address_is_parsed() {
        assert!(!read(&[]).unwrap().config.admin.unwrap().is_explicit);
        assert_eq!(bind(&[]).as_deref(), Some("127.0.0.1:9644"));
        assert_eq!(bind(&["listeners=PLAINTEXT://:9092"]).as_deref(), Some("0.0.0.0:9644"));
        assert_eq!(bind(&["millrace.admin.listener="]), None);
        assert_eq!(bind(&["millrace.admin.listener=[::1]:0"]).as_deref(), Some("[::1]:0"));
        for wrong in ["9644", ":9644", "localhost", "localhost:x", "a b:1", "h:70000"] {
            let errors = read(&[&format!("millrace.admin.listener={wrong}")]).unwrap_err();
            assert!(errors.to_string().contains("host:port"), "{wrong}: {errors}");
        }
    }

    #[test]
    fn remote_access_to_metrics_needs_consent() {
        let access = |overrides: &[&str]| {
            let loaded = read(overrides).unwrap();
            let has_warning =
                |n: &Notice| n.key == ADMIN_REMOTE_ACCESS && n.level == Level::Warning;
            let warns = loaded.notices.iter().any(has_warning);
            (loaded.config.admin.unwrap().remote_access, warns)
        };
        let (open, all) =
            ("millrace.admin.listener=0.0.0.0:9644", "millrace.admin.remote.access=all");
        assert_eq!(access(&[open]), (RemoteAccess::Probes, false));
        assert_eq!(access(&[open, all]), (RemoteAccess::All, true));
        let allowed = format!("{ALLOW_PLAINTEXT}=true");
        assert_eq!(access(&[open, all, &allowed]), (RemoteAccess::All, false));
        let errors = read(&[open, all, &format!("{ALLOW_PLAINTEXT}=false")]).unwrap_err();
        assert!(errors.to_string().contains("forbids"), "{errors}");
        let login = "millrace.admin.users=a:b";
        assert_eq!(access(&[open, all, login]), (RemoteAccess::All, true));
        let tls = ["millrace.admin.tls=true", "ssl.keystore.location=store"];
        assert_eq!(access(&[open, all, login, tls[0], tls[1]]), (RemoteAccess::All, false));
        for users in ["", "a", "a:", ":b", "a:b,c"] {
            assert!(read(&[&format!("{ADMIN_USERS}={users}")]).is_err(), "{users}");
        }
        assert_eq!(access(&[all]), (RemoteAccess::All, false), "the port is local");
    }

    #[test]
    fn listener_takes_precedence_over_the_admin_port() {
        let listener = "listeners=PLAINTEXT://127.0.0.1:9644";
        assert_eq!(bind(&[listener]), None);
        let refused = read(&[listener, "millrace.admin.listener=127.0.0.1:9644"]).unwrap_err();
        assert!(refused.to_string().contains("same port"), "{refused}");
    }
}
