//! `kafka-features upgrade`, `downgrade` and `disable`.

use std::collections::BTreeMap;
use std::io::Write;

use clap::Args;
use millrace_admin::admin::Admin;
use millrace_admin::fan_out::{broker_timeout_ms, require_version};
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_metadata::features::{METADATA_VERSION, METADATA_VERSION_MAX};
use millrace_protocol::messages::update_features::UpdateFeaturesRequestFeatureUpdate;
use millrace_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use millrace_protocol::{ApiKey, ErrorCode};
use serde_json::json;

use crate::commands::error::{CommandError, invalid, message};
use crate::commands::storage::release::{default_levels, parse_level, parse_release};
use crate::output::Output;

const WHAT: &str = "updating the features";

/// The values are those of `UpgradeType` in the request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Up = 1,
    Down = 2,
    DownWithLoss = 3,
}

impl Direction {
    pub(super) const fn down(allows_loss: bool) -> Self {
        if allows_loss { Self::DownWithLoss } else { Self::Down }
    }
}

#[derive(Args)]
pub(super) struct LevelArgs {
    /// Give all features their levels in this release of Kafka, such as 4.1.
    #[arg(long, conflicts_with_all = ["metadata", "feature"], value_name = "VERSION")]
    release_version: Option<String>,
    /// Change only metadata.version, such as to 4.0-IV3. Deprecated.
    #[arg(long, value_name = "VERSION")]
    metadata: Option<String>,
    /// The level of one feature. Can be repeated.
    #[arg(long, value_name = "NAME=LEVEL")]
    feature: Vec<String>,
    /// Only ask whether it is possible.
    #[arg(long)]
    dry_run: bool,
}

impl LevelArgs {
    pub(super) fn update(
        &self,
        direction: Direction,
        out: &mut dyn Write,
    ) -> Result<Update, CommandError> {
        if self.metadata.is_some() {
            writeln!(
                out,
                " `metadata` flag is deprecated and may be removed in a future release."
            )?;
        }
        let mut levels: Vec<_> =
            self.feature.iter().map(|text| parse_level(text)).collect::<Result<_, _>>()?;
        if let Some(text) = self.release_version.as_ref().or(self.metadata.as_ref()) {
            let metadata_version = parse_release(text, METADATA_VERSION_MAX)?;
            levels.push((METADATA_VERSION, metadata_version));
            if self.release_version.is_some() {
                let others = default_levels(metadata_version).into_iter();
                levels.extend(others.filter(|(_, level)| direction != Direction::Up || *level > 0));
            }
        }
        let verb = if direction == Direction::Up { "upgrade" } else { "downgrade" };
        Update::new(verb, levels, direction, self.dry_run)
    }
}

pub(super) struct Update {
    /// The subcommand.
    verb: &'static str,
    levels: BTreeMap<String, i16>,
    direction: Direction,
    is_dry_run: bool,
}

impl Update {
    pub(super) fn disable(
        features: &[String],
        direction: Direction,
        is_dry_run: bool,
    ) -> Result<Self, CommandError> {
        let levels = features.iter().map(|name| (name.as_str(), 0)).collect();
        Self::new("disable", levels, direction, is_dry_run)
    }

    fn new(
        verb: &'static str,
        requested: Vec<(&str, i16)>,
        direction: Direction,
        is_dry_run: bool,
    ) -> Result<Self, CommandError> {
        let mut levels = BTreeMap::new();
        for (name, level) in requested {
            let level_min = i16::from(direction == Direction::Up);
            if name.trim().is_empty() {
                return invalid("--feature needs the name of a feature: describe lists them");
            } else if level < level_min {
                return invalid(format!(
                    "cannot {verb} {name} to {level}: use {level_min} or more"
                ));
            } else if levels.insert(name.to_owned(), level).is_some() {
                return invalid(format!("Feature {name} was specified more than once."));
            }
        }
        if levels.is_empty() {
            return invalid(format!("You must specify at least one feature to {verb}"));
        }
        Ok(Self { verb, levels, direction, is_dry_run })
    }

    pub(super) fn run(&self, admin: &mut Admin, out: &mut Output<'_>) -> Result<(), CommandError> {
        let response = self.send(admin)?;
        let (verb, mut failures) = (self.verb, 0);
        out.set("dry_run", self.is_dry_run);
        for (name, level) in &self.levels {
            // Since version 2, all updates succeed or fail together.
            let own = response.results.iter().find(|it| it.feature == name.as_str());
            let result = match own.filter(|_| response.error_code == 0) {
                Some(own) => check_error_code(WHAT, own.error_code, own.error_message.as_ref()),
                None => {
                    check_error_code(WHAT, response.error_code, response.error_message.as_ref())
                }
            };
            let error = result.err().map(|error| message(&error));
            let target = if verb == "disable" { String::new() } else { format!(" to {level}") };
            out.line(match (&error, self.is_dry_run) {
                (None, true) => format!("{name} can be {verb}d{target}."),
                (None, false) => format!("{name} was {verb}d{target}."),
                (Some(error), true) => format!("Can not {verb} {name}{target}. {error}"),
                (Some(error), false) => format!("Could not {verb} {name}{target}. {error}"),
            })?;
            failures += usize::from(error.is_some());
            out.push("updates", json!({"feature": name, "level": level, "error": error}));
        }
        match failures {
            0 => Ok(()),
            _ => invalid(format!("{failures} out of {} operation(s) failed.", self.levels.len())),
        }
    }

    fn send(&self, admin: &mut Admin) -> Result<UpdateFeaturesResponse, RequestError> {
        let update = |(name, level): (&String, &i16)| UpdateFeaturesRequestFeatureUpdate {
            feature: name.into(),
            max_version_level: *level,
            allow_downgrade: self.direction != Direction::Up,
            upgrade_type: self.direction as i8,
        };
        let request = UpdateFeaturesRequest {
            timeout_ms: broker_timeout_ms(&admin.cluster),
            feature_updates: self.levels.iter().map(update).collect(),
            validate_only: self.is_dry_run,
        };
        admin.ask(|client| {
            if self.is_dry_run {
                require_version(client, ApiKey::UpdateFeatures, 1, "--dry-run")?;
            }
            let response = client.request(&request)?;
            if response.error_code == ErrorCode::NotController.code() {
                return Err(RequestError::from_code(WHAT.into(), ErrorCode::NotController));
            }
            Ok(response)
        })
    }
}
