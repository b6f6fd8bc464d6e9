//! The broker settings that set the defaults of topics.

use millrace::config::definitions::{self, Definition};
use millrace_metadata::topic_config;

use super::start;

/// A valid value that is not the default.
fn other_value(definition: &Definition) -> &'static str {
    let candidates = ["true", "compact", "gzip", "LogAppendTime", "0.25", "7", "1048577"];
    let is_other = |text: &&&str| {
        definition.parse(text).is_ok_and(|value| value != definition.default_value())
    };
    candidates.iter().find(is_other).unwrap_or_else(|| panic!("no value for {}", definition.name))
}

#[test]
fn broker_settings_are_the_defaults_of_topics() {
    for def in topic_config::DEFINITIONS {
        for (name, unit) in def.synonyms {
            let definition = definitions::find(name).expect("a broker setting");
            let text = other_value(definition);
            let config = start(&format!("{name}={text}"));
            let expected = unit.convert(definition.parse(text).expect("valid"));
            let found = config.topic_defaults.get(def.name).expect("a topic setting");
            assert_eq!(
                found.text(),
                expected.text(),
                "{name}={text} is the default of {}",
                def.name
            );
        }
    }
}
