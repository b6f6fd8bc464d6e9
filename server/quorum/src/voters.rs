//! The identities and addresses of controllers.

use std::sync::Arc;

use millrace_formats::record::control::{ControlRecord, Voter, VoterEndpoint, VoterKey};
use millrace_formats::splitmix::mix;
use millrace_metadata::record::Endpoint;

use crate::Address;

/// The voters of a quorum. There are none while `kraft.version` is 0.
pub type Voters = Arc<[Voter]>;

/// The largest number of voters.
pub const VOTERS_MAX: usize = 31;

/// A controller in the consensus protocol. It depends on the directory, so a node with an empty disk is another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerId(pub u64);

impl From<VoterKey> for PeerId {
    fn from(key: VoterKey) -> Self {
        let (high, low) = ((key.directory_id.0 >> 64) as u64, key.directory_id.0 as u64);
        // 0 means "no node".
        Self(mix(mix(mix(u64::from(key.id.cast_unsigned())) ^ high) ^ low).max(1))
    }
}

/// A voter with these listeners.
pub fn voter(key: VoterKey, endpoints: &[Endpoint]) -> Voter {
    let endpoint = |it: &Endpoint| VoterEndpoint {
        name: it.name.to_string(),
        host: it.host.to_string(),
        port: it.port,
    };
    let endpoints = endpoints.iter().map(endpoint).collect();
    Voter { key, endpoints, kraft_version_min: 0, kraft_version_max: 1 }
}

/// The address of a voter's listener with this name, or else of its first one.
pub fn address(voter: &Voter, listener: &str) -> Option<Address> {
    let named = voter.endpoints.iter().find(|it| it.name.eq_ignore_ascii_case(listener));
    named.or(voter.endpoints.first()).map(|it| Address { host: it.host.clone(), port: it.port })
}

pub fn contains(voters: &[Voter], key: VoterKey) -> bool {
    voters.iter().any(|voter| voter.key == key)
}

/// Whether a change of the voters hands the log to Kafka. Any other change keeps at least one voter.
pub fn is_retirement(before: &[Voter], after: &[Voter]) -> bool {
    !after.iter().any(|voter| contains(before, voter.key))
}

/// The control records that describe a quorum in a snapshot, or at the start of a log.
pub fn quorum_records(voters: &[Voter]) -> Vec<ControlRecord> {
    if voters.is_empty() {
        return Vec::new();
    }
    vec![ControlRecord::KraftVersion(1), ControlRecord::KraftVoters(voters.to_vec())]
}
