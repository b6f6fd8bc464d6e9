//! Bitnami's variables for users and passwords. Unlike in its older images, no password has a default.

use std::collections::BTreeMap;
use std::fmt::Write;

use millrace_security::sasl::Mechanism;

use super::Bitnami;
use crate::container::variables::Variables;
use crate::controller::Mode;
use crate::initial_users::INITIAL_USERS;
use crate::jaas_source::{JAAS_CONFIG, jaas_key};
use crate::listeners::{SecurityProtocol, controller_names};
use crate::sasl::{CONTROLLER_MECHANISM, INTER_BROKER_MECHANISM, MECHANISMS};
use crate::settings::{Settings, listener_prefix};

pub(super) const CLIENT_USERS: &str = "KAFKA_CLIENT_USERS";
pub(super) const CLIENT_PASSWORDS: &str = "KAFKA_CLIENT_PASSWORDS";
/// With a mounted `server.properties`, the users of SCRAM are created only if this is set.
const CREATE_USERS: &str = "KAFKA_KRAFT_BOOTSTRAP_SCRAM_USERS";
const DEFAULT_MECHANISMS: &str = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";

/// The variables for the user that nodes log in with.
struct NodeUser {
    name: &'static str,
    default_name: &'static str,
    password: &'static str,
    /// The setting with the mechanism.
    mechanism: &'static str,
}

const BROKER: NodeUser = NodeUser {
    name: "KAFKA_INTER_BROKER_USER",
    default_name: "user",
    password: "KAFKA_INTER_BROKER_PASSWORD",
    mechanism: INTER_BROKER_MECHANISM,
};
const CONTROLLER: NodeUser = NodeUser {
    name: "KAFKA_CONTROLLER_USER",
    default_name: "controller_user",
    password: "KAFKA_CONTROLLER_PASSWORD",
    mechanism: CONTROLLER_MECHANISM,
};

pub(super) const VARIABLES: [&str; 7] = [
    CLIENT_USERS,
    CLIENT_PASSWORDS,
    CREATE_USERS,
    BROKER.name,
    BROKER.password,
    CONTROLLER.name,
    CONTROLLER.password,
];

/// A name and a password.
pub(super) type User<'a> = (&'a str, &'a str);

impl NodeUser {
    fn get<'a>(&self, bitnami: &'a Bitnami) -> Option<User<'a>> {
        Some((bitnami.get(self.name).unwrap_or(self.default_name), bitnami.get(self.password)?))
    }
}

/// The users for clients, unless the numbers of names and passwords differ.
pub(super) fn client_users(bitnami: &Bitnami) -> Option<Vec<User<'_>>> {
    let list = |text| str::split(text, [',', ';', ' ', '\t', '\n']).filter(|item| !item.is_empty());
    let passwords = bitnami.get(CLIENT_PASSWORDS);
    let names = list(bitnami.get(CLIENT_USERS).or(passwords.map(|_| "user")).unwrap_or_default());
    let passwords = list(passwords.unwrap_or_default());
    (names.clone().count() == passwords.clone().count()).then(|| names.zip(passwords).collect())
}

/// The value of `sasl.jaas.config` for logging in as `login`, and for admitting `users`.
pub(super) fn jaas_text(
    mechanism: Mechanism,
    login: Option<User<'_>>,
    users: &[User<'_>],
) -> String {
    let quoted = |text: &str| {
        text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r")
    };
    let mut text = format!("{} required", mechanism.login_module());
    if let Some((name, password)) = login {
        write!(text, " username=\"{}\" password=\"{}\"", quoted(name), quoted(password))
            .unwrap_or_default();
    }
    for (name, password) in users.iter().filter(|_| mechanism == Mechanism::Plain) {
        write!(text, " \"user_{}\"=\"{}\"", quoted(name), quoted(password)).unwrap_or_default();
    }
    text + ";"
}

pub(super) fn apply(
    bitnami: &Bitnami,
    s: &Settings,
    protocols: &[(String, SecurityProtocol)],
    variables: &mut Variables,
) {
    let listeners = protocols.iter().filter(|(_, protocol)| protocol.has_sasl());
    let listeners: Vec<_> = listeners.map(|(name, _)| name.as_str()).collect();
    // A controller stores the users for the listeners of its brokers.
    let is_used = match bitnami.file {
        Some(_) => bitnami.is_yes(CREATE_USERS),
        None => !listeners.is_empty() || Mode::of(s) == Mode::Controller,
    };
    if !is_used {
        return bitnami.warn_of_unused(
            |name| VARIABLES.contains(&name),
            "SASL_PLAINTEXT or SASL_SSL",
            variables,
        );
    }
    let Some(clients) = client_users(bitnami) else {
        return variables.refuse(
            CLIENT_PASSWORDS,
            &format!("it must have one password for each name in {CLIENT_USERS}"),
        );
    };
    let enabled = s.explicit(MECHANISMS).unwrap_or(DEFAULT_MECHANISMS);
    let users = Users { bitnami, s, clients, enabled };
    if bitnami.file.is_none() && !listeners.is_empty() {
        variables.imply(MECHANISMS, MECHANISMS, enabled);
        if let Err((name, message)) = listeners.iter().try_for_each(|it| users.admit(it, variables))
        {
            variables.refuse(name, &message);
        }
    }
    if Mode::of(s) != Mode::Broker {
        users.create(variables);
    }
}

struct Users<'a> {
    bitnami: &'a Bitnami,
    s: &'a Settings,
    clients: Vec<User<'a>>,
    /// `sasl.enabled.mechanisms`.
    enabled: &'a str,
}

