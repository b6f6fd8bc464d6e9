//! The settings of the producer's reader and of the consumers' formatter. Kafka accepts any name and any Boolean value for them.

use millrace_client::properties::{ClientProperties, SettingError};

use super::error::print_warning;

/// Everything but `true` is false.
pub(super) fn take_switch(properties: &mut ClientProperties, key: &str) -> Option<bool> {
    let text = properties.take_name(key)?.to_ascii_lowercase();
    if text != "true" && text != "false" {
        print_warning(&format!("{key}={text} counts as false: use true or false"));
    }
    Some(text == "true")
}

/// Warns of the remaining settings. One that `has_effect` in Kafka's tool is an error.
pub(super) fn skip_remaining(
    mut properties: ClientProperties,
    has_effect: impl Fn(&str) -> bool,
) -> Result<(), SettingError> {
    let unknown = properties.remaining().filter(|key| !has_effect(key));
    for key in unknown.map(str::to_owned).collect::<Vec<_>>() {
        print_warning(&format!("the setting {key} is unknown, and has no effect"));
        properties.discard(&key);
    }
    properties.refuse_remaining()
}
