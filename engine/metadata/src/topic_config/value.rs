//! Parses and validates configuration values as Kafka does, with the same error messages. Topic
//! settings and the server's broker settings both use it.

use std::fmt;

/// The type of a setting, with its number in `DescribeConfigs` responses (KIP-569).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigType {
    /// `true` or `false`, ignoring case.
    Boolean = 1,
    /// Text without surrounding white space.
    String = 2,
    /// A 32-bit integer.
    Int = 3,
    /// A 16-bit integer.
    Short = 4,
    /// A 64-bit integer.
    Long = 5,
    /// A 64-bit floating point number.
    Double = 6,
    /// Comma-separated texts without surrounding white space.
    List = 7,
    /// The name of a Java class.
    Class = 8,
    /// Text that is never sent to clients.
    Password = 9,
}

impl ConfigType {
    /// The number in `DescribeConfigs` responses.
    #[must_use]
    pub const fn number(self) -> i8 {
        self as i8
    }

    /// The name of the type in Kafka's documentation and error messages.
    #[must_use]
    pub const fn kafka_name(self) -> &'static str {
        match self {
            Self::Boolean => "BOOLEAN",
            Self::String => "STRING",
            Self::Int => "INT",
            Self::Short => "SHORT",
            Self::Long => "LONG",
            Self::Double => "DOUBLE",
            Self::List => "LIST",
            Self::Class => "CLASS",
            Self::Password => "PASSWORD",
        }
    }
}

impl fmt::Display for ConfigType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kafka_name().to_ascii_lowercase())
    }
}

/// A parsed value.
#[derive(Debug, Clone, PartialEq)]
pub enum ConfigValue {
    /// No value and no default.
    Null,
    /// A [`ConfigType::Boolean`].
    Boolean(bool),
    /// A [`ConfigType::Int`].
    Int(i32),
    /// A [`ConfigType::Short`].
    Short(i16),
    /// A [`ConfigType::Long`].
    Long(i64),
    /// A [`ConfigType::Double`], never NaN.
    Double(f64),
    /// A [`ConfigType::List`].
    List(Vec<String>),
    /// A [`ConfigType::String`], [`ConfigType::Class`] or [`ConfigType::Password`].
    Text(String),
}

impl ConfigValue {
    /// Formats the value as in `DescribeConfigs` responses; `None` for [`ConfigValue::Null`].
    #[must_use]
    pub fn text(&self) -> Option<String> {
        match self {
            Self::Null => None,
            Self::Boolean(value) => Some(value.to_string()),
            Self::Int(value) => Some(value.to_string()),
            Self::Short(value) => Some(value.to_string()),
            Self::Long(value) => Some(value.to_string()),
            Self::Double(value) => Some(double_text(*value)),
            Self::List(items) => Some(items.join(",")),
            Self::Text(value) => Some(value.clone()),
        }
    }

    /// The value of any integer type.
    #[must_use]
    pub fn integer(&self) -> Option<i64> {
        match self {
            Self::Int(value) => Some(i64::from(*value)),
            Self::Short(value) => Some(i64::from(*value)),
            Self::Long(value) => Some(*value),
            _ => None,
        }
    }

    fn number(&self) -> Option<f64> {
        match self {
            Self::Double(value) => Some(*value),
            #[expect(clippy::cast_precision_loss, reason = "Kafka compares bounds as doubles too")]
            other => other.integer().map(|value| value as f64),
        }
    }
}

/// Formats a number like `java.lang.Double.toString`: always with a decimal point, and with an
/// exponent from 10^7.
fn double_text(value: f64) -> String {
    let size = value.abs();
    if size == 0.0 || (1e-3..1e7).contains(&size) {
        return format!("{value:?}");
    }
    if value.is_infinite() {
        return if value > 0.0 { "Infinity" } else { "-Infinity" }.to_owned();
    }
    let text = format!("{value:E}");
    match text.split_once('E') {
        Some((digits, exponent)) if !digits.contains('.') => format!("{digits}.0E{exponent}"),
        _ => text,
    }
}

