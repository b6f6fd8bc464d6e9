//! Refuses settings that would leave the broker less protected than its configuration says if they were ignored.

use super::controller::Mode;
use super::definitions;
use super::listeners::{ALLOW_PLAINTEXT, Listener};
use super::settings::{Settings, listener_setting};
use super::suggest::nearest_within;
use super::{Problem, admin, authorizer, console, sasl, topic_policy};

/// The controllers apply these. A single node is its own controller.
const POLICIES: [&str; 2] = ["create.topic.policy.class.name", "alter.config.policy.class.name"];

/// Settings whose default protects less than another value.
const PROTECTIONS: [&str; 8] = [
    authorizer::CLASS_NAME,
    "security.inter.broker.protocol",
    admin::ADMIN_TLS,
    admin::ADMIN_USERS,
    console::ENABLE,
    console::READ_ONLY,
    console::HIDE_CONTENTS,
    ALLOW_PLAINTEXT,
];

/// A name with more mistakes may be a setting of a plugin or of another version of Kafka.
const MISTAKES_MAX: usize = 2;

pub(super) fn check(settings: &Settings, listeners: &[Listener], problems: &mut Vec<Problem>) {
    let is_controller = Mode::of(settings) != Mode::Broker;
    for key in POLICIES.into_iter().filter(|key| is_controller && is_set(settings.explicit(key))) {
        let message = "millrace cannot load Java classes, so its controller cannot enforce this policy: remove \
                       the setting and use millrace.topic.policy.*, or use Kafka's controllers, which enforce it";
        problems.push(Problem::new(key, settings.display_text(key), message));
    }
    let has_sasl = listeners.iter().any(|listener| listener.protocol.has_sasl());
    for (key, text) in settings.unknown().filter(|(_, text)| is_set(Some(text))) {
        if key.starts_with(topic_policy::PREFIX) {
            let message = "unknown setting, and ignoring it would leave topics unrestricted: correct or remove it";
            problems.push(Problem::new(key, "", message));
        }
        let Some(meant) = meant_setting(key, text) else { continue };
        let is_missed = if has_sasl && is_of_authentication(meant) {
            listener_setting(key).is_some() || !settings.is_explicit(meant)
        } else {
            (PROTECTIONS.contains(&meant) || (is_controller && POLICIES.contains(&meant)))
                && !is_set(settings.explicit(meant))
                && !protects_nothing(meant, text)
        };
        if is_missed {
            let message = format!(
                "unknown setting, and ignoring it could leave the broker unprotected: correct it to {meant}, or remove it"
            );
            problems.push(Problem::new(key, "", message));
        }
    }
}

fn is_set(text: Option<&str>) -> bool {
    text.is_some_and(|text| !text.trim_ascii().is_empty())
}

/// The setting that an unknown one was probably meant to be, without the prefixes of a listener and a mechanism.
fn meant_setting(key: &str, text: &str) -> Option<&'static str> {
    if text.trim_ascii() == authorizer::STANDARD_AUTHORIZER {
        return Some(authorizer::CLASS_NAME);
    }
    let names = match listener_setting(key) {
        Some(base) => vec![base, base.split_once('.').map_or(base, |(_, rest)| rest)],
        None => vec![key],
    };
    if names.iter().any(|name| definitions::find(name).is_some()) {
        return None;
    }
    let known = || definitions::all().map(|definition| definition.name);
    names.into_iter().find_map(|name| nearest_within(name, known(), MISTAKES_MAX))
}

fn is_of_authentication(name: &str) -> bool {
    sasl::is_sasl_setting(name)
        || ["connections.max.reauth.ms", sasl::PRINCIPAL_BUILDER].contains(&name)
}

/// Whether the broker would be as open with this value as it is without it.
fn protects_nothing(name: &str, text: &str) -> bool {
    let open = match name {
        ALLOW_PLAINTEXT => Some("true"),
        _ => definitions::find(name).and_then(|definition| definition.default),
    };
    open.is_some_and(|open| text.trim_ascii().eq_ignore_ascii_case(open))
}
