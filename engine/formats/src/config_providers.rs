//! Configuration providers (KIP-421), which resolve references such as `${env:NAME}` and `${file:/path:key}`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::text::properties;
use crate::user_file::{self, FileFormat};

/// The setting that names the providers.
pub const PROVIDERS: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";
/// The classes that are built in, by the name that they usually get.
const CLASSES: [(&str, &str); 3] = [
    ("env", "EnvVarConfigProvider"),
    ("file", "FileConfigProvider"),
    ("directory", "DirectoryConfigProvider"),
];

/// `${provider:key}` or `${provider:path:key}` in a value.
#[derive(Debug, PartialEq, Eq)]
struct Reference<'a> {
    range: Range<usize>,
    provider: &'a str,
    path: &'a str,
    key: &'a str,
}

fn references(text: &str) -> Vec<Reference<'_>> {
    let mut found = Vec::new();
    let mut position = 0;
    while let Some(start) = text[position..].find("${").map(|index| position + index)
        && let Some((inner, _)) = text[start + 2..].split_once('}')
    {
        position = start + inner.len() + 3;
        if let Some((provider, rest)) = inner.split_once(':') {
            let (path, key) = rest.split_once(':').unwrap_or(("", rest));
            found.push(Reference { range: start..position, provider, path, key });
        }
    }
    found
}

enum Provider {
    Environment,
    /// Reads a key of a properties file.
    File(AllowedPaths),
    /// Reads a whole file of a directory.
    Directory(AllowedPaths),
}

/// The parameter `allowed.paths`, without symbolic links. No entries allow every path.
struct AllowedPaths(Vec<PathBuf>);

impl AllowedPaths {
    fn parse(text: &str) -> Result<Self, String> {
        let resolve = |path: &str| match std::fs::canonicalize(path) {
            Ok(real) if Path::new(path).is_absolute() => Ok(real),
            _ => Err(format!("{path} in allowed.paths must be an absolute path that exists")),
        };
        let paths = text.split(',').filter(|path| !path.is_empty());
        paths.map(resolve).collect::<Result<_, _>>().map(Self)
    }

    fn check<'p>(&self, path: &'p str) -> Result<&'p Path, String> {
        if path.is_empty() {
            return Err("it has no path: write ${provider:path:key}".to_owned());
        }
        let is_allowed = |real: PathBuf| self.0.iter().any(|allowed| real.starts_with(allowed));
        if !self.0.is_empty() && !std::fs::canonicalize(path).is_ok_and(is_allowed) {
            return Err(format!("{path} does not exist below the provider's allowed.paths"));
        }
        Ok(Path::new(path))
    }
}

impl Provider {
    fn configure(name: &str, settings: &BTreeMap<String, String>) -> Result<Self, String> {
        let setting = |suffix: &str| {
            let value = settings.get(&format!("{PROVIDERS}.{name}.{suffix}"));
            value.map_or("", |value| value.trim_ascii())
        };
        let allowed_paths = || AllowedPaths::parse(setting("param.allowed.paths"));
        match setting("class").strip_prefix(PACKAGE) {
            Some("EnvVarConfigProvider") => match setting("param.allowlist.pattern") {
                "" | ".*" => Ok(Self::Environment),
                _ => Err(format!(
                    "{PROVIDERS}.{name}.param.allowlist.pattern is not supported: remove it (only references in \
                     this configuration are resolved, never those from clients)"
                )),
            },
            Some("FileConfigProvider") => allowed_paths().map(Self::File),
            Some("DirectoryConfigProvider") => allowed_paths().map(Self::Directory),
            _ => Err(format!(
                "millrace has only Kafka's own providers: set {PROVIDERS}.{name}.class to one of {}",
                CLASSES.map(|(_, class)| format!("{PACKAGE}{class}")).join(", ")
            )),
        }
    }

