//! SCRAM logins on a controller that has not caught up with its quorum.
//!
//! It has to accept the passwords that it was formatted with or last knew, or the leader could not bring it the current ones. They may
//! have been revoked, so such a login serves only the quorum until it can be checked again.

use std::sync::Arc;

use millrace_config::initial_users::InitialUser;
use millrace_formats::types::Offset;
use millrace_metadata::MetadataImage;

use super::super::{NodeContext, Peer, RequestError, Service, node_logins};
use crate::cluster::login_trial::{Answer, after_restart, try_logins};
use crate::protocol::ApiKey;

/// How often a controller that has not caught up tries its own password. Milliseconds.
const TRIAL_INTERVAL_MS: u64 = 2_000;

/// Lets the leader in if the password of the nodes has changed while this controller was down. The password in its files may be the
/// outdated one, so it counts only once a controller with newer metadata has accepted it.
pub(crate) async fn learn_own_password(node: Service) {
    let env = node.client.env();
    let controllers = node_logins::controllers(&node.config).filter(|it| it.0.login.is_some());
    let Some((security, addresses)) = controllers else { return };
    loop {
        env.sleep_until(env.now().plus_ms(TRIAL_INTERVAL_MS)).await;
        if node.metadata_owner.knows_current_users() || node.client.is_stopping() {
            node.sasl.early_users.take();
            return;
        }
        let security = after_restart(env, security).await;
        let Some(user) = security.login.as_ref().and_then(InitialUser::of_login) else { continue };
        let answers = try_logins(env, &security, &addresses).await;
        if is_confirmed(&answers, node.image().provenance.offset) {
            let mut image = MetadataImage::clone(&node.image());
            let with_user = env.run_blocking(move || {
                let users = &mut Arc::make_mut(&mut image.access).credentials;
                let own = user.credential_like(users);
                users.insert((own.mechanism, own.name.to_string()), Arc::new(own));
                Arc::new(image)
            });
            node.sasl.early_users.replace(with_user.await.ok());
        } else if answers.iter().any(|it| matches!(it, Answer::Refused(_))) {
            node.sasl.early_users.take();
        }
    }
}

/// Whether a controller that knows more than this one accepts a password. Any other may have missed that it was revoked.
fn is_confirmed(answers: &[Answer], own: Offset) -> bool {
    answers.iter().any(|it| matches!(it, Answer::Accepted(offset) if *offset > own))
}

/// Checks a request of an authenticated client.
pub(super) fn admit(node: &NodeContext, peer: &Peer, api: ApiKey) -> Result<(), RequestError> {
    let Some(early) = peer.sasl.early_image.borrow().clone() else { return Ok(()) };
    if !node.metadata_owner.knows_current_users() {
        return match serves_quorum(api) {
            true => Ok(()),
            false => Err(RequestError::UsersNotLoaded(peer.principal().to_string())),
        };
    }
    let credentials = |image: &MetadataImage| {
        let all = image.access.credentials.values();
        all.filter(|it| it.name == peer.principal().name).cloned().collect::<Vec<_>>()
    };
    if credentials(&early) != credentials(&node.image()) {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::connection::NodeErrorCause;

    #[test]
    fn only_newer_metadata_confirm_a_password() {
        let refused = || Answer::Refused(NodeErrorCause::Tls(String::new()));
        assert!(!is_confirmed(&[Answer::Accepted(7), refused(), Answer::Absent], 7));
        assert!(!is_confirmed(&[Answer::Accepted(7), Answer::Accepted(6), Answer::TimedOut], 7));
        assert!(is_confirmed(&[refused(), refused(), Answer::Accepted(8)], 7));
    }
}
