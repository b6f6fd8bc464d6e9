//! The value of `--initial-controllers`.

use millrace_formats::record::control::{Voter, VoterEndpoint, VoterKey};
use millrace_formats::types::Uuid;

use crate::commands::error::{CommandError, invalid};
use crate::commands::java_values::parse_uuid;

/// Kafka reserves the directory ids below this one.
const DIRECTORY_ID_MIN: Uuid = Uuid(100);

/// A voter that supports both levels of `kraft.version`.
pub(in crate::commands) fn voter(key: VoterKey, endpoints: Vec<VoterEndpoint>) -> Voter {
    Voter { key, endpoints, kraft_version_min: 0, kraft_version_max: 1 }
}

/// Parses a list of `id@host:port:directory`, and sorts it by id.
pub(super) fn parse(list: &str, listener: &str) -> Result<Vec<Voter>, CommandError> {
    let mut voters: Vec<Voter> = Vec::new();
    for text in list.split(',').map(str::trim).filter(|text| !text.is_empty()) {
        let Some(new) = parse_one(text, listener) else {
            return invalid(format!(
                "{text} in --initial-controllers must have the form id@host:port:directory, with a directory id from random-uuid"
            ));
        };
        let VoterKey { id, directory_id } = new.key;
        if voters.iter().any(|it| it.key.id == id || it.key.directory_id == directory_id) {
            return invalid(format!(
                "{text} in --initial-controllers repeats a node id or a directory id"
            ));
        }
        voters.push(new);
    }
    if voters.is_empty() {
        return invalid("--initial-controllers names no controller");
    }
    voters.sort_by_key(|voter| voter.key.id);
    Ok(voters)
}

fn parse_one(text: &str, listener: &str) -> Option<Voter> {
    let (id, rest) = text.split_once('@')?;
    let (address, directory_id) = rest.rsplit_once(':')?;
    let key = VoterKey { id: id.parse().ok()?, directory_id: parse_uuid(directory_id).ok()? };
    let endpoints = vec![endpoint(listener, address)?];
    (key.id >= 0 && key.directory_id >= DIRECTORY_ID_MIN).then(|| voter(key, endpoints))
}

/// Parses `host:port`, with an IPv6 address in brackets.
pub(in crate::commands) fn endpoint(listener: &str, address: &str) -> Option<VoterEndpoint> {
    let (host, port) = address.rsplit_once(':')?;
    let host = match host.strip_prefix('[') {
        Some(host) => host.strip_suffix(']')?,
        None => Some(host).filter(|host| !host.is_empty() && !host.contains(':'))?,
    };
    Some(VoterEndpoint { name: listener.into(), host: host.into(), port: port.parse().ok()? })
}
