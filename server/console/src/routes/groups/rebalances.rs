//! Why a group has rebalanced.

use millrace_admin::groups::GroupKind;
use serde::Serialize;

use super::described::{Described, require_describe};
use super::detail::Identity;
use crate::call::{Call, Reply};
use crate::error::ApiError;
use crate::host::{Operation, Resource};
use crate::paging::{Column, Key, Paging};
use crate::routes::visible::Visible;

/// A reason of this length may have been truncated, by the client or by the coordinator. Bytes.
const TRUNCATED_BYTES_MIN: usize = 252;
const HIDDEN: Identity<'_> =
    Identity { member_id: "…", instance_id: None, client_id: "…", host: "…" };

#[derive(Serialize)]
struct RebalanceRow<'a> {
    time_ms: i64,
    epoch: i32,
    cause: &'a str,
    member: Option<Identity<'a>>,
    client_reason: Option<String>,
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply, ApiError> {
    let name = call.required("name")?;
    require_describe(call, name)?;
    let visible = Visible::of(call)?;
    let (snapshot, is_hidden) = (&visible.snapshot, hides_members(call, &visible, name));
    let events = call.console.monitor.rebalances(name);
    let reasons = events.iter().filter_map(|event| event.client_reason.as_deref());
    let mut names: Vec<&str> = reasons.flat_map(words).flat_map(topic_names).collect();
    names.sort();
    names.dedup();
    let permitted = call.permitted(Operation::Describe, Resource::Topic, &names)?;
    let is_denied = |name: &str| !names.binary_search(&name).is_ok_and(|index| permitted[index]);
    let rows = events.iter().map(|event| RebalanceRow {
        time_ms: event.time_ms,
        epoch: event.epoch,
        cause: &event.cause,
        member: event.member.as_ref().map(|member| {
            if is_hidden {
                HIDDEN
            } else {
                Identity {
                    member_id: &member.member_id,
                    instance_id: member.instance_id.as_deref(),
                    client_id: &member.client_id,
                    host: member.client_host.trim_start_matches('/'),
                }
            }
        }),
        client_reason: (event.client_reason.as_deref())
            .map(|reason| redact(reason, &is_denied, &|name| snapshot.topic(name).is_some())),
    });
    let columns: &[Column<RebalanceRow<'_>>] = &[
        ("cause", |it| Key::Text(it.cause)),
        ("client_id", |it| it.member.map_or(Key::Unknown, |member| Key::Text(member.client_id))),
    ];
    Reply::json(&Paging::of(call)?.page(rows.collect(), columns)?)
}

/// Except for a classic group, Kafka describes members only to users who may describe all their topics.
fn hides_members(call: &Call<'_>, visible: &Visible, name: &str) -> bool {
    let sampled = visible.snapshot.group(name);
    if visible.is_everything() || sampled.is_some_and(|it| it.kind == GroupKind::Classic.name()) {
        return false;
    }
    sampled.is_some_and(|group| group.topics.iter().any(|it| !visible.topic(&it.name)))
        || !Described::of(call, name).is_ok_and(|it| it.refusal.is_none())
}

fn is_in_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || "._-".contains(character)
}

/// Each word includes the character that ends it.
fn words(reason: &str) -> impl Iterator<Item = &str> {
    reason.split_inclusive(|it| !is_in_name(it))
}

/// The topics that a word can stand for. It can end a sentence, or name a partition.
fn topic_names(word: &str) -> impl Iterator<Item = &str> {
    let whole = word.trim_end_matches(|it| !is_in_name(it));
    let bare = whole.trim_end_matches('.');
    let topic = bare.trim_end_matches(|it: char| it.is_ascii_digit()).strip_suffix('-');
    [whole, bare, topic.unwrap_or_default()].into_iter().filter(|name| !name.is_empty())
}

/// Removes the topics that the user may not describe. Clients list topics in brackets, also deleted ones, so any word there counts as one.
fn redact(reason: &str, is_denied: &dyn Fn(&str) -> bool, exists: &dyn Fn(&str) -> bool) -> String {
    let is_truncated = reason.len() >= TRUNCATED_BYTES_MIN;
    let complete = if is_truncated { reason.trim_end_matches(is_in_name) } else { reason };
    let (mut shown, mut is_in_list) = (String::new(), false);
    for word in words(complete) {
        if !topic_names(word).any(|name| is_denied(name) && (is_in_list || exists(name))) {
            shown.push_str(word);
        } else if is_in_list {
            return shown + "…";
        } else {
            shown.extend(["…", word.trim_start_matches(is_in_name)]);
        }
        is_in_list |= word.ends_with(['(', '[', '{']);
    }
    shown + if is_truncated { "…" } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_lose_forbidden_topics() {
        let shown = |text: &str| redact(text, &|it| !it.starts_with("open"), &|it| it == "secret");
        assert_eq!(
            shown("consumer poll timeout has expired."),
            "consumer poll timeout has expired."
        );
        assert_eq!(shown("lost secret-12, é and secret."), "lost …, é and …");
        assert_eq!(shown("changed from {open, deleted=3} to {}"), "changed from {open, …");
        let long = "a ".repeat(125);
        assert_eq!(shown(&format!("{long}secre")), format!("{long}…"));
    }
}
