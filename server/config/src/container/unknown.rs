//! Decides which variables that name no setting stop the start. Other images give them a meaning, or they are misspelled.

use millrace_formats::config_providers::PROVIDERS;
use millrace_formats::deprecated::{self, Place};
use millrace_security::sasl::Mechanism;

use crate::settings::{Settings, listener_setting};
use crate::suggest::nearest;
use crate::{authorizer, definitions, dynamic, tiering};

/// Words that begin like this concern who may do what.
const ACCESS_WORDS: &str = "acl allow auth cert credential deny encrypt jaas kerberos keystore krb listener mtls oauth passw \
    plaintext policy principal protocol quota sasl scram secret secur ssl tls token truststore user";

/// Words that begin like this concern where records are, how long they stay, or how many copies they have.
const DATA_WORDS: &str = "cleanup compact controller data delete dir durab flush insync isr properties quorum replica retention \
    role storage unclean volume";

/// The first words of variables for programs beside the broker.
const OTHER_PROGRAMS: &str = "client.sasl connect consumer exporter jmx kafka.rest log4j manager producer rest schema.registry ui zookeeper";

/// Whether Kubernetes sets a variable like this for each service of the namespace.
pub(super) fn is_service_link(name: &str, value: &str) -> bool {
    let is_url = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    let is_numbered = |rest: &str| rest.starts_with(|c: char| c.is_ascii_digit());
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || (name.ends_with("_PORT") && is_url)
        || name.split("_PORT_").skip(1).any(is_numbered)
}

/// Why the broker must not ignore the variable that stands for `key`.
pub(super) fn refusal(key: &str, value: &str, configured: &Settings) -> Option<String> {
    let mut rests = OTHER_PROGRAMS.split(' ').filter_map(|start| key.strip_prefix(start));
    let is_of_other_program = rests.any(|rest| rest.is_empty() || rest.starts_with('.'));
    if is_understood(key) || is_of_other_program || asks_for_no_protection(key, value) {
        return None;
    }
    let names = definitions::all().map(|definition| definition.name);
    let meant = nearest(key, names.chain(authorizer::SETTINGS));
    if !concerns_access_or_data(key) && !meant.is_some_and(concerns_access_or_data) {
        return None;
    }
    let current = meant.and_then(|name| configured.display_value(definitions::find(name)?));
    if current.is_some_and(|current| current == value) {
        return None;
    }
    let remedy = match meant {
        Some(name) => format!("correct it to {}", variable_name(name)),
        None if listener_setting(key).is_some() => {
            "write __ for _ and ___ for - in the names of listeners and mechanisms".to_owned()
        }
        None => "use a setting of Kafka instead".to_owned(),
    };
    Some(format!(
        "this variable names no setting, and ignoring it could expose or lose data: {remedy}, or remove it"
    ))
}

/// Whether the value is the weakest that the variable can have, whatever it was meant for.
fn asks_for_no_protection(key: &str, value: &str) -> bool {
    let is_count =
        ["replication.factor", "replicas", "min.isr"].iter().any(|end| key.ends_with(end));
    let is_permission = ["allow.plaintext", "allow.anonymous"].iter().any(|it| key.starts_with(it));
    (is_count && value == "1")
        || (is_permission && ["yes", "true"].contains(&value))
        || value.split(',').all(|item| item.rsplit(':').next() == Some("PLAINTEXT"))
}

/// The variable for a setting whose name has only letters and dots.
pub(super) fn variable_name(key: &str) -> String {
    format!("KAFKA_{}", key.to_uppercase().replace('.', "_"))
}

/// Whether the broker applies the setting, or knows why it does not.
pub(super) fn is_understood(key: &str) -> bool {
    let is_defined = |name| dynamic::find(name).is_some();
    let is_of_mechanism = |(mechanism, name)| is_mechanism(mechanism) && is_defined(name);
    is_defined(key)
        || listener_setting(key).is_some_and(|base| {
            is_defined(base) || base.split_once('.').is_some_and(is_of_mechanism)
        })
        || authorizer::SETTINGS.contains(&key)
        || key.starts_with(PROVIDERS)
        || tiering::has_default_prefix(key)
        || deprecated::replacement(Place::Setting, key).is_some()
        || definitions::UNSUPPORTED_SETTINGS.iter().any(|(name, _)| *name == key)
        || definitions::UNSUPPORTED_PREFIXES.iter().any(|(prefix, _)| key.starts_with(prefix))
}

fn is_mechanism(name: &str) -> bool {
    Mechanism::parse(&name.to_uppercase()).is_some()
}

pub(super) fn concerns_access_or_data(key: &str) -> bool {
    let mut starts = ACCESS_WORDS.split(' ').chain(DATA_WORDS.split(' '));
    starts.any(|start| key.split(['.', '_', '-']).any(|word| word.starts_with(start)))
}
