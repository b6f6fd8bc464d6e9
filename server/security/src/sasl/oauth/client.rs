//! The client side: a token from a file, or from a token endpoint with the grant `client_credentials` (RFC 6749, 4.4).

use std::str::FromStr;
use std::sync::{Arc, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use millrace_formats::types::TimestampMs;
use serde_json::Value;

use super::endpoint::{Authorization, Endpoint, TIMEOUT_MS};
use super::strimzi::options::{LOGIN_HANDLER, Options};
use super::token::{decode, time_ms};
use super::{
    Lookup, SEPARATOR, basic_authorization, check_class, form_encoded, is_field, is_token, module,
    setting,
};
use crate::sasl::Secret;
use crate::sasl::client::{ClientExchange, LoginError};
use crate::sasl::jaas::LoginModule;

const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";

/// How long a login waits for a new token while the old one is valid. Connections to controllers time out after a few seconds.
const RENEWAL_WAIT: Duration = Duration::from_millis(500);

/// The settings that a client honours.
pub const SETTINGS: [&str; 12] = [
    URL,
    CLIENT_ID,
    CLIENT_SECRET,
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.header.urlencode",
    "sasl.login.connect.timeout.ms",
    "sasl.login.read.timeout.ms",
    "sasl.login.refresh.window.factor",
    CLASSES[0].0,
    CLASSES[1].0,
    CLASSES[2].0,
    CLASSES[3].0,
];

const CLASSES: [(&str, &[&str]); 4] = [
    (
        "sasl.login.callback.handler.class",
        &["OAuthBearerLoginCallbackHandler", "secured.OAuthBearerLoginCallbackHandler"],
    ),
    ("sasl.login.class", &["internals.OAuthBearerRefreshingLogin"]),
    ("sasl.client.callback.handler.class", &["internals.OAuthBearerSaslClientCallbackHandler"]),
    (
        "sasl.oauthbearer.jwt.retriever.class",
        &["DefaultJwtRetriever", "ClientCredentialsJwtRetriever", "FileJwtRetriever"],
    ),
];

/// With one of these, Kafka authenticates at the token endpoint with an assertion.
const ASSERTIONS: [&str; 2] =
    ["sasl.oauthbearer.assertion.file", "sasl.oauthbearer.assertion.claim.iss"];

#[derive(Debug, PartialEq)]
struct Request {
    endpoint: Endpoint,
    /// The `Authorization` header and the body, unless the token is in a file.
    form: Option<(Authorization, String)>,
    timeout_ms: u64,
    /// The part of its life after which a token is replaced.
    window: f64,
    /// The fields for the broker, each with its separator.
    extensions: Secret,
}

#[derive(Debug, Clone)]
struct Cached {
    token: Secret,
    renew_ms: TimestampMs,
    expires_ms: TimestampMs,
    /// Whether a request for its successor is in progress.
    is_renewing: bool,
}

#[expect(clippy::disallowed_types, reason = "only threads that may block use it")]
type Cache = std::sync::Mutex<Option<Cached>>;

/// How a client gets its tokens. Clones share the current one.
#[derive(Debug, Clone)]
pub struct TokenLogin(Arc<(Request, Cache)>);

impl PartialEq for TokenLogin {
    fn eq(&self, other: &Self) -> bool {
        self.0.0 == other.0.0
    }
}

// The window is never NaN.
impl Eq for TokenLogin {}

fn number<T: FromStr>(get: Lookup<'_>, key: &str) -> Result<Option<T>, String> {
    let parsed = setting(get, key).map(|text| text.parse()).transpose();
    parsed.map_err(|_| format!("{key} must be a number that is not negative"))
}

/// As in Kafka, a setting takes precedence over the option of the JAAS module.
fn form(get: Lookup<'_>, module: Option<&LoginModule>) -> Result<(Authorization, String), String> {
    let encodes = setting(get, "sasl.oauthbearer.header.urlencode")
        .is_some_and(|text| text.eq_ignore_ascii_case("true"));
    let option = |name: &str| module?.option(name).map(str::to_owned);
    let value = |key, name| {
        let text = setting(get, key).or_else(|| setting(&option, name));
        text.map(|text| if encodes { form_encoded(&text) } else { text })
    };
    let credentials = value(CLIENT_ID, "clientId").zip(value(CLIENT_SECRET, "clientSecret"));
    let (id, secret) = credentials.ok_or(format!("{URL} needs {CLIENT_ID} and {CLIENT_SECRET}"))?;
    let scope = value("sasl.oauthbearer.scope", "scope").map(|scope| format!("&scope={scope}"));
    let body = format!("grant_type=client_credentials{}", scope.unwrap_or_default());
    Ok((Authorization::Fixed(basic_authorization(&id, &secret)), body))
}

fn extensions(module: Option<&LoginModule>, prefix: &str) -> Result<String, String> {
    let options = module.into_iter().flat_map(|module| &module.options);
    options
        .filter_map(|(name, value)| Some((name.strip_prefix(prefix)?, value.expose())))
        .map(|(key, value)| match is_field(key, value) && key != "auth" {
            true => Ok(format!("{key}={value}{SEPARATOR}")),
            false => Err(format!("the JAAS option {prefix}{key} is not a valid extension")),
        })
        .collect()
}

impl TokenLogin {
    /// Reads the settings, without I/O.
    pub(in crate::sasl) fn new(modules: &[LoginModule], get: Lookup<'_>) -> Result<Self, String> {
        let is_strimzi = setting(get, CLASSES[0].0).as_deref() == Some(LOGIN_HANDLER);
        let mut classes = CLASSES.iter().skip(usize::from(is_strimzi));
        classes.try_for_each(|(key, known)| check_class(get, key, known))?;
        let window = number(get, "sasl.login.refresh.window.factor")?.unwrap_or(0.8);
        if !(0.5..=1.0).contains(&window) {
            return Err("sasl.login.refresh.window.factor must be from 0.5 to 1".to_owned());
        }
        let request = match is_strimzi {
            true => Request::of_strimzi(module(modules), window)?,
            false => Request::of_kafka(module(modules), get, window)?,
        };
        Ok(Self(Arc::new((request, Cache::default()))))
    }

    pub(in crate::sasl) fn start(&self) -> Box<dyn ClientExchange> {
        Box::new(Exchange { login: self.clone(), stage: Stage::Start })
    }

    fn with_cache<T>(&self, access: impl FnOnce(&mut Option<Cached>) -> T) -> T {
        access(&mut self.0.1.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// While the endpoint fails or is silent, a token is used until it expires.
    fn token(&self) -> Result<Secret, String> {
        #[expect(clippy::disallowed_methods, reason = "the identity provider has the real time")]
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now_ms = TimestampMs::try_from(now.as_millis()).unwrap_or(TimestampMs::MAX);
        let valid = self.with_cache(|cache| {
            let cached = cache.as_mut().filter(|it| now_ms < it.expires_ms)?;
            let is_due = now_ms >= cached.renew_ms && !cached.is_renewing;
            cached.is_renewing |= is_due;
            Some((cached.token.clone(), is_due))
        });
        match valid {
            None => self.fetch(now_ms),
            Some((token, true)) => Ok(self.renew(now_ms).unwrap_or(token)),
            Some((token, false)) => Ok(token),
        }
    }

    /// Returns the next token if it arrives soon. Otherwise the request continues for later logins.
    fn renew(&self, now_ms: TimestampMs) -> Option<Secret> {
        let (login, (sender, result)) = (self.clone(), mpsc::channel());
        let request = move || {
            let token = login.fetch(now_ms);
            login.end_renewal();
            match token {
                Ok(token) => drop(sender.send(token)),
                Err(cause) => {
                    tracing::warn!(%cause, "cannot renew the token, which stays in use until it expires")
                }
            }
        };
        if thread::Builder::new().name("token".into()).spawn(request).is_err() {
            self.end_renewal();
            return self.fetch(now_ms).ok();
        }
        result.recv_timeout(RENEWAL_WAIT).ok()
    }

    fn end_renewal(&self) {
        self.with_cache(|cache| cache.iter_mut().for_each(|it| it.is_renewing = false));
    }

    fn fetch(&self, now_ms: TimestampMs) -> Result<Secret, String> {
        let request = &self.0.0;
        let token = request.fetch()?;
        let claims = token.expose().split('.').nth(1).and_then(decode);
        let expires_ms = claims.and_then(|claims| time_ms(&claims, "exp").ok());
        // A file is read for each connection.
        if let Some(expires_ms) = expires_ms.filter(|_| request.form.is_some()) {
            let used_ms = (expires_ms.saturating_sub(now_ms) as f64 * request.window) as i64;
            let renew_ms = now_ms.saturating_add(used_ms);
            let cached = Cached { token: token.clone(), renew_ms, expires_ms, is_renewing: false };
            self.with_cache(|cache| *cache = Some(cached));
        }
        Ok(token)
    }
}

impl Request {
    fn of_kafka(
        module: Option<&LoginModule>,
        get: Lookup<'_>,
        window: f64,
    ) -> Result<Self, String> {
        if let Some(key) = ASSERTIONS.iter().find(|key| setting(get, key).is_some()) {
            return Err(format!("{key} is not supported: use {CLIENT_ID} and {CLIENT_SECRET}"));
        }
        let missing =
            || format!("OAUTHBEARER needs {URL}, because millrace makes no unsecured tokens");
        let url = setting(get, URL).ok_or_else(missing)?;
        let endpoint = Endpoint::new(&url, module).map_err(|cause| format!("{URL}: {cause}"))?;
        let form = matches!(endpoint, Endpoint::Http(..)).then(|| form(get, module)).transpose()?;
        let limit =
            |key| Ok::<_, String>(number::<u32>(get, key)?.map_or(TIMEOUT_MS / 2, u64::from));
        let timeout_ms =
            limit("sasl.login.connect.timeout.ms")? + limit("sasl.login.read.timeout.ms")?;
        let extensions = extensions(module, "extension_")?.into();
        Ok(Self { endpoint, form, timeout_ms, window, extensions })
    }

    fn of_strimzi(module: Option<&LoginModule>, window: f64) -> Result<Self, String> {
        let options = Options::new(module)?;
        let (endpoint, form) = options.token_source()?;
        let extensions = extensions(module, "oauth.sasl.extension.")?.into();
        Ok(Self { endpoint, form, timeout_ms: options.timeout_ms()?, window, extensions })
    }

    fn fetch(&self) -> Result<Secret, String> {
        let (header, form) =
            self.form.as_ref().map(|(header, body)| (header, body.as_str())).unzip();
        let document = self.endpoint.fetch(header, form, self.timeout_ms)?;
        let response: Value = serde_json::from_slice(&document).unwrap_or_default();
        let token = match form {
            Some(_) => response["access_token"].as_str().or(response["id_token"].as_str()),
            None => str::from_utf8(&document).ok(),
        };
        let token = token.map(str::trim).filter(|token| is_token(token));
        token.map(Secret::from).ok_or_else(|| format!("what {URL} returns contains no token"))
    }
}

struct Exchange {
    login: TokenLogin,
    stage: Stage,
}

enum Stage {
    Start,
    Sent,
    Refused,
}

impl ClientExchange for Exchange {
    fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, LoginError> {
        match self.stage {
            Stage::Start => {
                self.stage = Stage::Sent;
                let failed = |cause| LoginError(format!("cannot get a token: {cause}"));
                let token = self.login.token().map_err(failed)?;
                let (token, more) = (token.expose(), self.login.0.0.extensions.expose());
                let fields = format!("auth=Bearer {token}{SEPARATOR}{more}");
                Ok(Some(format!("n,,{SEPARATOR}{fields}{SEPARATOR}").into_bytes()))
            }
            Stage::Sent if challenge.is_empty() => Ok(None),
            // The acknowledgement makes the broker answer with its error.
            Stage::Sent => {
                self.stage = Stage::Refused;
                Ok(Some(vec![SEPARATOR as u8]))
            }
            Stage::Refused => Err(LoginError("the broker has refused the token".to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn silent_endpoint_does_not_hold_up_logins_while_the_token_is_valid() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/", silent.local_addr().unwrap());
        let get = |key: &str| match key {
            URL => Some(url.clone()),
            CLIENT_ID | CLIENT_SECRET => Some("a".to_owned()),
            "sasl.login.read.timeout.ms" => Some("60000".to_owned()),
            _ => None,
        };
        let login = TokenLogin::new(&[], &get).unwrap();
        let (token, expires_ms) = (Secret::from("old"), TimestampMs::MAX);
        let due = Cached { token, renew_ms: 0, expires_ms, is_renewing: false };
        login.with_cache(|cache| *cache = Some(due));
        for _ in 0..2 {
            assert_eq!(login.token().unwrap().expose(), "old");
            assert!(login.with_cache(|cache| cache.as_ref().unwrap().is_renewing));
        }
        let _request = silent.accept().unwrap();
        silent.set_nonblocking(true).unwrap();
        assert!(silent.accept().is_err(), "there is a second request");
    }
}
