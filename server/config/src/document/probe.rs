//! Finds out what the broker does with a setting by trying it, so that the documentation cannot disagree with the code.

use millrace_metadata::topic_config::value::Validator;

use super::code;
use crate::cluster::ControllerTimeouts;
use crate::definitions::Definition;
use crate::quotas::QuotaWindows;
use crate::settings::listener_prefix;
use crate::{self as config, ConfigErrors, HostEnvironment, Level, LoadedConfig, dynamic};

/// A broker of a cluster without any security.
pub(super) const CLUSTER: &str =
    "process.roles=broker\nnode.id=1\ncontroller.quorum.bootstrap.servers=localhost:9093\n";

/// Ends the default of a setting that turns short sessions off with any value.
const SHORT_SESSION: &str = ", or less in a [short session](controllers.md#sessions)";

/// Configurations in which a setting can have different consequences: the words for the reader, and the parts of the file.
pub(super) const SETUPS: [(&str, [&str; 2]); 6] = [
    ("on a single node", ["", ""]),
    ("in a cluster", [CLUSTER, ""]),
    (
        "with an authorizer",
        [
            CLUSTER,
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n",
        ],
    ),
    (
        "with TLS",
        [
            CLUSTER,
            "listeners=PLAINTEXT://127.0.0.1:1,SSL://127.0.0.1:2\nssl.keystore.location=store\n",
        ],
    ),
    (
        "with a SASL listener",
        [
            CLUSTER,
            "listeners=PLAINTEXT://127.0.0.1:1,SASL_PLAINTEXT://127.0.0.1:2\nsasl.enabled.mechanisms=SCRAM-SHA-256\n",
        ],
    ),
    (
        "if the broker logs in with `OAUTHBEARER`",
        [
            CLUSTER,
            "controller.listener.names=C\n\
             listener.security.protocol.map=C:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT\n\
             sasl.mechanism.controller.protocol=OAUTHBEARER\n\
             listener.name.c.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;\n\
             sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler\n\
             sasl.oauthbearer.token.endpoint.url=http://127.0.0.1:1/token\n\
             sasl.oauthbearer.client.credentials.client.id=broker\n\
             sasl.oauthbearer.client.credentials.client.secret=secret\n",
        ],
    ),
];

/// What a starting broker does with a value other than the default.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reaction {
    Refused,
    /// It does not start in these [`SETUPS`].
    RefusedIn(Vec<&'static str>),
    Warning,
    Accepted,
}

/// Loads a configuration on a fixed host, without reading any file that it names.
pub(super) fn load(text: &str, overrides: &[String]) -> Result<LoadedConfig, ConfigErrors> {
    config::load(text.as_bytes(), overrides, &HostEnvironment { cores: 2, host_name: None })
}

/// Valid values other than the default. Numbers next to the default come first, because they rarely contradict other settings.
pub(super) fn other_values(definition: &Definition) -> Vec<String> {
    let default = definition.default_value();
    let next = default.integer().into_iter().flat_map(|it| [it.saturating_add(1), it - 1]);
    let choices = match definition.validator {
        Validator::OneOf(texts) | Validator::OneOfIgnoreCase(texts) | Validator::ListOf(texts) => {
            texts
        }
        _ => &["example.Other", "true", "false", "1", "0.25", "*", "127.0.0.1:1", "1048576"],
    };
    let texts = next.map(|it| it.to_string()).chain(choices.iter().map(|&it| it.to_owned()));
    texts.filter(|text| definition.parse(text).is_ok_and(|value| value != default)).collect()
}

/// Loads another value than the default in each of [`SETUPS`].
pub(super) fn reaction(definition: &Definition) -> Reaction {
    let name = definition.name;
    let value = other_values(definition).into_iter().next();
    let setting = [format!("{name}={}", value.unwrap_or_else(|| panic!("{name} has one value")))];
    let (mut refusing, mut warns) = (Vec::new(), false);
    for (setup, parts) in SETUPS {
        match load(&parts.concat(), &setting) {
            Ok(loaded) => {
                warns |=
                    loaded.notices.iter().any(|it| it.key == name && it.level == Level::Warning);
            }
            Err(_) => refusing.push(setup),
        }
    }
    match refusing.len() {
        0 if warns => Reaction::Warning,
        0 => Reaction::Accepted,
        count if count == SETUPS.len() => Reaction::Refused,
        _ => Reaction::RefusedIn(refusing),
    }
}

/// The widest scope in which a running broker accepts another value.
pub(super) fn change(definition: &Definition) -> &'static str {
    let values = other_values(definition);
    let accepts = |prefix: &str, is_default| {
        let key = format!("{prefix}{}", definition.name);
        values.iter().any(|text| dynamic::parse(&key, text, is_default).is_ok())
    };
    if accepts("", true) {
        "cluster-wide"
    } else if accepts("", false) {
        "per-broker"
    } else if accepts(&listener_prefix("any"), false) {
        "per-listener"
    } else {
        "restart"
    }
}

/// The value that applies without the setting. Some readers ignore the default of the definition, which is Kafka's.
pub(super) fn default(definition: &Definition) -> String {
    let config = load("", &[]).expect("a single node starts without settings").config;
    let (network, controllers) = (&config.network, ControllerTimeouts::default());
    let defined = code(config.settings.value(definition.name).text().as_deref());
    let buffer = |bytes: Option<u32>| format!("`{}`", bytes.map_or(-1, i64::from));
    match definition.name {
        "socket.send.buffer.bytes" => buffer(network.send_buffer_bytes),
        "socket.receive.buffer.bytes" => buffer(network.receive_buffer_bytes),
        "socket.listen.backlog.size" => format!("`{}`", network.backlog),
        "controller.socket.timeout.ms" => format!("`{}`{SHORT_SESSION}", controllers.response_ms),
        "broker.heartbeat.interval.ms" | "broker.session.timeout.ms" => {
            format!("{defined}{SHORT_SESSION}")
        }
        "socket.connection.setup.timeout.ms" => {
            format!("{defined} for brokers, `{}` for controllers", controllers.connect_ms)
        }
        "quota.window.num" => {
            let windows = QuotaWindows::of(&config.settings);
            let samples = windows.traffic_ms / windows.sample_ms + 1;
            format!("`{samples}` for bytes and request time, {defined} for connections")
        }
        _ => defined,
    }
}
