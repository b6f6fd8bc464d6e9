//! SCRAM logins on a controller that has not caught up with its quorum.
//!
//! It has to accept the passwords that it was formatted with or last knew, or the leader could not bring it the current ones. They may
//! have been revoked, so such a login serves only the quorum until it can be checked again.

use millrace_engine::io::Env;
use millrace_engine::metadata::MetadataImage;

use super::super::{Broker, Peer, RequestError};
use crate::protocol::ApiKey;

/// Whether the broker's image has the users of the cluster. That of a broker with shards always has.
pub(super) fn knows_current_users<E: Env>(broker: &Broker<E>) -> bool {
    broker.controller.as_ref().is_none_or(|controller| {
        controller.publish_image();
        controller.quorum.status().is_current
    })
}

/// Checks a request of an authenticated client.
pub(super) fn admit<E: Env>(
    broker: &Broker<E>,
    peer: &Peer,
    api: ApiKey,
) -> Result<(), RequestError> {
    let Some(early) = peer.sasl.early_image.borrow().clone() else { return Ok(()) };
    if !knows_current_users(broker) {
        return match serves_quorum(api) {
            true => Ok(()),
            false => Err(RequestError::UsersNotLoaded(peer.principal().to_string())),
        };
    }
    let credentials = |image: &MetadataImage| {
        let all = image.access.credentials.values();
        all.filter(|it| it.name == peer.principal().name).cloned().collect::<Vec<_>>()
    };
    if credentials(&early) != credentials(&broker.image()) {
        return Err(RequestError::OutdatedLogin(peer.principal().to_string()));
    }
    peer.sasl.early_image.take();
    Ok(())
}

/// The requests with which nodes find or elect a leader, and operators see that there is none.
const fn serves_quorum(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::ApiVersions
            | ApiKey::SaslHandshake
            | ApiKey::MillraceQuorum
            | ApiKey::Fetch
            | ApiKey::FetchSnapshot
            | ApiKey::Vote
            | ApiKey::BeginQuorumEpoch
            | ApiKey::EndQuorumEpoch
            | ApiKey::DescribeQuorum
            | ApiKey::DescribeCluster
    )
}
