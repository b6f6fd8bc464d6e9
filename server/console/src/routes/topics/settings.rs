//! Shows and changes the settings of a topic.

use millrace_admin::configs::{self, ConfigKind};
use millrace_client::request_error::check_error_code;
use millrace_protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsRequestResource, DescribeConfigsResponseConfig,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::changes::wait_for_metadata;
use crate::call::{Call, Reply};
use crate::change::{Change, Command};
use crate::error::ApiError;
use crate::paging::{Column, Key, Paging, sorted};

const TOPIC_RESOURCE: i8 = 2;
const TOPIC_SOURCE: i8 = 1;
/// As in Kafka, DescribeConfigs calls these defaults even if the file sets them in hours or minutes.
const DEFAULTS_IN_HOURS: [(&str, &str); 3] =
    [("retention.ms", "604800000"), ("segment.ms", "604800000"), ("segment.jitter.ms", "0")];

/// Values by name. `null` removes the topic's own setting.
pub(super) type NewSettings = serde_json::Map<String, Value>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Configure {
    name: String,
    settings: NewSettings,
}

#[derive(PartialEq, Serialize)]
struct Setting {
    name: String,
    value: Option<String>,
    source: &'static str,
    /// The value without the topic's own setting, if the broker reveals it.
    inherited: Option<String>,
    is_read_only: bool,
    documentation: Option<String>,
}

impl From<DescribeConfigsResponseConfig> for Setting {
    fn from(config: DescribeConfigsResponseConfig) -> Self {
        let value = config.value.map(String::from);
        let mut synonyms = config.synonyms.iter().filter(|it| it.source != TOPIC_SOURCE);
        let inherited = synonyms.find_map(|it| it.value.as_deref()).map(str::to_owned);
        let is_in_hours = DEFAULTS_IN_HOURS
            .iter()
            .any(|it| config.name == it.0 && value.as_deref() != Some(it.1));
        Self {
            name: config.name.into(),
            inherited: if config.config_source == TOPIC_SOURCE { inherited } else { value.clone() },
            value,
            source: match config.config_source {
                TOPIC_SOURCE => "topic",
                2 => "broker",
                3 => "cluster",
                4 => "file",
                _ if is_in_hours => "file",
                _ => "default",
            },
            is_read_only: config.read_only,
            documentation: config.documentation.map(String::from),
        }
    }
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply, ApiError> {
    let columns: &[Column<Setting>] = &[
        ("name", |it| Key::Text(&it.name)),
        ("value", |it| it.value.as_deref().map_or(Key::Unknown, Key::Text)),
        ("source", |it| Key::Text(it.source)),
    ];
    let settings = sorted(describe(call, call.required("name")?)?, &|a, b| {
        (a.source != "topic", &a.name).cmp(&(b.source != "topic", &b.name))
    });
    Reply::json(&Paging::of(call)?.page(settings, columns)?)
}

fn describe(call: &Call<'_>, topic: &str) -> Result<Vec<Setting>, ApiError> {
    let resource = DescribeConfigsRequestResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: topic.into(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        include_documentation: true,
    };
    let mut response = call.cluster().with_any_broker(|client| client.request(&request))?;
    let result = response.results.pop().unwrap_or_default();
    check_error_code("reading the settings", result.error_code, result.error_message.as_ref())?;
    Ok(result.configs.into_iter().map(Setting::from).collect())
}

pub(super) fn texts(settings: &NewSettings) -> Result<Vec<(&str, Option<&str>)>, ApiError> {
    if settings.values().any(|it| !it.is_string() && !it.is_null()) {
        return Err(ApiError::invalid("The value of a setting must be a string or null."));
    }
    Ok(settings
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str().map(str::trim)))
        .collect())
}

pub(super) fn configure(call: &Call<'_>) -> Result<Reply, ApiError> {
    let Configure { name: topic, settings } = call.body()?;
    let settings = texts(&settings)?;
    if settings.is_empty() {
        return Err(ApiError::invalid("There is no setting to change."));
    }
    alter(call, &topic, &settings, true)?;
    let before = describe(call, &topic)?;
    let losses = settings.iter().filter_map(|(name, value)| {
        let old = before.iter().find(|it| it.name == *name)?;
        loss(name, old.value.as_deref()?, value.or(old.inherited.as_deref()))
    });
    let losses: Vec<_> = losses.collect();
    let mut change = Change::new(command(call, &topic, &settings));
    if !losses.is_empty() {
        change = change.loses(losses.join(" "), &topic);
    }
    if change.is_approved(call)? {
        alter(call, &topic, &settings, false)?;
    }
    wait_for_metadata(call, &|| describe(call, &topic).as_ref() != Ok(&before));
    change.reply()
}

