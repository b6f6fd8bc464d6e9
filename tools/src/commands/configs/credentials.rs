//! The SCRAM credentials of users. Only a salted password leaves this process.

use millrace_admin::admin::Admin;
use millrace_admin::credentials;
use millrace_config::initial_users::PASSWORD_FILE;
use millrace_security::sasl::scram::{ITERATIONS, ScramHash};
use millrace_security::sasl::{Mechanism, Secret};
use serde_json::json;

use super::changes::Changes;
use crate::commands::error::{CommandError, invalid};
use crate::commands::input::PasswordFiles;
use crate::output::Output;

const FORM: &str = "it must have the form [password=SECRET] or [password-file=PATH], with an \
                    optional iterations=NUMBER, before the password";

/// The hash function, if the name of a setting is that of a SCRAM mechanism.
pub(super) fn hash_of(name: &str) -> Option<ScramHash> {
    match Mechanism::parse(name)? {
        Mechanism::Scram(hash) => Some(hash),
        _ => None,
    }
}

pub(super) fn describe(
    admin: &mut Admin,
    user: Option<&str>,
    out: &mut Output<'_>,
) -> Result<(), CommandError> {
    let mut results = credentials::describe(admin, user)?;
    results.sort_by(|a, b| a.user.cmp(&b.user));
    out.set("credentials", json!([]));
    for mut result in results {
        let user = result.user.as_str();
        result.credential_infos.sort_by_key(|info| info.mechanism);
        let mut texts = Vec::new();
        for info in &result.credential_infos {
            let (hash, iterations) = (ScramHash::from_code(info.mechanism), info.iterations);
            let name = hash.map_or("UNKNOWN", |hash| Mechanism::Scram(hash).name());
            out.push(
                "credentials",
                json!({"user": user, "mechanism": name, "iterations": iterations}),
            );
            texts.push(format!("{name}=iterations={iterations}"));
        }
        out.line(format!(
            "SCRAM credential configs for user-principal '{user}' are {}",
            texts.join(", ")
        ))?;
    }
    Ok(())
}

/// Brokers refuse a request that names a user twice, so each mechanism has a request of its own. Deletions are last, so that a
/// user who changes the mechanism always has one.
pub(super) fn alter(admin: &mut Admin, user: &str, changes: &Changes) -> Result<(), CommandError> {
    let mechanism = |name| match hash_of(name) {
        Some(hash) => Ok(hash),
        None => invalid(
            "Cannot alter SCRAM credentials together with quotas or other settings: use two commands",
        ),
    };
    let mut files = PasswordFiles::default();
    let mut requests = Vec::new();
    for (name, text) in &changes.added {
        let hash = mechanism(name)?;
        let (iterations, password) = parse(text, &mut files)
            .or_else(|reason| invalid(format!("the value of {name} is invalid: {reason}")))?;
        requests.push(credentials::upsertion(user, hash, &password, iterations));
    }
    for name in &changes.deleted {
        requests.push(credentials::deletion(user, mechanism(name)?));
    }
    if requests.len() > 1 && !changes.deleted.is_empty() {
        check_deletions(admin, user, changes)?;
    }
    Ok(requests.iter().try_for_each(|request| credentials::alter(admin, user, request))?)
}

/// A deletion must not fail after another request has made its change.
fn check_deletions(admin: &mut Admin, user: &str, changes: &Changes) -> Result<(), CommandError> {
    let results = credentials::describe(admin, Some(user))?;
    let infos = results.iter().flat_map(|result| &result.credential_infos);
    let hashes: Vec<_> = infos.map(|info| ScramHash::from_code(info.mechanism)).collect();
    match changes.deleted.iter().find(|name| !hashes.contains(&hash_of(name))) {
        Some(name) => invalid(format!("cannot delete {name}: `{user}` has no such credential")),
        None => Ok(()),
    }
}

/// Returns the iterations and the password. As in Kafka, the password or its path is the rest of the text, with any commas.
fn parse(text: &str, files: &mut PasswordFiles) -> Result<(i32, Secret), String> {
    // A file needs no brackets, but may have those of the command line.
    let text =
        text.strip_prefix('[').and_then(|it| it.trim_end().strip_suffix(']')).unwrap_or(text);
    let count = text.strip_prefix("iterations=").and_then(|rest| rest.split_once(','));
    let (count, rest) = count.unwrap_or(("-1", text));
    let iterations = match count.parse() {
        Ok(-1) => *ITERATIONS.start(),
        Ok(count) if ITERATIONS.contains(&count) => count,
        _ => {
            let (least, most) = ITERATIONS.into_inner();
            return Err(format!("iterations must be a number from {least} to {most}"));
        }
    };
    match rest.split_once('=') {
        // Kafka's tool makes this a part of the password, with which the user then cannot log in.
        _ if rest.contains(",iterations=") => Err(FORM.into()),
        Some(("password", "")) => Err("the password is empty".into()),
        Some(("password", password)) => Ok((iterations, password.into())),
        Some((PASSWORD_FILE, path)) => Ok((iterations, files.read(path)?)),
        _ => Err(FORM.into()),
    }
}
