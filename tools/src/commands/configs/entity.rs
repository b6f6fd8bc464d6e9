//! The flags that select what is configured. The n-th name belongs to the n-th type, so their order matters.

use std::net::ToSocketAddrs;

use clap::builder::PossibleValue;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, ValueEnum, value_parser};
use millrace_engine::log::file_names::validate_topic_name;
use millrace_metadata::configs::ResourceKind;

use crate::commands::error::{CommandError, invalid};

const TYPE: &str = "entity-type";
const NAME: &str = "entity-name";
const DEFAULT: &str = "entity-default";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EntityType {
    Topics,
    Clients,
    Users,
    Brokers,
    BrokerLoggers,
    Ips,
    ClientMetrics,
    Groups,
}

/// The flags that stand for a type and a name. Kafka's tool reports the first one, in this order.
const NAME_FLAGS: [(&str, EntityType, &str); 8] = [
    ("topic", EntityType::Topics, "The topic with this name"),
    ("client", EntityType::Clients, "The clients with this client.id"),
    ("user", EntityType::Users, "The user with this name"),
    ("broker", EntityType::Brokers, "The broker with this id"),
    ("broker-logger", EntityType::BrokerLoggers, "The log levels of the node with this id"),
    ("ip", EntityType::Ips, "The clients with this address"),
    ("client-metrics", EntityType::ClientMetrics, "The subscription to metrics with this name"),
    ("group", EntityType::Groups, "The group with this id"),
];
const DEFAULT_FLAGS: [(&str, EntityType, &str); 4] = [
    ("client-defaults", EntityType::Clients, "The default for all clients"),
    ("user-defaults", EntityType::Users, "The default for all users"),
    ("broker-defaults", EntityType::Brokers, "The default for all brokers"),
    ("ip-defaults", EntityType::Ips, "The default for all addresses"),
];

impl EntityType {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Topics => "topics",
            Self::Clients => "clients",
            Self::Users => "users",
            Self::Brokers => "brokers",
            Self::BrokerLoggers => "broker-loggers",
            Self::Ips => "ips",
            Self::ClientMetrics => "client-metrics",
            Self::Groups => "groups",
        }
    }

    pub(super) fn singular(self) -> &'static str {
        self.name().trim_end_matches('s')
    }

    /// `None` for the types that have quotas instead of settings.
    pub(super) const fn resource_kind(self) -> Option<ResourceKind> {
        match self {
            Self::Topics => Some(ResourceKind::TOPIC),
            Self::Brokers => Some(ResourceKind::BROKER),
            Self::BrokerLoggers => Some(ResourceKind::BROKER_LOGGER),
            Self::ClientMetrics => Some(ResourceKind::CLIENT_METRICS),
            Self::Groups => Some(ResourceKind::GROUP),
            Self::Clients | Self::Users | Self::Ips => None,
        }
    }
}

impl ValueEnum for EntityType {
    fn value_variants<'a>() -> &'a [Self] {
        &[
            Self::Topics,
            Self::Clients,
            Self::Users,
            Self::Brokers,
            Self::BrokerLoggers,
            Self::Ips,
            Self::ClientMetrics,
            Self::Groups,
        ]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(self.name().into())
    }
}

pub(super) struct Entity {
    pub kind: EntityType,
    /// `None` selects all entities of the type. An empty name selects their default.
    pub name: Option<String>,
}

impl Entity {
    pub(super) fn is_default(&self) -> bool {
        self.name.as_deref() == Some("")
    }

    /// `None` unless this is one entity, and not the default.
    pub(super) fn own_name(&self) -> Option<&str> {
        self.name.as_deref().filter(|name| !name.is_empty())
    }