    fn get(&self, Reference { path, key, .. }: &Reference<'_>) -> Result<String, String> {
        let read = |path: &Path| {
            user_file::read(path, FileFormat::Properties)
                .map_err(|error| format!("cannot read {}: {error}", path.display()))
        };
        match self {
            Self::Environment if !path.is_empty() => {
                Err("this provider takes no path: write ${provider:NAME}".to_owned())
            }
            Self::Environment => std::env::var(key).map_err(|_| {
                format!("the environment variable {key} is missing or not UTF-8: set it")
            }),
            Self::File(allowed) => {
                let text = read(allowed.check(path)?)?;
                let all = properties::parse(text.as_bytes())
                    .map_err(|error| format!("cannot parse {path}: {error}"))?;
                let found = all.into_iter().rfind(|property| property.key == *key);
                found.map(|it| it.value).ok_or_else(|| format!("{path} has no key {key}: add it"))
            }
            Self::Directory(_) if key.contains('/') => {
                Err(format!("{key} must be the name of a file directly in {path}"))
            }
            Self::Directory(allowed) => read(&allowed.check(path)?.join(key)),
        }
    }
}

/// The providers that a configuration declares.
pub struct Providers(BTreeMap<String, Result<Provider, String>>);

/// The outcome of resolving the references in a value. The messages quote only the references, because the rest may be secret.
#[derive(Debug, Default)]
pub struct Resolved {
    /// `None` if no reference was replaced.
    pub value: Option<String>,
    /// Kafka keeps a reference that its provider cannot resolve as text. That would, for example, create a log directory with the
    /// name of the reference, so it is an error here.
    pub errors: Vec<String>,
    /// References that are probably meant for a provider that is not declared.
    pub warnings: Vec<String>,
}

impl Providers {
    /// A provider with invalid settings is an error only where a value refers to it.
    #[must_use]
    pub fn declared(settings: &BTreeMap<String, String>) -> Self {
        let names = settings.get(PROVIDERS).map_or("", String::as_str).split(',');
        let names = names.map(str::trim_ascii).filter(|name| !name.is_empty());
        Self(names.map(|name| (name.to_owned(), Provider::configure(name, settings))).collect())
    }

    /// Replaces the references in `text`.
    #[must_use]
    pub fn resolve(&self, text: &str) -> Resolved {
        let (mut resolved, mut value, mut position) = (Resolved::default(), String::new(), 0);
        for reference in references(text) {
            let Some(provider) = self.0.get(reference.provider) else {
                resolved.warnings.extend(undeclared_provider(reference.provider));
                continue;
            };
            match provider.as_ref().map_err(Clone::clone).and_then(|it| it.get(&reference)) {
                Ok(replacement) => {
                    value.extend([&text[position..reference.range.start], &replacement]);
                    position = reference.range.end;
                }
                Err(cause) => {
                    let reference = &text[reference.range];
                    resolved.errors.push(format!("cannot resolve {reference}: {cause}"));
                }
            }
        }
        Resolved { value: (position > 0).then(|| value + &text[position..]), ..resolved }
    }
}

/// As in Kafka, a reference to a provider that is not declared is ordinary text. With one of the usual names that is a mistake.
fn undeclared_provider(name: &str) -> Option<String> {
    let (_, class) = CLASSES.iter().find(|(usual, _)| *usual == name)?;
    Some(format!(
        "${{{name}:...}} is not resolved: add {name} to {PROVIDERS}, and set {PROVIDERS}.{name}.class={PACKAGE}{class}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_split_as_by_kafka() {
        let parts = |text| {
            let found = references(text).into_iter();
            found.map(|it| (it.range, it.provider, it.path, it.key)).collect::<Vec<_>>()
        };
        assert_eq!(parts("ä${e:K}${f:/p:a:b}"), [(2..8, "e", "", "K"), (8..19, "f", "/p", "a:b")]);
        assert_eq!(parts("${plain} ${:}"), [(9..13, "", "", "")]);
        for text in ["", "${", "${e:K", "$e:K}", "${}"] {
            assert_eq!(parts(text), [], "{text}");
        }
    }
}
