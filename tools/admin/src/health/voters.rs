//! The quorum of the controllers.

use millrace_client::request_error::RequestError;
use millrace_protocol::ErrorCode;

use super::QUORUM;
use crate::findings::{Report, Severity};
use crate::quorum::{Quorum, Replica};

/// Kafka's leader does not fetch, and its oldest versions give it no times.
pub fn is_in_sync(quorum: &Quorum, voter: &Replica) -> bool {
    voter.replica_id == quorum.log.leader_id || quorum.is_in_sync(voter)
}

/// Returns the quorum if it has a leader.
pub fn found(result: Result<Quorum, RequestError>, report: &mut Report) -> Option<Quorum> {
    match result {
        Ok(quorum) => return Some(quorum),
        Err(RequestError::Unsupported { .. }) => {
            report.add(Severity::NotChecked, QUORUM, "the cluster does not use KRaft");
        }
        Err(error)
            if error.code() == Some(ErrorCode::ClusterAuthorizationFailed)
                || matches!(error, RequestError::Authentication { .. }) =>
        {
            report.fail(QUORUM, error);
        }
        Err(error) => {
            report
                .add(Severity::Error, QUORUM, "no active controller responds")
                .item(error)
                .remedy("start a majority of the controllers, or see docs/reference/controllers.md#a-lost-majority");
        }
    }
    None
}

pub fn check(result: Result<Quorum, RequestError>, report: &mut Report) {
    let Some(quorum) = found(result, report) else { return };
    for voter in quorum.log.current_voters.iter().filter(|it| !is_in_sync(&quorum, it)) {
        report
            .add(Severity::Error, QUORUM, "voters are stopped or lag behind")
            .item(format!("controller {}", voter.replica_id))
            .remedy(
                "start or replace them (docs/operate/cluster.md#replace-a-controller), and follow them with \
                 `millrace-tools metadata-quorum describe --replication`",
            );
    }
}
