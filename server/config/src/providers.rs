//! Resolves references such as `${env:NAME}` in the settings of the broker, at start-up.

use std::collections::BTreeMap;

use millrace_formats::config_providers::Providers;

use super::properties::Property;
use super::{Notice, Problem, definitions};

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
    pub(super) fn resolve(properties: &[Property], overrides: &mut Vec<(String, String)>) -> Self {
        let of_file = properties.iter().map(|it| (it.key.clone(), it.value.clone()));
        let written: BTreeMap<_, _> = of_file.chain(overrides.iter().cloned()).collect();
        let providers = Providers::declared(&written);
        let (mut resolved, mut problems, mut notices) = (Vec::new(), Vec::new(), Vec::new());
        for (key, text) in &written {
            let outcome = providers.resolve(text);
            problems.extend(outcome.errors.into_iter().map(|it| Problem::new(key, "", it)));
            notices.extend(outcome.warnings.into_iter().map(|it| Notice::warning(key, it)));
            if let Some(value) = outcome.value {
                overrides.push((key.clone(), value));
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
