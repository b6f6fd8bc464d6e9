//! Configuration providers (KIP-421), which resolve references such as `${env:NAME}` and `${file:/path:key}` at start-up.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::properties::{self, Property};
use super::{Notice, Problem, definitions};
use crate::user_file::{self, FileFormat};

/// The setting that names the providers.
pub(super) const PROVIDERS: &str = "config.providers";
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
                    "{PROVIDERS}.{name}.param.allowlist.pattern is not supported: remove it (only references in the \
                     broker's own configuration are resolved, never those from clients)"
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

/// The outcome of resolving the references of a configuration.
pub(super) struct Resolution {
    /// The values as they were written, by setting.
    written: BTreeMap<String, String>,
    /// The settings whose references were replaced.
    resolved: Vec<String>,
    problems: Vec<Problem>,
    notices: Vec<Notice>,
}

impl Resolution {
    /// Resolves the references in the effective value of each setting, and appends the results to `overrides`.
    ///
    /// Kafka keeps a reference that its provider cannot resolve as text. That would, for example, create a log directory with the
    /// name of the reference, so it is a problem here.
    pub(super) fn resolve(properties: &[Property], overrides: &mut Vec<(String, String)>) -> Self {
        let of_file = properties.iter().map(|it| (it.key.clone(), it.value.clone()));
        let written: BTreeMap<_, _> = of_file.chain(overrides.iter().cloned()).collect();
        let names = written.get(PROVIDERS).map_or("", String::as_str).split(',');
        let providers: BTreeMap<_, _> = names
            .map(str::trim_ascii)
            .filter(|name| !name.is_empty())
            .map(|name| (name, Provider::configure(name, &written)))
            .collect();
        let (mut resolved, mut problems, mut notices) = (Vec::new(), Vec::new(), Vec::new());
        for (key, text) in &written {
            let (mut value, mut position) = (String::new(), 0);
            for reference in references(text) {
                let Some(provider) = providers.get(reference.provider) else {
                    notices.extend(undeclared_provider(key, reference.provider));
                    continue;
                };
                match provider.as_ref().map_err(Clone::clone).and_then(|it| it.get(&reference)) {
                    Ok(replacement) => {
                        value.extend([&text[position..reference.range.start], &replacement]);
                        position = reference.range.end;
                    }
                    // The rest of the value may be secret.
                    Err(cause) => {
                        let message = format!("cannot resolve {}: {cause}", &text[reference.range]);
                        problems.push(Problem::new(key, "", message));
                    }
                }
            }
            if position > 0 {
                overrides.push((key.clone(), value + &text[position..]));
                resolved.push(key.clone());
            }
        }
        Self { written, resolved, problems, notices }
    }

    /// Adds what went wrong to the results of the validation. Those then show references instead of the values that they stand for.
    pub(super) fn report(mut self, notices: &mut Vec<Notice>, problems: &mut Vec<Problem>) {
        problems.retain(|problem| self.problems.iter().all(|own| own.key != problem.key));
        for problem in problems.iter_mut().filter(|it| self.resolved.contains(&it.key)) {
            if definitions::find(&problem.key).is_some_and(|it| !it.is_sensitive()) {
                problem.value.clone_from(&self.written[&problem.key]);
            } else {
                problem.value.clear();
            }
        }
        problems.append(&mut self.problems);
        notices.retain(|notice| !is_provider_setting(&notice.key));
        notices.append(&mut self.notices);
    }
}

fn is_provider_setting(key: &str) -> bool {
    let rest = key.strip_prefix("config.providers.").and_then(|rest| rest.split_once('.'));
    rest.is_some_and(|(_, setting)| {
        ["class", "param.allowed.paths", "param.allowlist.pattern"].contains(&setting)
    })
}

/// As in Kafka, a reference to a provider that is not declared is ordinary text. With one of the usual names that is a mistake.
fn undeclared_provider(key: &str, name: &str) -> Option<Notice> {
    let (_, class) = CLASSES.iter().find(|(usual, _)| *usual == name)?;
    let message = format!(
        "${{{name}:...}} is not resolved: add {name} to {PROVIDERS}, and set {PROVIDERS}.{name}.class={PACKAGE}{class}"
    );
    Some(Notice::warning(key, message))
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
