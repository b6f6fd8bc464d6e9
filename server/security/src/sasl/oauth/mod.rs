//! OAUTHBEARER (RFC 7628) with signed JSON Web Tokens. Only [`endpoint`] does I/O, and never on a shard.

pub mod client;
pub mod endpoint;
pub mod key_source;
pub mod keys;
pub mod server;
pub mod strimzi;
pub mod token;

use base64::prelude::{BASE64_STANDARD, Engine};

use super::jaas::LoginModule;
use super::{Mechanism, Secret};

/// Separates the fields of a client's message. Alone, it acknowledges an error.
const SEPARATOR: char = '\u{1}';

const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer.";

/// Returns the text of a setting that the user has set.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The module with the options of the mechanism.
#[must_use]
pub fn module(modules: &[LoginModule]) -> Option<&LoginModule> {
    modules.iter().find(|module| module.class == Mechanism::OAuthBearer.login_module())
}

/// The value of a setting without spaces around it, unless it is blank.
#[must_use]
pub fn setting(get: Lookup<'_>, key: &str) -> Option<String> {
    get(key).map(|text| text.trim().to_owned()).filter(|text| !text.is_empty())
}

/// Checks that a setting is absent, or names one of these classes in Kafka's package of the mechanism.
///
/// # Errors
/// If it names another class, whose behaviour millrace cannot know.
pub fn check_class(get: Lookup<'_>, key: &str, known: &[&str]) -> Result<(), String> {
    let is_known = |class: &str| class.strip_prefix(PACKAGE).is_some_and(|it| known.contains(&it));
    let Some(class) = setting(get, key).filter(|class| !is_known(class)) else { return Ok(()) };
    let remedy = known.first().map_or("remove it".to_owned(), |it| format!("use {PACKAGE}{it}"));
    Err(format!("{key} is {class}, but millrace cannot load Java classes: {remedy}"))
}

fn form_encoded(text: &str) -> String {
    let encode = |byte: u8| match byte {
        b' ' => "+".to_owned(),
        _ if byte.is_ascii_alphanumeric() || b"-_.*".contains(&byte) => char::from(byte).into(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}

/// The `Authorization` header of a client of the identity provider.
fn basic_authorization(id: &str, secret: &str) -> Secret {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{id}:{secret}"))).into()
}

/// Whether this can be a bearer token (RFC 6750).
fn is_token(text: &str) -> bool {
    let body = text.trim_end_matches('=');
    !body.is_empty() && body.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_~+/.".contains(&it))
}

/// Whether a client's message can have this field.
fn is_field(key: &str, value: &str) -> bool {
    !key.is_empty()
        && key.bytes().all(|byte| byte.is_ascii_alphabetic())
        && !value.is_empty()
        && value.bytes().all(|byte| byte.is_ascii_graphic() || b" \t\r\n".contains(&byte))
}
