//! ACLs. Those that differ only in their operation form one rule.

use std::net::{IpAddr, Ipv6Addr};

use millrace_admin::acls::{
    self, Acls, Entry, OPERATIONS, PATTERN_TYPES, PERMISSION_TYPES, Pattern, RESOURCE_TYPES,
    name_of,
};
use millrace_client::request_error::RequestError;
use millrace_protocol::ErrorCode;
use serde::{Deserialize, Serialize};

use super::check_new_name;
use crate::call::{Call, Reply};
use crate::change::{Change, Command};
use crate::error::ApiError;
use crate::paging::{Column, Key, Paging};

/// These have codes too, but a deletion with them would remove other ACLs than the preview names.
const FILTERS: [&str; 3] = ["UNKNOWN", "ANY", "MATCH"];

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    principal: String,
    host: String,
    permission_type: String,
    resource_type: String,
    resource_name: String,
    pattern_type: String,
    operations: Vec<String>,
}

const COLUMNS: &[Column<Rule>] = &[
    ("principal", |it| Key::Text(&it.principal)),
    ("host", |it| Key::Text(&it.host)),
    ("permission_type", |it| Key::Text(&it.permission_type)),
    ("resource_type", |it| Key::Text(&it.resource_type)),
    ("resource_name", |it| Key::Text(&it.resource_name)),
    ("pattern_type", |it| Key::Text(&it.pattern_type)),
];

pub(super) fn list(call: &Call<'_>) -> Result<Reply, ApiError> {
    Reply::json(&Paging::of(call)?.page(rules(call, &[])?, COLUMNS)?)
}

pub(super) fn add(call: &Call<'_>) -> Result<Reply, ApiError> {
    let rule: Rule = call.body()?;
    change(call, &rule, &rule.operations, &[])
}

/// Gives a rule exactly these operations. Without any, it is deleted.
pub(super) fn set(call: &Call<'_>) -> Result<Reply, ApiError> {
    let rule: Rule = call.body()?;
    let current = rule.current_operations(call)?;
    let without = |all: &[String], some: &[String]| -> Vec<String> {
        all.iter().filter(|it| !some.contains(it)).cloned().collect()
    };
    match &without(&current, &rule.operations)[..] {
        [] => change(call, &rule, &rule.operations, &[]),
        removed => change(call, &rule, &without(&rule.operations, &current), removed),
    }
}

fn change(
    call: &Call<'_>,
    rule: &Rule,
    added: &[String],
    removed: &[String],
) -> Result<Reply, ApiError> {
    let (additions, removals) = (rule.acls(added)?, rule.acls(removed)?);
    let adding = rule.command(call, "--add", added);
    let removing = rule.command(call, "--remove", removed).flag("--force");
    let mut change = Change::new(match (added, removed) {
        ([], []) => return Err(ApiError::invalid("A new rule needs at least one operation.")),
        // The command would trim the names, and so change another rule.
        _ if [&rule.principal, &rule.host, &rule.resource_name]
            .iter()
            .any(|it| it.trim_ascii() != *it) =>
        {
            Command("# millrace-tools cannot select a name that begins or ends with a space".into())
        }
        (_, []) => adding,
        ([], _) => removing,
        _ => Command(format!("{} &&\n{}", adding.0, removing.0)),
    });
    if !added.is_empty() {
        rule.check_new()?;
    }
    if let Some(loss) = rule.loss(added, removed) {
        change = change.loses(loss, &rule.principal);
    }
    if change.is_approved(call)? {
        // Additions are first, so that the resource is never without ACLs in between.
        if !added.is_empty() {
            acls::create(&mut call.admin(), &additions, &mut Acls::new())?;
        }
        if !removed.is_empty() {
            acls::delete(&mut call.admin(), &removals, &mut Acls::new())?;
        }
    }
    change.reply()
}

impl Rule {
    fn pattern(&self) -> Result<Pattern, ApiError> {
        Ok(Pattern {
            resource_type: code("resource type", RESOURCE_TYPES, &self.resource_type)?,
            name: self.resource_name.clone(),
            pattern_type: code("pattern type", PATTERN_TYPES, &self.pattern_type)?,
        })
    }

    fn is_about(&self, principal: &str, host: &str, permission_type: &str) -> bool {
        self.principal == principal && self.host == host && self.permission_type == permission_type
    }

    fn current_operations(&self, call: &Call<'_>) -> Result<Vec<String>, ApiError> {
        let mut rules = rules(call, &[&self.pattern()?])?.into_iter();
        let same = rules.find(|it| it.is_about(&self.principal, &self.host, &self.permission_type));
        Ok(same.map(|it| it.operations).unwrap_or_default())
    }

    fn acls(&self, operations: &[String]) -> Result<Acls, ApiError> {
        if operations.len() > OPERATIONS.len() {
            return Err(ApiError::invalid("The rule has too many operations."));
        }
        let mut acls = Acls::new();
        for operation in operations {
            acls.entry(self.pattern()?).or_default().insert(Entry {
                principal: self.principal.clone(),
                host: self.host.clone(),
                operation: code("operation", OPERATIONS, operation)?,
                permission_type: code("permission type", PERMISSION_TYPES, &self.permission_type)?,
            });
        }
        Ok(acls)
    }

