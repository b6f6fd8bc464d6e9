//! `kafka-groups`.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;

use clap::Args;
use millrace_admin::fan_out::ask_each_broker;
use millrace_admin::health::groups::is_consumer_group;
use millrace_client::cluster::Cluster;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_formats::text::escape::escape;
use millrace_protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponseGroup};
use serde_json::json;

use super::connection::ConnectionArgs;
use super::error::{CommandError, message};
use crate::output::Output;

const TYPES: [&str; 4] = ["Classic", "Consumer", "Share", "Streams"];
const COLUMN_WIDTH_MIN: usize = 20;

#[derive(Args)]
#[command(infer_long_args = true)]
pub(super) struct ListGroupsArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// List the groups.
    #[arg(long, required = true)]
    list: bool,
    /// Only groups of this type.
    #[arg(long, value_parser = TYPES, ignore_case = true, conflicts_with = "kind", value_name = "TYPE")]
    group_type: Option<String>,
    /// Only groups with this protocol type, such as `connect`.
    #[arg(long, conflicts_with = "kind")]
    protocol: Option<String>,
    /// Only consumer groups of both types, and groups that have only committed offsets.
    #[arg(long, group = "kind")]
    consumer: bool,
    /// Only share groups.
    #[arg(long, group = "kind")]
    share: bool,
    /// Only streams groups.
    #[arg(long, group = "kind")]
    streams: bool,
}

/// The groups of all types and all brokers, by name.
pub(super) fn list_all(
    cluster: &mut Cluster,
) -> Result<BTreeMap<String, ListGroupsResponseGroup>, RequestError> {
    let by_broker = ask_each_broker(cluster, |client| {
        let response = client.request(&ListGroupsRequest::default())?;
        let what = format!("listing the groups of {}", client.address());
        check_error_code(&what, response.error_code, None).map(|()| response.groups)
    })?;
    Ok(by_broker.into_values().flatten().map(|it| (it.group_id.to_string(), it)).collect())
}

/// Brokers before Kafka 3.8 report none.
fn type_of(group: &ListGroupsResponseGroup) -> Option<&'static str> {
    let known = TYPES.into_iter().find(|name| name.eq_ignore_ascii_case(&group.group_type));
    (!group.group_type.is_empty()).then(|| known.unwrap_or("Unknown"))
}

impl ListGroupsArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        let mut groups = match list_all(&mut self.connection.admin()?.cluster) {
            Ok(groups) => groups,
            Err(error) => {
                out.error(format!("Error while executing groups command : {}", message(&error)))?;
                return Ok(ExitCode::FAILURE);
            }
        };
        groups.retain(|_, group| self.selects(group));
        let to_json = |(name, it): (&String, &ListGroupsResponseGroup)| json!({"group": name, "type": type_of(it), "protocol": it.protocol_type.as_str()});
        out.extend("groups", groups.iter().map(to_json));
        let rows = groups.iter().map(|(name, group)| {
            [name.as_str(), type_of(group).unwrap_or_default(), &group.protocol_type].map(escape)
        });
        let rows: Vec<_> = rows.collect();
        let widths = rows.iter().flatten().map(|cell| cell.chars().count());
        let width = widths.fold(COLUMN_WIDTH_MIN, usize::max);
        // A name can exceed the largest width that `format!` accepts.
        let pad = |cell: &str| cell.to_owned() + &" ".repeat(width - cell.chars().count());
        writeln!(out, "{}", ["GROUP", "TYPE", "PROTOCOL"].map(pad).join(" "))?;
        for row in rows {
            writeln!(out, "{} ", row.map(|cell| pad(&cell)).join(" "))?;
        }
        Ok(ExitCode::SUCCESS)
    }

    fn selects(&self, group: &ListGroupsResponseGroup) -> bool {
        let has_type = |name: &str| group.group_type.eq_ignore_ascii_case(name);
        self.group_type.as_deref().is_none_or(has_type)
            && self.protocol.as_deref().is_none_or(|it| group.protocol_type == it)
            && (!self.consumer || is_consumer_group(group))
            && (!self.share || has_type("share"))
            && (!self.streams || has_type("streams"))
    }
}
