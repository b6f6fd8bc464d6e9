//! `kafka-cluster`.

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgGroup, Args, Subcommand};
use millrace_admin::admin::Admin;
use millrace_admin::fan_out::require_version;
use millrace_client::metadata::TopicSelection;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_formats::types::NodeId;
use millrace_protocol::ApiKey;
use millrace_protocol::messages::describe_cluster::DescribeClusterResponseBroker;
use millrace_protocol::messages::{DescribeClusterRequest, UnregisterBrokerRequest};
use serde_json::json;

use super::connection::AdminArgs;
use super::error::{CommandError, invalid};
use super::table::{self, Column};
use crate::output::Output;

#[derive(Args)]
#[command(infer_long_args = true, infer_subcommands = true, args_override_self = true)]
pub(super) struct ClusterArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Prints the id of the cluster.
    ClusterId(Connection),
    /// Removes the registration of a broker that is gone for good.
    Unregister {
        #[command(flatten)]
        connection: Connection,
        /// The id of the broker.
        #[arg(long, short)]
        id: NodeId,
    },
    /// Prints the addresses of the brokers, or with --bootstrap-controller those of the controllers.
    ListEndpoints {
        #[command(flatten)]
        connection: Connection,
        /// Also print the brokers that are registered, but do not serve clients.
        #[arg(long, conflicts_with = "bootstrap_controller")]
        include_fenced_brokers: bool,
    },
}

/// Unlike in Kafka's other tools, these flags follow the subcommand and have short forms.
#[derive(Args)]
#[command(group = ArgGroup::new("bootstrap").required(true))]
struct Connection {
    /// The brokers to ask first.
    #[arg(long, short = 'b', group = "bootstrap", value_name = "HOST:PORT,...")]
    bootstrap_server: Option<String>,
    /// The controllers to ask first.
    #[arg(long, short = 'C', group = "bootstrap", value_name = "HOST:PORT,...")]
    bootstrap_controller: Option<String>,
    /// A properties file with client settings.
    #[arg(long, short = 'c', value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// The former name of --command-config.
    #[arg(long, conflicts_with = "command_config", value_name = "FILE")]
    config: Option<PathBuf>,
}

impl Connection {
    fn admin(self, out: &mut dyn Write) -> Result<Admin, CommandError> {
        let Self { bootstrap_server, bootstrap_controller, command_config, config } = self;
        if config.is_some() {
            writeln!(
                out,
                "Option --config has been deprecated and will be removed in a future version. Use --command-config instead."
            )?;
        }
        let command_config = command_config.or(config);
        Ok(AdminArgs { bootstrap_server, bootstrap_controller, command_config }.admin()?)
    }
}

impl ClusterArgs {
    pub(super) fn run(self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        match self.action {
            Action::ClusterId(connection) => {
                let Some(id) = cluster_id(&mut connection.admin(out)?)? else {
                    return invalid("the broker reports no cluster id");
                };
                out.line(format!("Cluster ID: {id}"))?;
                out.set("cluster_id", id);
            }
            Action::Unregister { connection, id } => {
                connection.admin(out)?.ask(|client| {
                    let response = client.request(&UnregisterBrokerRequest { broker_id: id })?;
                    let what = format!("unregistering broker {id}");
                    check_error_code(&what, response.error_code, response.error_message.as_ref())
                })?;
                out.line(format!("Broker {id} is no longer registered."))?;
                out.set("unregistered_broker", id);
            }
            Action::ListEndpoints { connection, include_fenced_brokers } => {
                let admin = &mut connection.admin(out)?;
                let nodes = endpoints(admin, include_fenced_brokers)?;
                print_endpoints(&nodes, admin.locator.asks_controllers(), out)?;
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Health checks use this, so a broker has to know a running broker, and a controller its leader.
fn cluster_id(Admin { cluster, locator, .. }: &mut Admin) -> Result<Option<String>, RequestError> {
    cluster.retry(|cluster| {
        if locator.asks_controllers() {
            return Ok(Some(locator.find_leader(cluster)?.cluster.id));
        }
        cluster.refresh_metadata(TopicSelection::Named(&[]))?;
        Ok(cluster.last_metadata().cluster_id.clone())
    })
}

fn endpoints(
    admin: &mut Admin,
    include_fenced_brokers: bool,
) -> Result<Vec<DescribeClusterResponseBroker>, RequestError> {
    let endpoint_type = if admin.locator.asks_controllers() { 2 } else { 1 };
    let request =
        DescribeClusterRequest { endpoint_type, include_fenced_brokers, ..Default::default() };
    admin.ask(|client| {
        if include_fenced_brokers {
            require_version(client, ApiKey::DescribeCluster, 2, "--include-fenced-brokers")?;
        }
        let mut response = client.request(&request)?;
        let message = response.error_message.as_ref();
        check_error_code("describing the cluster", response.error_code, message)?;
        response.brokers.sort_by_key(|node| node.broker_id);
        Ok(response.brokers)
    })
}

fn print_endpoints(
    nodes: &[DescribeClusterResponseBroker],
    are_controllers: bool,
    out: &mut Output<'_>,
) -> io::Result<()> {
    let kind = if are_controllers { "controller" } else { "broker" };
    let all = || nodes.iter();
    let racks = || all().map(|it| it.rack.as_deref());
    let rack_width = racks().flatten().map(|rack| rack.chars().count()).max().unwrap_or(10);
    let mut columns = vec![
        Column::fixed("ID", 10, all().map(|it| it.broker_id)),
        Column::fitted("HOST", 0, all().map(|it| &it.host)),
        Column::fixed("PORT", 10, all().map(|it| it.port)),
        Column::fixed("RACK", rack_width, racks().map(|rack| rack.unwrap_or("null"))),
    ];
    if !are_controllers {
        let states = all().map(|it| if it.is_fenced { "fenced" } else { "unfenced" });
        columns.push(Column::fixed("STATE", 10, states));
    }
    columns.push(Column::fixed("ENDPOINT_TYPE", 15, all().map(|_| kind)));
    let to_json = |node: &DescribeClusterResponseBroker| {
        json!({
            "id": node.broker_id, "host": &*node.host, "port": node.port, "rack": node.rack.as_deref(),
            "fenced": node.is_fenced, "endpoint_type": kind,
        })
    };
    out.extend("endpoints", all().map(to_json));
    table::print(&columns, out)
}