    fn check_new(&self) -> Result<(), ApiError> {
        let Some((_, name)) = self.principal.split_once(':') else {
            return Err(ApiError::invalid(
                "A principal has the form User:alice, or User:* for all.",
            ));
        };
        check_new_name("principal", &self.principal)?;
        check_new_name("name of the principal", name)?;
        check_new_name("name of the resource", &self.resource_name)?;
        let address = self.host.split(['/', '%']).next().unwrap_or_default();
        if self.host != "*" && address.parse::<IpAddr>().is_err() {
            return Err(ApiError::invalid("The host must be an IP address, or * for all."));
        }
        // As in Kafka, any other spelling matches no client, so a denial would have no effect.
        if let Ok(address) = self.host.parse::<Ipv6Addr>() {
            let full = address.segments().map(|group| format!("{group:x}")).join(":");
            if full != self.host {
                return Err(ApiError::invalid(format!("In an ACL, write this address as {full}.")));
            }
        }
        Ok(())
    }

    fn loss(&self, added: &[String], removed: &[String]) -> Option<String> {
        let (added, removed) = (added.join(", "), removed.join(", "));
        let (is_denial, mut sentences) = (self.permission_type == "DENY", Vec::new());
        if is_denial && !added.is_empty() {
            sentences.push(format!(
                "The principal is denied {added} at once, whatever other ACLs allow."
            ));
        }
        if is_denial && !removed.is_empty() {
            sentences.push(format!(
                "This rule will no longer deny {removed}, so other ACLs may allow that."
            ));
        } else if !removed.is_empty() {
            sentences.push(format!(
                "This rule will no longer allow {removed}. Clients that depend on it fail at once."
            ));
        }
        (!sentences.is_empty()).then(|| sentences.join(" "))
    }

    fn command(&self, call: &Call<'_>, action: &str, operations: &[String]) -> Command {
        let flag =
            |name: &str, end| format!("--{}{end}", name.to_ascii_lowercase().replace('_', "-"));
        let mut command = Command::new(call, "acls")
            .flag(action)
            .option(&flag(&self.permission_type, "-principal"), &self.principal);
        if self.host != "*" {
            command = command.option(&flag(&self.permission_type, "-host"), &self.host);
        }
        for operation in operations {
            let words = operation.split('_').filter_map(|word| word.split_at_checked(1));
            let name: String =
                words.map(|(first, rest)| first.to_owned() + &rest.to_ascii_lowercase()).collect();
            command = command.option("--operation", &name);
        }
        command = match self.resource_type.as_str() {
            "CLUSTER" => command.flag("--cluster"),
            "USER" => command.option("--user-principal", &self.resource_name),
            other => command.option(&flag(other, ""), &self.resource_name),
        };
        match self.pattern_type.as_str() {
            "PREFIXED" => command.option("--resource-pattern-type", "prefixed"),
            _ => command,
        }
    }
}

fn rules(call: &Call<'_>, patterns: &[&Pattern]) -> Result<Vec<Rule>, ApiError> {
    let mut rules: Vec<Rule> = Vec::new();
    for (pattern, entries) in &acls::describe(&mut call.admin(), patterns).map_err(explain)? {
        let first = rules.len();
        for Entry { principal, host, operation, permission_type } in entries {
            let operation = name_of(OPERATIONS, *operation).to_owned();
            let permission_type = name_of(PERMISSION_TYPES, *permission_type);
            // Entries are sorted by principal and host, and these have at most one rule that allows and one that denies.
            let mut latest = rules[first..].iter_mut().rev().take(2);
            match latest.find(|it| it.is_about(principal, host, permission_type)) {
                Some(rule) => rule.operations.push(operation),
                None => rules.push(Rule {
                    principal: principal.clone(),
                    host: host.clone(),
                    permission_type: permission_type.to_owned(),
                    resource_type: pattern.type_name().to_owned(),
                    resource_name: pattern.name.clone(),
                    pattern_type: name_of(PATTERN_TYPES, pattern.pattern_type).to_owned(),
                    operations: vec![operation],
                }),
            }
        }
    }
    Ok(rules)
}

fn explain(error: RequestError) -> ApiError {
    if error.code() != Some(ErrorCode::SecurityDisabled) {
        return error.into();
    }
    ApiError::new(409, "no_authorizer", "This cluster has no authorizer, so every client may do everything.").remedy(
        "To use ACLs, set `super.users` and `authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer` on every node.",
    )
}

fn code(what: &str, names: &[&str], name: &str) -> Result<i8, ApiError> {
    let known = || names.iter().copied().zip(0..).filter(|(it, _)| !FILTERS.contains(it));
    known().find(|(it, _)| *it == name).map(|(_, code)| code).ok_or_else(|| {
        let names: Vec<_> = known().map(|(it, _)| it).collect();
        ApiError::invalid(format!("The {what} must be one of {}.", names.join(", ")))
    })
}
