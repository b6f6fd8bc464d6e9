//! `kafka-metadata-quorum`, and the move of a quorum between Kafka's controllers and millrace's.

mod conditions;
mod describe;
mod hand_over;
mod metadata;
mod requests;

use std::io::Write;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use millrace_admin::admin::Admin;
use millrace_admin::quorum::{Locator, show_endpoint};
use millrace_client::cluster::Cluster;
use millrace_formats::record::control::VoterKey;
use millrace_formats::types::Uuid;
use millrace_offline::hand_over::Product;
use serde_json::json;

use super::connection::AdminArgs;
use super::error::{CommandError, invalid};
use super::java_values::parse_uuid;
use super::storage;
use crate::output::Output;

const SECURITY_PROTOCOL: &str = "security.protocol";

#[derive(Args)]
#[command(infer_long_args = true, infer_subcommands = true, args_override_self = true)]
pub(super) struct QuorumArgs {
    #[command(flatten)]
    connection: AdminArgs,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Prints the state of the quorum.
    Describe(describe::DescribeArgs),
    /// Makes the controller whose configuration is in --command-config a voter. It must be running.
    AddController {
        /// Only print what would be done.
        #[arg(long)]
        dry_run: bool,
    },
    /// Removes a voter.
    RemoveController(RemoveArgs),
    /// Moves the quorum from Kafka's controllers to running controllers of millrace. Can be repeated after an interruption.
    HandOver(hand_over::MoveArgs),
    /// Moves the quorum from millrace's controllers to running controllers of Kafka. Can be repeated after an interruption.
    HandBack(hand_over::MoveArgs),
}

#[derive(Args)]
struct RemoveArgs {
    /// The node id of the voter.
    #[arg(long, short = 'i', value_parser = clap::value_parser!(i32).range(0..), value_name = "ID")]
    controller_id: i32,
    /// Its directory id, as `describe` prints it.
    #[arg(long, short = 'd', value_parser = parse_uuid, allow_hyphen_values = true, value_name = "ID")]
    controller_directory_id: Uuid,
    /// Also remove its registration.
    #[arg(long)]
    unregister: bool,
    /// Only print what would be done.
    #[arg(long)]
    dry_run: bool,
}

impl QuorumArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        let Admin { cluster, locator, .. } = &mut self.admin()?;
        match &self.action {
            Action::Describe(args) => args.run(cluster, locator, out)?,
            Action::AddController { dry_run } => self.add(cluster, locator, *dry_run, out)?,
            Action::RemoveController(args) => args.run(cluster, locator, out)?,
            Action::HandOver(_) | Action::HandBack(_) if !locator.asks_controllers() => {
                return invalid("this command needs --bootstrap-controller");
            }
            Action::HandOver(args) => args.run(Product::Millrace, cluster, locator, out)?,
            Action::HandBack(args) => args.run(Product::Kafka, cluster, locator, out)?,
        }
        Ok(ExitCode::SUCCESS)
    }

    fn admin(&self) -> Result<Admin, CommandError> {
        let mut properties = self.connection.properties()?;
        if matches!(self.action, Action::AddController { .. }) {
            // The settings of TLS may be meant for the controller alone.
            let protocol = properties.take(SECURITY_PROTOCOL).unwrap_or("PLAINTEXT".into());
            properties.override_with(SECURITY_PROTOCOL, Some(protocol));
        }
        Ok(self.connection.admin_with(properties)?)
    }

    fn add(
        &self,
        cluster: &mut Cluster,
        locator: &mut Locator,
        dry_run: bool,
        out: &mut Output<'_>,
    ) -> Result<(), CommandError> {
        let Some(path) = &self.connection.command_config else {
            return invalid(
                "add-controller needs the configuration of the new controller in --command-config",
            );
        };
        let node = storage::load_controller(path)?;
        let meta = storage::read_meta(&node.dir)?.filter(|it| it.node_id == Some(node.node_id));
        let Some((cluster_id, directory_id)) =
            meta.and_then(|meta| meta.cluster_id.zip(meta.directory_id))
        else {
            return invalid(format!(
                "{} has no directory id of node {}: start the controller first",
                node.dir.display(),
                node.node_id
            ));
        };
        let key = VoterKey { id: node.node_id, directory_id };
        if !dry_run {
            let voter = storage::voters::voter(key, node.endpoints.clone());
            locator.change(cluster, |client| requests::add_voter(client, &cluster_id, &voter))?;
        }
        let endpoints: Vec<_> = node.endpoints.iter().map(show_endpoint).collect();
        out.set_all(json!({
            "controller_id": key.id, "directory_id": directory_id.to_string(), "endpoints": endpoints, "dry_run": dry_run,
        }));
        Ok(out.line(format!(
            "{} controller {} with directory id {directory_id} and endpoints: {}",
            if dry_run { "DRY RUN of adding" } else { "Added" },
            key.id,
            endpoints.join(", ")
        ))?)
    }
}

impl RemoveArgs {
    fn run(
        &self,
        cluster: &mut Cluster,
        locator: &mut Locator,
        out: &mut Output<'_>,
    ) -> Result<(), CommandError> {
        let (id, directory_id) = (self.controller_id, self.controller_directory_id);
        if !self.dry_run {
            let key = VoterKey { id, directory_id };
            locator.change(cluster, |client| requests::remove_voter(client, None, key))?;
        }
        out.set_all(json!({
            "controller_id": id, "directory_id": directory_id.to_string(), "unregistered": false, "dry_run": self.dry_run,
        }));
        let verb = if self.dry_run { "DRY RUN of removing" } else { "Removed" };
        writeln!(out, "{verb} KRaft controller {id} with directory id {directory_id}")?;
        if self.unregister {
            if !self.dry_run {
                locator.change(cluster, |client| requests::unregister(client, id))?;
            }
            out.set("unregistered", true);
            let verb = if self.dry_run { "DRY RUN of unregistering" } else { "Unregistered" };
            writeln!(out, "{verb} KRaft controller {id}")?;
        }
        Ok(())
    }
}