fn alter(
    call: &Call<'_>,
    topic: &str,
    settings: &[(&str, Option<&str>)],
    validate_only: bool,
) -> Result<(), ApiError> {
    let settings: Vec<_> = settings.iter().map(|it| (it.0, it.1.map(str::to_owned))).collect();
    Ok(call.cluster().with_any_broker(|client| {
        configs::alter(client, ConfigKind::Topic, topic, &settings, validate_only)
    })?)
}

fn command(call: &Call<'_>, topic: &str, settings: &[(&str, Option<&str>)]) -> Command {
    let (mut added, mut deleted) = (Vec::new(), Vec::new());
    for &(name, value) in settings {
        match value {
            Some(value) if value.contains([',', '=']) => added.push(format!("{name}=[{value}]")),
            Some(value) => added.push(format!("{name}={value}")),
            None => deleted.push(name.to_owned()),
        }
    }
    let command = Command::new(call, "configs").flag("--alter").option("--topic", topic);
    let lists = [("--add-config", added), ("--delete-config", deleted)];
    lists
        .iter()
        .filter(|it| !it.1.is_empty())
        .fold(command, |command, (flag, list)| command.option(flag, &list.join(",")))
}

/// The records that a valid change of a setting can discard. An unknown new value counts as the worst.
fn loss(name: &str, old: &str, new: Option<&str>) -> Option<&'static str> {
    // -1 means no limit, and becomes the largest number.
    let limit = |text: &str| text.parse::<i64>().ok().map(|it| it.max(-1) as u64);
    let shrinks = new.and_then(limit) < limit(old);
    let gains = |word| {
        let has = |text: &str| text.to_ascii_lowercase().contains(word);
        !has(old) && new.is_none_or(has)
    };
    Some(match name {
        "retention.ms" if shrinks => {
            "Records that are older than the new retention time will be deleted."
        }
        "retention.bytes" if shrinks => {
            "The oldest records of each partition that exceeds the new size will be deleted."
        }
        "cleanup.policy" if gains("compact") && gains("delete") => {
            "Only the latest record of each key will be kept, and only within the retention time and size."
        }
        "cleanup.policy" if gains("compact") => {
            "Compaction will delete all but the latest record of each key, and records without a key."
        }
        "cleanup.policy" if gains("delete") => {
            "Records beyond the retention time or size will be deleted, even the latest of a key."
        }
        "delete.retention.ms" if shrinks => {
            "Compaction will remove tombstones sooner, so slow consumers can miss deletions."
        }
        "min.compaction.lag.ms" if shrinks => {
            "Compaction will delete overwritten records that it has had to keep."
        }
        "remote.storage.enable" if gains("false") => {
            "All records that are only in tiered storage will be deleted."
        }
        "unclean.leader.election.enable" if gains("true") => {
            "A replica that is out of sync can become the leader, and acknowledged records that it lacks are then lost."
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_that_discard_records_are_destructive() {
        for (name, safe, discarding) in [
            ("retention.ms", "1000", "999"),
            ("retention.ms", "-1", "9223372036854775807"),
            ("retention.bytes", "-5", "0"),
            ("cleanup.policy", "delete", "compact,delete"),
            ("cleanup.policy", "", "delete"),
            ("delete.retention.ms", "10", "9"),
            ("remote.storage.enable", "true", "false"),
            ("unclean.leader.election.enable", "false", "TRUE"),
        ] {
            assert!(loss(name, safe, Some(discarding)).is_some(), "{name}={discarding}");
            assert!(loss(name, safe, None).is_some(), "{name}");
            assert_eq!(loss(name, discarding, Some(safe)), None, "{name}={safe}");
            assert_eq!(loss(name, safe, Some(safe)), None, "{name}={safe}");
        }
        assert_eq!(loss("max.message.bytes", "10", Some("1")), None);
    }
}