    fn check(&self, alters: bool) -> Result<(), CommandError> {
        let kind = self.kind.name();
        let has_default = DEFAULT_FLAGS.iter().any(|(_, it, _)| *it == self.kind);
        let needs_name = alters || self.kind == EntityType::BrokerLoggers;
        match (self.kind, self.own_name()) {
            (_, None) if self.is_default() && !has_default => {
                invalid(format!("{kind} have no default entity: use --{NAME} with a name"))
            }
            (_, None) if needs_name && !self.is_default() => {
                let default = if has_default { " or --entity-default" } else { "" };
                invalid(format!(
                    "An entity name must be specified for {kind}: use --{NAME}{default}"
                ))
            }
            (EntityType::Topics, Some(name)) => validate_topic_name(name)
                .or_else(|reason| invalid(format!("'{name}' is invalid: {reason}"))),
            (EntityType::Brokers | EntityType::BrokerLoggers, Some(name))
                if name.parse::<i32>().is_err() =>
            {
                invalid(format!(
                    "The entity name for {kind} must be a valid integer broker id, but it is: {name}"
                ))
            }
            (EntityType::Ips, Some(name)) if (name, 0).to_socket_addrs().is_err() => {
                invalid(format!(
                    "The entity name for {kind} must be a valid IP or resolvable host, but it is: {name}"
                ))
            }
            _ => Ok(()),
        }
    }
}

/// Only users and clients can be combined.
pub(super) struct Selection {
    pub first: Entity,
    second: Option<Entity>,
}

impl Selection {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Entity> {
        [&self.first].into_iter().chain(&self.second)
    }

    pub(super) fn can_have_credentials(&self) -> bool {
        self.first.kind == EntityType::Users && self.second.is_none() && !self.first.is_default()
    }
}

pub(super) struct EntityArgs {
    types: Vec<EntityType>,
    /// Empty for a default.
    names: Vec<String>,
}

impl EntityArgs {
    pub(super) fn select(&self, alters: bool) -> Result<Selection, CommandError> {
        use EntityType::{Clients, Users};
        let entity = |kind, index: usize| Entity { kind, name: self.names.get(index).cloned() };
        let (first, second) = match self.types[..] {
            [] => return invalid("At least one entity type must be specified: use --entity-type"),
            [kind] => (kind, None),
            [Users, Clients] => (Users, Some(Clients)),
            [Clients, Users] => (Clients, Some(Users)),
            _ => {
                return invalid(
                    "Only 'users' and 'clients' entity types may be specified together, once each",
                );
            }
        };
        if self.names.len() > self.types.len() {
            return invalid("More entity names specified than entity types");
        }
        let selection =
            Selection { first: entity(first, 0), second: second.map(|kind| entity(kind, 1)) };
        selection.iter().try_for_each(|entity| entity.check(alters))?;
        Ok(selection)
    }
}

impl Args for EntityArgs {
    fn augment_args(command: Command) -> Command {
        let flag = |name: &'static str, help: &'static str| Arg::new(name).long(name).help(help);
        let named = |arg: Arg| arg.value_name("NAME").allow_hyphen_values(true);
        let shortcut = |(name, _, help)| {
            flag(name, help).action(ArgAction::Set).conflicts_with_all([TYPE, NAME, DEFAULT])
        };
        let general = [
            flag(TYPE, "What is configured. The types users and clients can be combined")
                .value_name("TYPE")
                .value_parser(value_parser!(EntityType)),
            named(flag(NAME, "The name or id, for the type in the same position")),
            flag(DEFAULT, "Instead of a name, the default for all clients, users, brokers or ips")
                .num_args(0)
                .default_missing_value(""),
        ];
        command
            .args(general.map(|arg| arg.action(ArgAction::Append)))
            .args(NAME_FLAGS.map(shortcut).map(named))
            .args(DEFAULT_FLAGS.map(shortcut).map(|arg| arg.num_args(0).default_missing_value("")))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for EntityArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let with_positions = |flag| {
            let names = matches.get_many::<String>(flag).into_iter().flatten();
            matches.indices_of(flag).into_iter().flatten().zip(names)
        };
        let mut names: Vec<_> = with_positions(NAME).chain(with_positions(DEFAULT)).collect();
        names.sort();
        let mut args = Self {
            types: matches.get_many(TYPE).into_iter().flatten().copied().collect(),
            names: names.into_iter().map(|(_, name)| name.clone()).collect(),
        };
        for (flag, kind, _) in NAME_FLAGS.into_iter().chain(DEFAULT_FLAGS) {
            if let Some(name) = matches.get_one::<String>(flag) {
                args.types.push(kind);
                args.names.push(name.clone());
            }
        }
        Ok(args)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|args| *self = args)
    }
}