fn mechanisms(list: &str) -> impl Iterator<Item = Mechanism> {
    list.split(',').filter_map(|name| Mechanism::parse(name.trim_ascii()))
}

impl Users<'_> {
    /// The variables for the user that other nodes have on this listener.
    fn node_user(&self, listener: &str) -> Option<&'static NodeUser> {
        let keys = ["inter.broker.listener.name", "security.inter.broker.protocol"];
        let inter_broker =
            keys.into_iter().find_map(|key| self.s.explicit(key)).unwrap_or("INTERNAL");
        if controller_names(self.s).iter().any(|name| name == listener) {
            Some(&CONTROLLER)
        } else {
            inter_broker.trim_ascii().eq_ignore_ascii_case(listener).then_some(&BROKER)
        }
    }

    /// Gives a listener its JAAS modules. Fails with the variable that is missing, and a message.
    fn admit(
        &self,
        listener: &str,
        variables: &mut Variables,
    ) -> Result<(), (&'static str, String)> {
        let (s, prefix, node) = (self.s, listener_prefix(listener), self.node_user(listener));
        let own_key = format!("{prefix}{MECHANISMS}");
        let mut enabled = s.configured(&own_key);
        let mut users = self.clients.clone();
        if node.is_some_and(|node| node.name == CONTROLLER.name) {
            users.clear();
            enabled = enabled.or(s.explicit(CONTROLLER_MECHANISM));
            enabled.inspect(|list| variables.imply(CONTROLLER_MECHANISM, &own_key, *list));
        }
        let enabled = mechanisms(enabled.unwrap_or(self.enabled));
        let enabled: Vec<_> = enabled.filter(|it| it.has_password()).collect();
        if self.bitnami.jaas_file.is_some() || enabled.is_empty() {
            return Ok(());
        }
        let login = node.and_then(|node| node.get(self.bitnami));
        users.extend(login);
        let has_own =
            s.unknown().any(|(key, _)| key.starts_with(&prefix) && key.ends_with(JAAS_CONFIG));
        let needed = node.filter(|node| {
            Mode::of(s) != Mode::Single
                && s.text(node.mechanism) != Some(Mechanism::OAuthBearer.name())
        });
        match needed {
            Some(node) if login.is_none() && !has_own => {
                let message = format!(
                    "nodes log in to listener {listener}, and there is no default password: set it on all nodes"
                );
                return Err((node.password, message));
            }
            _ if users.is_empty() && !has_own && !s.is_explicit(INITIAL_USERS) => {
                let message = format!(
                    "listener {listener} has no users, and there is no default password: set it and {CLIENT_USERS}"
                );
                return Err((CLIENT_PASSWORDS, message));
            }
            _ => {}
        }
        for mechanism in enabled {
            variables.imply(
                CLIENT_USERS,
                &jaas_key(listener, mechanism),
                jaas_text(mechanism, login, &users),
            );
        }
        Ok(())
    }

    /// Has a new cluster begin with the users of SCRAM.
    fn create(&self, variables: &mut Variables) {
        let of_clients = mechanisms(self.enabled).flat_map(|mechanism| {
            self.clients.iter().map(move |user| (mechanism, *user, CLIENT_PASSWORDS))
        });
        let of_nodes = [BROKER, CONTROLLER].into_iter().filter_map(|node| {
            Some((
                Mechanism::parse(self.s.text(node.mechanism)?)?,
                node.get(self.bitnami)?,
                node.password,
            ))
        });
        let mut entries = BTreeMap::new();
        for (mechanism, (name, password), variable) in of_clients.chain(of_nodes) {
            if !matches!(mechanism, Mechanism::Scram(_)) {
                continue;
            }
            if name.contains(',') || password.contains(',') {
                return variables.refuse(
                    variable,
                    "as in Kafka, the first users of SCRAM cannot have a comma: remove it",
                );
            }
            entries.insert(
                (mechanism.name(), name),
                format!("{mechanism}=[name=\"{name}\",password=\"{password}\"]"),
            );
        }
        if !entries.is_empty() {
            let entries: Vec<_> = entries.into_values().collect();
            variables.imply(CLIENT_USERS, INITIAL_USERS, entries.join(","));
        }
    }
}
