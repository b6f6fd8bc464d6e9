//! The requests that change the quorum.

use millrace_client::blocking_client::BlockingClient;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_formats::record::control::{Voter, VoterKey};
use millrace_formats::types::NodeId;
use millrace_metadata::features::KRAFT_VERSION;
use millrace_protocol::messages::add_raft_voter::AddRaftVoterRequestListener;
use millrace_protocol::messages::update_features::UpdateFeaturesRequestFeatureUpdate;
use millrace_protocol::messages::{
    AddRaftVoterRequest, RemoveRaftVoterRequest, UnregisterControllerRequest, UpdateFeaturesRequest,
};

/// Less than the timeout of the client, so that the leader can say why it has given up.
const TIMEOUT_MS: i32 = 15_000;

pub(super) fn add_voter(
    client: &mut BlockingClient,
    cluster_id: &str,
    voter: &Voter,
) -> Result<(), RequestError> {
    let listeners = voter.endpoints.iter().map(|endpoint| AddRaftVoterRequestListener {
        name: endpoint.name.as_str().into(),
        host: endpoint.host.as_str().into(),
        port: endpoint.port,
    });
    let response = client.request(&AddRaftVoterRequest {
        cluster_id: Some(cluster_id.into()),
        timeout_ms: TIMEOUT_MS,
        voter_id: voter.key.id,
        voter_directory_id: voter.key.directory_id,
        listeners: listeners.collect(),
        ack_when_committed: true,
    })?;
    let what = format!("adding controller {}", voter.key.id);
    check_error_code(&what, response.error_code, response.error_message.as_ref())
}

pub(super) fn remove_voter(
    client: &mut BlockingClient,
    cluster_id: Option<&str>,
    key: VoterKey,
) -> Result<(), RequestError> {
    let response = client.request(&RemoveRaftVoterRequest {
        cluster_id: cluster_id.map(Into::into),
        voter_id: key.id,
        voter_directory_id: key.directory_id,
    })?;
    let what = format!("removing controller {}", key.id);
    check_error_code(&what, response.error_code, response.error_message.as_ref())
}

pub(super) fn unregister(client: &mut BlockingClient, id: NodeId) -> Result<(), RequestError> {
    let response = client.request(&UnregisterControllerRequest { controller_id: id })?;
    let what = format!("unregistering controller {id}");
    check_error_code(&what, response.error_code, response.error_message.as_ref())
}

pub(super) fn raise_kraft_version(
    client: &mut BlockingClient,
    validate_only: bool,
) -> Result<(), RequestError> {
    let update = UpdateFeaturesRequestFeatureUpdate {
        feature: KRAFT_VERSION.into(),
        max_version_level: 1,
        ..Default::default()
    };
    let feature_updates = vec![update];
    let request = UpdateFeaturesRequest { timeout_ms: TIMEOUT_MS, feature_updates, validate_only };
    let response = client.request(&request)?;
    let what = "raising kraft.version to 1";
    check_error_code(what, response.error_code, response.error_message.as_ref())?;
    let mut results = response.results.iter();
    results.try_for_each(|it| check_error_code(what, it.error_code, it.error_message.as_ref()))
}

pub(super) fn hand_back(client: &mut BlockingClient, voter: &Voter) -> Result<(), RequestError> {
    let response = client.request(&millrace_controller::hand_back_request(voter.clone()))?;
    // Most refusals pass, for example when the leader changes. The last one is shown if they do not.
    millrace_controller::move_result(&response).or_else(|reason| {
        let code = millrace_protocol::ErrorCode::RequestTimedOut.code();
        check_error_code("handing the quorum back", code, Some(&reason.to_string().into()))
    })
}

/// Returns whether the controller has taken the log over.
pub(super) fn take_over(
    client: &mut BlockingClient,
    cluster_id: &str,
) -> Result<bool, RequestError> {
    let response = client.request(&millrace_controller::take_over_request(cluster_id))?;
    Ok(millrace_controller::move_result(&response).is_ok())
}
