//! Gets schemas from a registry with Confluent's API. The broker never interprets them.

use std::collections::VecDeque;
use std::io::Read;
use std::sync::MutexGuard;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_security::sasl::oauth::endpoint::direct_agent;
use millrace_security::tls::TlsSettings;
use serde::Serialize;
use serde_json::Value;

use crate::call::Reply;
use crate::error::ApiError;
use crate::settings::RegistrySettings;
use crate::sync::{Lock, now};

/// The limits for a schema together with all that it refers to.
const TIMEOUT: Duration = Duration::from_secs(3);
const BYTES_MAX: usize = 1 << 20;
const REFERENCES_MAX: usize = 64;

const CACHE_BYTES_MAX: usize = 8 << 20;
const CACHE_ENTRIES_MAX: usize = 1024;
/// An id changes its meaning only if the registry is replaced.
const SCHEMA_LIFETIME: Duration = Duration::from_secs(600);
const FAILURE_LIFETIME: Duration = Duration::from_secs(15);
/// The code of the errors that concern all ids.
const UNREACHABLE: &str = "registry_unreachable";

pub(crate) struct Registry {
    url: String,
    authorization: Option<String>,
    agent: ureq::Agent,
    /// The deadline of the one lookup that may run, so that a slow registry holds only one thread.
    busy_until: Lock<Option<Instant>>,
    /// The newest entry comes first.
    cache: Lock<VecDeque<Entry>>,
}

struct Entry {
    id: i32,
    expires: Instant,
    outcome: Result<Vec<u8>, ApiError>,
}

#[derive(Serialize)]
struct Schema {
    id: i32,
    format: String,
    /// The schema, followed by those that it refers to.
    texts: Vec<String>,
}

impl Registry {
    /// Does not connect yet.
    pub(crate) fn new(settings: &RegistrySettings) -> Result<Self, String> {
        let trust = |key: &str| match (key, settings.ca_location.as_ref()?) {
            ("ssl.truststore.type", _) => Some("PEM".to_owned()),
            ("ssl.truststore.location", path) => Some(path.display().to_string()),
            _ => None,
        };
        let has_tls = settings.url.to_ascii_lowercase().starts_with("https:");
        let tls = has_tls.then(|| TlsSettings::read(&trust)?.load()?.client_config()).transpose();
        let tls = tls.map_err(|error| {
            format!("millrace.console.schema.registry.ca.location: {}", error.message)
        })?;
        let basic = |credentials| format!("Basic {}", STANDARD.encode(credentials));
        Ok(Self {
            url: settings.url.clone(),
            authorization: settings.credentials.as_ref().map(basic),
            agent: direct_agent(tls, TIMEOUT.as_millis() as u64),
            busy_until: Lock::default(),
            cache: Lock::default(),
        })
    }

    pub(crate) fn schema(&self, id: i32) -> Result<Reply, ApiError> {
        let is_outage =
            |entry: &Entry| entry.outcome.as_ref().is_err_and(|it| it.code == UNREACHABLE);
        if let Some(entry) = self.cache().iter().rfind(|it| it.id == id || is_outage(it)) {
            return entry.outcome.clone().map(Reply);
        }
        let mut busy_until = self.busy_until.lock();
        if busy_until.is_some_and(|deadline| now() < deadline) {
            return Err(ApiError::new(503, "registry_busy", "Another schema is being loaded."));
        }
        let deadline = *busy_until.insert(now() + TIMEOUT);
        drop(busy_until);
        let outcome = self.load(id, deadline).map(|reply| reply.0);
        self.busy_until.lock().take_if(|it| *it == deadline);
        let expires = now() + if outcome.is_ok() { SCHEMA_LIFETIME } else { FAILURE_LIFETIME };
        let (mut cache, mut bytes) = (self.cache(), 0);
        cache.push_front(Entry { id, expires, outcome: outcome.clone() });
        cache.truncate(CACHE_ENTRIES_MAX);
        cache.retain(|entry| {
            bytes += entry.outcome.as_ref().map_or(0, Vec::len);
            bytes <= CACHE_BYTES_MAX
        });
        outcome.map(Reply)
    }

    fn cache(&self) -> MutexGuard<'_, VecDeque<Entry>> {
        let (mut cache, time) = (self.cache.lock(), now());
        cache.retain(|entry| entry.expires > time);
        cache
    }

    fn load(&self, id: i32, deadline: Instant) -> Result<Reply, ApiError> {
        let mut bytes_left = BYTES_MAX;
        let mut paths = vec![format!("schemas/ids/{id}")];
        let mut schema = Schema { id, format: String::new(), texts: Vec::new() };
        while let Some(path) = paths.get(schema.texts.len()) {
            let body = self.get(path, deadline)?;
            bytes_left =
                bytes_left.checked_sub(body.len()).ok_or_else(|| sent("more than 1 MiB"))?;
            let document: Value = serde_json::from_slice(&body).unwrap_or_default();
            if schema.texts.is_empty() {
                schema.format = document["schemaType"].as_str().unwrap_or("AVRO").to_owned();
            }
            schema
                .texts
                .push(document["schema"].as_str().ok_or_else(|| sent("no schema"))?.to_owned());
            for reference in document["references"].as_array().into_iter().flatten() {
                let path = path_of(reference).ok_or_else(|| sent("an invalid reference"))?;
                if !paths.contains(&path) {
                    paths.push(path);
                }
                if paths.len() > REFERENCES_MAX + 1 {
                    return Err(sent(&format!("more than {REFERENCES_MAX} references")));
                }
            }
        }
        Reply::json(&schema)
    }

    fn get(&self, path: &str, deadline: Instant) -> Result<Vec<u8>, ApiError> {
        let timeout = deadline.saturating_duration_since(now());
        if timeout.is_zero() {
            return Err(no_answer(&"timeout"));
        }
        let request = self.agent.get(format!("{}/{path}", self.url));
        let mut request = request.config().timeout_global(Some(timeout)).build();
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization.as_str());
        }
        let response = request.call().map_err(|error| no_answer(&error))?;
        match response.status().as_u16() {
            200 => {}
            404 => {
                return Err(ApiError::not_found(
                    "The schema registry lacks the schema or a part of it.",
                ));
            }
            status => return Err(sent(&format!("the status {status}"))),
        }
        let mut body = Vec::new();
        let mut reader = response.into_body().into_reader().take(BYTES_MAX as u64 + 1);
        reader.read_to_end(&mut body).map_err(|error| no_answer(&error))?;
        Ok(body)
    }
}

/// The subject stays one segment of the path. A version that is marked as deleted still describes old records.
fn path_of(reference: &Value) -> Option<String> {
    let subject = reference["subject"].as_str().filter(|it| !matches!(*it, "" | "." | ".."))?;
    let encode = |byte: u8| {
        let is_plain = byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if is_plain { char::from(byte).into() } else { format!("%{byte:02X}") }
    };
    let (segment, version): (String, _) =
        (subject.bytes().map(encode).collect(), reference["version"].as_i64()?);
    (subject.len() <= 1024).then(|| format!("subjects/{segment}/versions/{version}?deleted=true"))
}

fn sent(what: &str) -> ApiError {
    ApiError::new(502, "registry_failed", format!("The schema registry has answered with {what}."))
}

fn no_answer(cause: &dyn std::fmt::Display) -> ApiError {
    ApiError::new(502, UNREACHABLE, format!("The schema registry does not answer ({cause})."))
        .remedy("Check the registry and the settings `millrace.console.schema.registry.*`.")
}
