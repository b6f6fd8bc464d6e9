//! Finds out whether other nodes would accept new connections of this one.
//!
//! Open connections outlive passwords and certificates, so a cluster that works may still not survive a restart.

use millrace_config::cluster::NodeSecurity;
use millrace_formats::types::Offset;
use millrace_io::Env;
use millrace_io::event::race;
use millrace_io::join_all::join_all;

use super::connection::{HostPort, NodeConnection, NodeErrorCause};
use super::login::configured_login;

/// Less than the time that `health` waits for a response. Milliseconds.
const TIMEOUT_MS: u64 = 3_000;
const CLIENT_ID: &str = "millrace-login-trial";

/// How a node has answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    /// With the offset of its metadata.
    Accepted(Offset),
    /// One side does not accept the certificate or the password of the other.
    Refused(NodeErrorCause),
    /// The node does not run.
    Absent,
    TimedOut,
}

/// The security that this node would have after a restart.
pub(crate) async fn after_restart(env: &Env, security: &NodeSecurity) -> NodeSecurity {
    let login = configured_login(env, security).await.or_else(|| security.current_login());
    NodeSecurity { login, login_source: None, ..security.clone() }
}

/// Logs in at all addresses at once.
pub(crate) async fn try_logins(
    env: &Env,
    security: &NodeSecurity,
    addresses: &[HostPort],
) -> Vec<Answer> {
    let deadline = env.now().plus_ms(TIMEOUT_MS);
    let trials = addresses.iter().map(|address| {
        let log_in = async move {
            // The deadline comes first, and also covers the name server.
            let connected =
                NodeConnection::connect_with(env, address, CLIENT_ID, 2 * TIMEOUT_MS, security);
            match connected.await {
                Ok(connection) => Answer::Accepted(connection.metadata_offset),
                Err(error) if error.cause.is_refusal() => Answer::Refused(error.cause),
                Err(_) => Answer::Absent,
            }
        };
        race(log_in, async move {
            env.sleep_until(deadline).await;
            Answer::TimedOut
        })
    });
    join_all(trials).await
}
