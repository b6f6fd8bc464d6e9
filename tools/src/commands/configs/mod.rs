//! `kafka-configs`.

mod changes;
mod credentials;
mod entity;
mod quotas;
mod resources;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgGroup, Args};
use millrace_admin::admin::Admin;
use millrace_client::request_error::RequestError;
use millrace_protocol::ErrorCode;
use serde_json::json;

use self::changes::Changes;
use self::entity::{Entity, EntityArgs, EntityType, Selection};
use super::connection::AdminArgs;
use super::error::{CommandError, exception, invalid};
use crate::output::Output;

#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true).args(["describe", "alter"]))]
#[command(group = ArgGroup::new("changes").multiple(true).conflicts_with("describe"))]
pub(super) struct ConfigsArgs {
    #[command(flatten)]
    connection: AdminArgs,
    /// Print the settings that were changed at run time.
    #[arg(long)]
    describe: bool,
    /// Change settings.
    #[arg(long, requires = "changes")]
    alter: bool,
    /// With --describe, also print static settings and defaults.
    #[arg(long)]
    all: bool,
    /// Settings to set, such as 'retention.ms=1000,cleanup.policy=[compact,delete]'. For a user also
    /// 'SCRAM-SHA-512=[iterations=8192,password=secret]', or with password-file=PATH (- for standard input).
    #[arg(long, group = "changes", value_name = "NAME=VALUE,...")]
    add_config: Option<String>,
    /// A properties file with settings to set, or - for standard input.
    #[arg(long, group = "changes", conflicts_with = "add_config", value_name = "FILE")]
    add_config_file: Option<PathBuf>,
    /// Settings to remove. Can be repeated.
    #[arg(long, group = "changes", value_delimiter = ',', value_name = "NAME,...")]
    delete_config: Vec<String>,
    #[command(flatten)]
    entities: EntityArgs,
    /// The parser would print such an argument, and it may be the second word of a password.
    #[arg(hide = true)]
    stray: Vec<String>,
}

impl ConfigsArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        if !self.stray.is_empty() {
            return invalid("an argument belongs to no option: put values with spaces in quotes");
        }
        let selection = self.entities.select(self.alter)?;
        let admin = &mut self.connection.admin()?;
        let result = if self.alter {
            self.change(admin, &selection, out)
        } else {
            self.print(admin, &selection, out)
        };
        match result {
            Err(CommandError::Request(error)) => invalid(self.explain(&error, &selection.first)),
            result => result.map(|()| ExitCode::SUCCESS),
        }
    }

    fn print(
        &self,
        admin: &mut Admin,
        selection: &Selection,
        out: &mut Output<'_>,
    ) -> Result<(), CommandError> {
        if let Some(kind) = selection.first.kind.resource_kind() {
            return resources::describe(admin, kind, &selection.first, self.all, out);
        }
        quotas::describe(admin, selection, out)?;
        if selection.can_have_credentials() {
            credentials::describe(admin, selection.first.name.as_deref(), out)?;
        }
        Ok(())
    }

    fn change(
        &self,
        admin: &mut Admin,
        selection: &Selection,
        out: &mut Output<'_>,
    ) -> Result<(), CommandError> {
        let changes = Changes::read(self)?;
        let entity = &selection.first;
        let name = entity.name.as_deref().unwrap_or_default();
        if let Some(kind) = entity.kind.resource_kind() {
            resources::alter(admin, kind, name, &changes)?;
        } else if !changes.names().any(|name| credentials::hash_of(name).is_some()) {
            quotas::alter(admin, selection, &changes)?;
        } else if selection.can_have_credentials() {
            credentials::alter(admin, name, &changes)?;
        } else {
            return invalid(
                "SCRAM credentials belong to one user: name it, without a client or a default",
            );
        }
        let describe =
            |it: &Entity| json!({"entity_type": it.kind.name(), "entity_name": it.own_name()});
        out.extend("altered", selection.iter().map(describe));
        out.extend("added", changes.added.keys());
        out.extend("deleted", &changes.deleted);
        Ok(out.line(match entity.own_name() {
            Some(name) => {
                format!("Completed updating config for {} {name}.", entity.kind.singular())
            }
            None => format!(
                "Completed updating default config for {} in the cluster.",
                entity.kind.name()
            ),
        })?)
    }

    /// Kafka's exception, with the remedy if there is a known one.
    fn explain(&self, error: &RequestError, entity: &Entity) -> String {
        let text = exception(error);
        let operation = if self.alter { "AlterConfigs" } else { "DescribeConfigs" };
        let needed = match error.code() {
            Some(ErrorCode::TopicAuthorizationFailed) => format!("{operation} on the topic"),
            Some(ErrorCode::GroupAuthorizationFailed) => format!("{operation} on the group"),
            Some(ErrorCode::ClusterAuthorizationFailed) if entity.kind == EntityType::Users => {
                let other = if self.alter { "Alter" } else { "Describe" };
                format!("{operation} on the cluster for quotas, and {other} for credentials")
            }
            Some(ErrorCode::ClusterAuthorizationFailed) => format!("{operation} on the cluster"),
            _ if matches!(error, RequestError::Unsupported { .. })
                && self.connection.bootstrap_controller.is_some() =>
            {
                return format!("{text}: use --bootstrap-server");
            }
            _ => return text,
        };
        format!("{text} (this needs the permission {needed})")
    }
}