/// A constraint on values beyond their type. `Display` uses Kafka's notation.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Validator {
    /// No constraint.
    Any,
    /// A number that is at least this one.
    AtLeast(i64),
    /// A number within these inclusive bounds.
    Between(i64, i64),
    /// A floating point number from 0 to this inclusive bound.
    UpTo(f64),
    /// One of these texts.
    OneOf(&'static [&'static str]),
    /// One of these texts, ignoring case.
    OneOfIgnoreCase(&'static [&'static str]),
    /// A list of these texts. Duplicates are dropped.
    ListOf(&'static [&'static str]),
    /// A list without empty items. Duplicates are dropped.
    DistinctList,
    /// A list without empty items. Duplicates are kept.
    NonEmptyItems,
    /// A non-empty text.
    NonEmpty,
    /// Any text, but not null.
    NonNull,
    /// -1 or 1 to 9.
    GzipLevel,
    /// `*` or `partition:broker` pairs.
    ThrottledReplicas,
}

const THROTTLED_FORMAT: &str = "[partitionId]:[brokerId],[partitionId]:[brokerId],...";

impl fmt::Display for Validator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any | Self::DistinctList => Ok(()),
            Self::AtLeast(min) => write!(f, "[{min},...]"),
            Self::Between(min, max) => write!(f, "[{min},...,{max}]"),
            Self::UpTo(max) => write!(f, "[0,...,{max}]"),
            Self::OneOf(texts) | Self::ListOf(texts) => write!(f, "[{}]", texts.join(", ")),
            Self::OneOfIgnoreCase(texts) => {
                write!(f, "(case insensitive) [{}]", texts.join(", "))
            }
            Self::NonEmptyItems => f.write_str("non-empty list"),
            Self::NonEmpty => f.write_str("non-empty string"),
            Self::NonNull => f.write_str("non-null string"),
            Self::GzipLevel => f.write_str("[1,...,9] or -1"),
            Self::ThrottledReplicas => f.write_str(THROTTLED_FORMAT),
        }
    }
}

/// A configuration value is invalid. The messages are those of Kafka.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigValueError {
    /// The value has the wrong type or violates the constraint.
    #[error("Invalid value {value} for configuration {name}: {allowed}")]
    Invalid {
        /// The name of the setting.
        name: String,
        /// The invalid value.
        value: String,
        /// The constraint or the problem.
        allowed: String,
    },
    /// A list has an empty item.
    #[error("Configuration '{name}' values must not be empty.")]
    EmptyItem {
        /// The name of the setting.
        name: String,
    },
}

impl ConfigValueError {
    fn invalid(name: &str, value: impl Into<String>, allowed: impl Into<String>) -> Self {
        Self::Invalid { name: name.to_owned(), value: value.into(), allowed: allowed.into() }
    }
}

/// Parses and validates a value of the setting `name`.
///
/// # Errors
/// [`ConfigValueError`] if the text does not have this type or violates the constraint.
pub fn parse(
    name: &str,
    text: &str,
    config_type: ConfigType,
    validator: Validator,
) -> Result<ConfigValue, ConfigValueError> {
    let not_a_number = || {
        let allowed = format!("Not a number of type {}", config_type.kafka_name());
        ConfigValueError::invalid(name, text, allowed)
    };
    let trimmed = text.trim_matches(|c: char| c <= ' ');
    let value = match config_type {
        ConfigType::Boolean if trimmed.eq_ignore_ascii_case("true") => ConfigValue::Boolean(true),
        ConfigType::Boolean if trimmed.eq_ignore_ascii_case("false") => ConfigValue::Boolean(false),
        ConfigType::Boolean => {
            let allowed = "Expected value to be either true or false";
            return Err(ConfigValueError::invalid(name, text, allowed));
        }
        ConfigType::Int => trimmed.parse().map(ConfigValue::Int).map_err(|_| not_a_number())?,
        ConfigType::Short => trimmed.parse().map(ConfigValue::Short).map_err(|_| not_a_number())?,
        ConfigType::Long => trimmed.parse().map(ConfigValue::Long).map_err(|_| not_a_number())?,
        ConfigType::Double => {
            parse_double(trimmed).map(ConfigValue::Double).ok_or_else(not_a_number)?
        }
        ConfigType::List => ConfigValue::List(split_list(trimmed)),
        ConfigType::String | ConfigType::Class | ConfigType::Password => {
            ConfigValue::Text(trimmed.to_owned())
        }
    };
    validate(name, value, validator)
}

/// Parses a number like Java, but rejects NaN, which would satisfy every bound.
fn parse_double(text: &str) -> Option<f64> {
    match text.trim_start_matches(['+', '-']) {
        "Infinity" => {}
        number => {
            let plain = |b: u8| b.is_ascii_digit() || matches!(b, b'.' | b'e' | b'E' | b'+' | b'-');
            let digits = number.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(number);
            if !digits.bytes().all(plain) {
                return None;
            }
        }
    }
    text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text).parse().ok()
}

