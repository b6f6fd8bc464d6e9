//! Compares the text of the page with what loading a configuration, or changing it, does.

use std::sync::Arc;

use millrace_metadata::broker_config::{BrokerOverrides, ConfigUpdates, DynamicBrokerConfig};
use millrace_metadata::configs::ConfigMap;
use millrace_metadata::topic_config::value::ConfigValue;

use super::markdown;
use super::probe::{CLUSTER, SETUPS, load, other_values};
use crate::definitions::{self, Definition};
use crate::dynamic::{self, ServerProperties, UpdateMode};
use crate::quotas::QuotaWindows;
use crate::{BrokerConfig, Level};

/// The part of the page between two texts.
fn section(start: &str, end: &str) -> String {
    let page = markdown();
    let (_, rest) = page.split_once(start).unwrap();
    rest.split_once(end).unwrap().0.to_owned()
}

/// The texts between backticks.
fn quoted(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

/// The settings that take effect, each with its cell in a column.
fn column(title: &str) -> Vec<(&'static Definition, String)> {
    let text = section("\n## Broker settings", "\n## Settings without effect");
    let header = text.lines().find(|line| line.starts_with("| setting |")).unwrap();
    let index = header.split('|').position(|cell| cell.trim() == title).unwrap();
    let rows = text.lines().filter(|line| line.starts_with("| `"));
    rows.map(|row| {
        let definition = definitions::find(quoted(row).next().unwrap()).unwrap();
        (definition, row.split('|').nth(index).unwrap().trim().to_owned())
    })
    .collect()
}

/// The settings without effect, each with the paragraph above its table.
fn captions() -> Vec<(&'static Definition, String)> {
    let text = section("\n## Settings without effect", "**Topic settings**");
    let (mut found, mut caption) = (Vec::new(), "");
    for line in text.lines() {
        if line.starts_with("**") {
            caption = line;
        } else if let Some(cell) = line.split('|').nth(2) {
            let listed = quoted(cell).map(|name| definitions::find(name).unwrap());
            found.extend(listed.map(|definition| (definition, caption.to_owned())));
        }
    }
    found
}

fn assert_none(mismatches: &[String]) {
    assert!(
        mismatches.is_empty(),
        "server/config/src/document/probe.rs describes these settings wrongly:\n  {}",
        mismatches.join("\n  ")
    );
}

#[test]
fn every_public_setting_is_listed_once() {
    let listed = column("default").into_iter().chain(captions());
    let mut listed: Vec<&str> = listed.map(|(definition, _)| definition.name).collect();
    let mut public: Vec<&str> =
        definitions::all().filter(|it| !it.internal).map(|it| it.name).collect();
    listed.sort_unstable();
    public.sort_unstable();
    assert_eq!(listed, public);
}

/// What the broker derives from its settings, with one field on each line.
fn derived(config: &BrokerConfig) -> Vec<String> {
    let text = format!("{config:#?}");
    let (fields, _) = text.split_once("\n    settings: ").unwrap();
    let text = format!("{fields}\n{:#?}", QuotaWindows::of(&config.settings));
    text.lines().map(|line| line.trim().to_owned()).collect()
}

#[test]
fn setting_the_documented_default_changes_nothing() {
    let (rows, mut mismatches) = (column("default"), Vec::new());
    // The default of `advertised.listeners` depends on whether `listeners` is set.
    for base in ["", CLUSTER].map(|it| format!("{it}advertised.listeners=PLAINTEXT://host:9092")) {
        let unset = load(&base, &[]).unwrap().config;
        let expected = derived(&unset);
        for (definition, cell) in rows.iter().filter(|(it, _)| !unset.settings.is_explicit(it.name))
        {
            let name = definition.name;
            let values: Vec<&str> = match cell.as_str() {
                "null" if *unset.settings.value(name) == ConfigValue::Null => continue,
                "empty" => vec![""],
                cell => quoted(cell).collect(),
            };
            let mut results = Vec::new();
            for value in values {
                match load(&base, &[format!("{name}={value}")]) {
                    Ok(mut loaded) => {
                        let cluster = loaded.config.cluster.as_mut();
                        if let Some(cluster) = cluster.filter(|_| cell.contains("[short session]"))
                        {
                            assert!(!cluster.accepts_short_session, "{name}");
                            cluster.accepts_short_session = true;
                        }
                        results.push(derived(&loaded.config));
                    }
                    Err(errors) => {
                        mismatches.push(format!("{name}={value} with {base:?}: {errors}"))
                    }
                }
            }
            // If a setting has a default for each of its uses, every field must match one of them.
            let mut lines = expected.iter().enumerate();
            if let Some((index, line)) =
                lines.find(|(index, line)| results.iter().all(|it| it.get(*index) != Some(*line)))
            {
                let found: Vec<_> = results.iter().map(|it| it.get(index)).collect();
                mismatches.push(format!(
                    "{name} with {base:?}: the page says {cell}, which gives {found:?}, but the default gives {line:?}"
                ));
            }
        }
    }
    assert_none(&mismatches);
}

/// Requests a change as a client does. Fails if it is refused, or has no effect.
fn alter(
    properties: &ServerProperties,
    name: &str,
    (prefix, is_default): (&str, bool),
    text: &str,
) -> Result<(), String> {
    let key = format!("{prefix}{name}");
    let mut overrides = BrokerOverrides::default();
    let level = if is_default { &mut overrides.default } else { &mut overrides.broker };
    *level = Arc::new(ConfigMap::from([(key.clone(), text.to_owned())]));
    let changes = ConfigUpdates::from([(key, Some(text.to_owned()))]);
    properties.validate(&changes, is_default, &overrides)?;
    let settings = properties.current(&overrides).settings.for_listener("PLAINTEXT");
    if settings.value(name) == properties.0.settings.value(name) {
        return Err("the value stays the same".to_owned());
    }
    Ok(())
}

#[test]
fn settings_change_at_run_time_as_documented() {
    let properties = ServerProperties(Arc::new(load(CLUSTER, &[]).unwrap().config));
    let scopes = [
        ("cluster-wide", ("", true)),
        ("per-broker", ("", false)),
        ("per-listener", ("listener.name.plaintext.", false)),
    ];
    let mut mismatches = Vec::new();
    for (definition, cell) in column("change") {
        let (name, values, mut refusals) = (definition.name, other_values(definition), Vec::new());
        let widest = scopes.into_iter().find(|(_, scope)| {
            let mut results = values.iter().map(|text| alter(&properties, name, *scope, text));
            results.any(|result| result.map_err(|why| refusals.push(why)).is_ok())
        });
        let found = widest.map_or("restart", |(word, _)| word);
        if found != cell || values.is_empty() {
            mismatches.push(format!(
                "{name}: the page says {cell}, but it is {found} with {values:?}: {refusals:?}"
            ));
        }
    }
    assert_none(&mismatches);
}

#[test]
fn settings_without_effect_change_at_run_time_wherever_kafka_allows_it() {
    let properties = ServerProperties(Arc::new(load(CLUSTER, &[]).unwrap().config));
    for definition in definitions::all().filter(|it| dynamic::without_effect(it.name).is_some()) {
        let (name, values) = (definition.name, other_values(definition));
        let is_cluster_wide = dynamic::update_mode(name) == UpdateMode::ClusterWide;
        let other = if is_cluster_wide { ("", true) } else { ("listener.name.plaintext.", false) };
        for scope in [("", false), other] {
            let results: Vec<_> =
                values.iter().map(|text| alter(&properties, name, scope, text)).collect();
            assert!(results.contains(&Ok(())), "{name} in {scope:?}: {results:?}");
        }
    }
}

#[test]
fn settings_without_effect_warn_or_stop_the_start_as_documented() {
    let (captions, mut mismatches) = (captions(), Vec::new());
    for (setup, parts) in SETUPS {
        let base = parts.concat();
        if let Err(errors) = load(&base, &[]) {
            mismatches.push(format!("the broker does not start {setup}: {errors}"));
            continue;
        }
        for (definition, caption) in &captions {
            let name = definition.name;
            let expected = if caption.starts_with("**Refused.") || caption.contains(setup) {
                "a refusal"
            } else if caption.contains("causes a warning") {
                "a warning"
            } else {
                "no warning"
            };
            let setting = [format!("{name}={}", other_values(definition)[0])];
            let found = match load(&base, &setting) {
                Ok(loaded) => {
                    let mut own = loaded.notices.iter().filter(|it| it.key == name);
                    let warns = own.any(|it| it.level == Level::Warning);
                    (if warns { "a warning" } else { "no warning" }).to_owned()
                }
                Err(errors) if errors.to_string().contains(name) => "a refusal".to_owned(),
                Err(errors) => format!("a problem of another setting: {errors}"),
            };
            if found != expected {
                mismatches.push(format!("{setting:?} {setup}: expected {expected}, found {found}"));
            }
        }
    }
    assert_none(&mismatches);
}
