//! The rows of the table in `effects.rs` for the settings of the web console.

use super::token_effects::Test;

pub const CONSOLE: &[(&[&str], &[Test])] = &[
    (
        &["millrace.console.enable", "millrace.console.read.only", "millrace.console.admin.users"],
        &[("tools/interop/checks/console_session.py", "modes")],
    ),
    (
        &["millrace.console.hide.record.contents"],
        &[("tools/interop/checks/console_records.py", "routes")],
    ),
    (
        &["millrace.console.remote.access", "millrace.console.allowed.hosts"],
        &[(
            "server/src/http/console.rs",
            "other_machines_need_consent_a_reachable_listener_tls_and_a_known_name",
        )],
    ),
    (
        &["millrace.console.listener.name"],
        &[(
            "server/config/src/console.rs",
            "console_is_anonymous_only_if_every_listener_is_or_the_operator_says_so",
        )],
    ),
    (
        &["millrace.console.sample.interval.ms"],
        &[("tools/interop/checks/console_groups.py", "every_kind")],
    ),
    (
        &[
            "millrace.console.schema.registry.url",
            "millrace.console.schema.registry.credentials",
            "millrace.console.schema.registry.ca.location",
        ],
        &[("tools/interop/checks/console_schemas.py", "decoding")],
    ),
];
