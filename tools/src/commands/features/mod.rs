//! `kafka-features`.

mod update;

use std::io;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use millrace_admin::admin::Admin;
use millrace_admin::fan_out::require_version;
use millrace_client::blocking_client::BlockingClient;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_formats::types::NodeId;
use millrace_metadata::features::METADATA_VERSION;
use millrace_protocol::ApiKey;
use millrace_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use serde_json::json;

use self::update::{Direction, LevelArgs, Update};
use super::connection::AdminArgs;
use super::error::{CommandError, invalid};
use super::storage::lookup::Lookup;
use super::storage::release::known_name;
use super::table::or_missing;
use crate::output::Output;

#[derive(Args)]
#[command(infer_long_args = true, infer_subcommands = true, args_override_self = true)]
#[command(subcommand_negates_reqs = true)]
pub(super) struct FeaturesArgs {
    #[command(flatten)]
    connection: AdminArgs,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Prints the level of each feature, and the levels that a node supports.
    Describe {
        /// The node to ask.
        #[arg(long, value_parser = clap::value_parser!(i32).range(0..), value_name = "ID")]
        node_id: Option<NodeId>,
    },
    /// Raises the levels of features.
    Upgrade(LevelArgs),
    /// Lowers the levels of features.
    Downgrade {
        #[command(flatten)]
        levels: LevelArgs,
        /// Allow the loss of metadata.
        #[arg(long = "unsafe")]
        is_unsafe: bool,
    },
    /// Lowers features to level 0.
    Disable {
        /// A feature. Can be repeated.
        #[arg(long, value_name = "NAME")]
        feature: Vec<String>,
        /// Allow the loss of metadata.
        #[arg(long = "unsafe")]
        is_unsafe: bool,
        /// Only ask whether it is possible.
        #[arg(long)]
        dry_run: bool,
    },
    #[command(flatten)]
    Lookup(Lookup),
}

impl FeaturesArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        match &self.action {
            Action::Describe { node_id: None } => print(&self.admin()?.ask(describe)?, out)?,
            Action::Describe { node_id: Some(id) } => {
                print(&self.admin()?.ask_node(*id, describe)?, out)?;
            }
            Action::Upgrade(levels) => {
                levels.update(Direction::Up, out)?.run(&mut self.admin()?, out)?;
            }
            Action::Downgrade { levels, is_unsafe } => {
                levels.update(Direction::down(*is_unsafe), out)?.run(&mut self.admin()?, out)?;
            }
            Action::Disable { feature, is_unsafe, dry_run } => {
                let update = Update::disable(feature, Direction::down(*is_unsafe), *dry_run)?;
                update.run(&mut self.admin()?, out)?;
            }
            Action::Lookup(lookup) => lookup.run(out)?,
        }
        Ok(ExitCode::SUCCESS)
    }

    fn admin(&self) -> Result<Admin, CommandError> {
        let AdminArgs { bootstrap_server, bootstrap_controller, .. } = &self.connection;
        if bootstrap_server.is_none() && bootstrap_controller.is_none() {
            return invalid(
                "put --bootstrap-server or --bootstrap-controller before the subcommand",
            );
        }
        Ok(self.connection.admin()?)
    }
}

/// The features that a node supports, and their levels in the cluster.
pub(super) fn describe(client: &mut BlockingClient) -> Result<ApiVersionsResponse, RequestError> {
    let version = require_version(client, ApiKey::ApiVersions, 3, "features")?;
    let request = ApiVersionsRequest {
        client_software_name: "millrace".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    };
    let response = client.send_and_receive(version, &request)?;
    check_error_code("describing the features", response.error_code, None).map(|()| response)
}

fn print(response: &ApiVersionsResponse, out: &mut Output<'_>) -> io::Result<()> {
    let epoch = Some(response.finalized_features_epoch).filter(|epoch| *epoch >= 0);
    let mut supported: Vec<_> = response.supported_features.iter().collect();
    supported.sort_by_key(|it| it.name.as_str());
    let mut features = Vec::new();
    for feature in supported {
        let name = feature.name.as_str();
        let finalized = response.finalized_features.iter().find(|it| it.name == name);
        let level = finalized.map_or(0, |it| it.max_version_level);
        let release = |level| known_name(level).filter(|_| name == METADATA_VERSION);
        let show = |level| match release(level) {
            Some(release) => release.to_owned(),
            None if name == METADATA_VERSION => format!("UNKNOWN {level}"),
            None => level.to_string(),
        };
        out.line(format!(
            "Feature: {name:40}  SupportedMinVersion: {:15}  SupportedMaxVersion: {:15}  FinalizedVersionLevel: {:15}  Epoch: {}",
            show(feature.min_version),
            show(feature.max_version),
            show(level),
            or_missing(epoch)
        ))?;
        features.push(json!({
            "feature": name, "level": level, "release": release(level),
            "supported_min": feature.min_version, "supported_max": feature.max_version,
        }));
    }
    out.set("features", features);
    out.set("epoch", epoch);
    Ok(())
}