fn split_list(text: &str) -> Vec<String> {
    if text.is_empty() {
        return Vec::new();
    }
    text.split(',').map(|item| item.trim_ascii().to_owned()).collect()
}

fn validate(
    name: &str,
    value: ConfigValue,
    validator: Validator,
) -> Result<ConfigValue, ConfigValueError> {
    let reject = |allowed: String| {
        let shown = match &value {
            ConfigValue::List(items) => format!("[{}]", items.join(", ")),
            other => other.text().unwrap_or_default(),
        };
        Err(ConfigValueError::invalid(name, shown, allowed))
    };
    match validator {
        Validator::Any | Validator::NonNull => {}
        Validator::AtLeast(min) => check_bounds(name, &value, min, None)?,
        Validator::Between(min, max) => check_bounds(name, &value, min, Some(max.to_string()))?,
        Validator::UpTo(max) => check_bounds(name, &value, 0, Some(max.to_string()))?,
        Validator::OneOf(texts) => {
            if !matches!(&value, ConfigValue::Text(text) if texts.contains(&text.as_str())) {
                return reject(format!("String must be one of: {}", texts.join(", ")));
            }
        }
        Validator::OneOfIgnoreCase(texts) => {
            let is_one = |text: &str| texts.iter().any(|known| known.eq_ignore_ascii_case(text));
            if !matches!(&value, ConfigValue::Text(text) if is_one(text)) {
                let allowed = texts.join(", ");
                return reject(format!("String must be one of (case insensitive): {allowed}"));
            }
        }
        Validator::ListOf(texts) => return check_items(name, value, Some(texts), true),
        Validator::DistinctList => return check_items(name, value, None, true),
        Validator::NonEmptyItems => return check_items(name, value, None, false),
        Validator::NonEmpty => {
            if matches!(&value, ConfigValue::Text(text) if text.is_empty()) {
                return reject("String must be non-empty".to_owned());
            }
        }
        Validator::GzipLevel => {
            if !matches!(value, ConfigValue::Int(-1 | 1..=9)) {
                return reject("Value must be between 1 and 9 or equal to -1".to_owned());
            }
        }
        Validator::ThrottledReplicas => {
            if !matches!(&value, ConfigValue::List(items) if are_throttled_replicas(items)) {
                return reject(format!(
                    "{name} must be the literal '*' or a list of replicas in the following format: \
                     {THROTTLED_FORMAT}"
                ));
            }
        }
    }
    Ok(value)
}

fn check_bounds(
    name: &str,
    value: &ConfigValue,
    min: i64,
    max: Option<String>,
) -> Result<(), ConfigValueError> {
    let Some(number) = value.number() else { return Ok(()) };
    let shown = value.text().unwrap_or_default();
    #[expect(clippy::cast_precision_loss, reason = "Kafka compares bounds as doubles too")]
    if number < min as f64 {
        return Err(ConfigValueError::invalid(
            name,
            shown,
            format!("Value must be at least {min}"),
        ));
    }
    if let Some(max) = max
        && max.parse().is_ok_and(|bound: f64| number > bound)
    {
        let allowed = format!("Value must be no more than {max}");
        return Err(ConfigValueError::invalid(name, shown, allowed));
    }
    Ok(())
}

fn check_items(
    name: &str,
    value: ConfigValue,
    allowed: Option<&[&str]>,
    distinct: bool,
) -> Result<ConfigValue, ConfigValueError> {
    let ConfigValue::List(items) = value else { return Ok(value) };
    let mut kept: Vec<String> = Vec::with_capacity(items.len());
    for item in items {
        if item.is_empty() {
            return Err(ConfigValueError::EmptyItem { name: name.to_owned() });
        }
        if let Some(allowed) = allowed
            && !allowed.contains(&item.as_str())
        {
            let allowed = format!("String must be one of: {}", allowed.join(", "));
            return Err(ConfigValueError::invalid(name, item, allowed));
        }
        if !distinct || !kept.contains(&item) {
            kept.push(item);
        }
    }
    Ok(ConfigValue::List(kept))
}

fn are_throttled_replicas(items: &[String]) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let is_pair = |item: &String| {
        item.split_once(':')
            .is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
    };
    matches!(items, [star] if star == "*") || items.iter().all(is_pair)
}
