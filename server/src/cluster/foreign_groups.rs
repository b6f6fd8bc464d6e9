//! Asks another broker for its share groups, before this one joins the cluster.

use millrace_engine::group::foreign::ForeignGroupType;
use millrace_engine::io::Env;

use super::connection::{HostPort, NodeConnection};
use crate::config::cluster::NodeSecurity;
use crate::protocol::ErrorCode;
use crate::protocol::messages::ListGroupsRequest;

/// How long the other broker may take to connect, and to respond. Milliseconds.
const TIMEOUT_MS: u64 = 5_000;
/// How long it may take to load its groups, and the time between two requests meanwhile. Milliseconds.
const LOAD_MS_MAX: u64 = 30_000;
const RETRY_MS: u64 = 250;

/// Returns the ids and types of the groups, or why they are unknown.
pub(super) async fn list<E: Env>(
    env: &E,
    address: &HostPort,
    client_id: &str,
    security: &NodeSecurity,
) -> Result<Vec<(String, ForeignGroupType)>, String> {
    let connection =
        NodeConnection::connect_with(env, address, client_id, TIMEOUT_MS, security).await;
    let connection = connection.map_err(|error| error.to_string())?;
    let types_filter = ForeignGroupType::ALL.map(|group_type| group_type.name().into()).to_vec();
    let request = ListGroupsRequest { types_filter, ..Default::default() };
    let deadline = env.now().plus_ms(LOAD_MS_MAX);
    let listed = loop {
        let response = connection.call(&request, TIMEOUT_MS).await;
        let response = response.map_err(|error| error.to_string())?;
        match ErrorCode::from_code(response.error_code).unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None => break response.groups,
            ErrorCode::CoordinatorLoadInProgress if env.now() < deadline => {
                env.sleep_until(env.now().plus_ms(RETRY_MS)).await;
            }
            error => return Err(error.name().to_owned()),
        }
    };
    let groups = listed.into_iter().filter_map(|group| {
        let mut types = ForeignGroupType::ALL.into_iter();
        let group_type = types.find(|it| it.name().eq_ignore_ascii_case(&group.group_type))?;
        Some((group.group_id.to_string(), group_type))
    });
    Ok(groups.collect())
}
