//! What the console needs from the broker that it runs in.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use millrace_client::cluster::{Cluster, ClusterSettings};
use millrace_client::in_process::InProcess;
use millrace_client::request_error::RequestError;
use millrace_protocol::ErrorCode;
use millrace_security::sasl::Secret;

use crate::report;

/// The client id of the requests of all users.
pub const CLIENT_ID: &str = "millrace-console";
/// The address of the broker that the console runs in.
pub const THIS_BROKER: &str = "this broker";
/// How long a request may take, with its retries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The broker. Every method blocks, for a few seconds at most.
pub trait Host: Send + Sync {
    /// Sends a request of `user` to the broker at `address`, which is [`THIS_BROKER`] or one from a response to this user.
    /// Frames have no size prefix. The response is empty if the request has none.
    fn exchange(
        &self,
        user: &User,
        address: &str,
        frame: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, HostError>;

    /// Authenticates a browser with the mechanisms of the console's listener.
    fn log_in(&self, credentials: &Credentials, address: SocketAddr) -> Result<User, HostError>;

    /// Whether a login still holds: it has not expired, and its SCRAM credential is unchanged.
    fn is_valid(&self, user: &User) -> Result<bool, HostError>;

    /// For each name, whether the ACLs allow the operation. The cluster has any name. Nothing goes to the audit log.
    fn permitted(
        &self,
        user: &User,
        operation: Operation,
        resource: Resource,
        names: &[&str],
    ) -> Result<Vec<bool>, HostError>;

    /// Asks a broker for a report, which is not filtered by any ACLs.
    fn inspect(&self, node: i32, query: &report::Query) -> Result<report::Answer, HostError>;

    /// The cluster as this broker's metadata describes it.
    fn topology(&self) -> Result<report::Topology, HostError>;
}

/// Somebody who uses the console.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// The name of the principal, without `User:`.
    pub principal: String,
    /// The address of the browser, to which the hosts of ACLs apply.
    pub address: SocketAddr,
    /// When the token expires or `connections.max.reauth.ms` has passed. Milliseconds since the epoch.
    pub expires_ms: Option<i64>,
    /// Both spellings of a name of PLAIN that is not ASCII. Denials and quotas apply to either.
    pub name_forms: Option<[String; 2]>,
    /// The number of the SCRAM mechanism of the login, and a digest of its credential.
    pub scram: Option<(i8, Vec<u8>)>,
}

impl User {
    /// The user of a listener without authentication.
    #[must_use]
    pub fn anonymous(address: SocketAddr) -> Self {
        let principal = "ANONYMOUS".to_owned();
        Self { principal, address, expires_ms: None, name_forms: None, scram: None }
    }
}

/// What a user logs in with.
#[derive(Debug, Clone)]
pub enum Credentials {
    /// For SCRAM or PLAIN.
    Password {
        /// The user name.
        user: String,
        /// The password.
        password: Secret,
    },
    /// For OAUTHBEARER.
    Token(Secret),
}

/// An operation of an ACL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Kafka's")]
pub enum Operation {
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    DescribeConfigs,
    AlterConfigs,
}

/// A resource type of an ACL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Kafka's")]
pub enum Resource {
    Cluster,
    Group,
    Topic,
    TransactionalId,
}

/// Why the broker has no answer. The texts are for the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HostError {
    /// A broker is starting, stopping, overloaded or unreachable.
    Unavailable(String),
    /// A broker cannot do this for the console, for example because it is Apache Kafka.
    Unsupported(String),
    /// The credentials are not valid.
    Refused(String),
    /// The ACLs deny a request for a broker that cannot apply them itself.
    Denied(ErrorCode, String),
    /// The user has exceeded a quota. The request was not processed.
    Throttled(String),
}

impl fmt::Display for HostError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Unavailable(text)
        | Self::Unsupported(text)
        | Self::Refused(text)
        | Self::Denied(_, text)
        | Self::Throttled(text)) = self;
        f.write_str(text)
    }
}

impl std::error::Error for HostError {}

/// A client whose requests are those of `user`.
#[must_use]
pub fn cluster(host: &Arc<dyn Host>, user: &User) -> Cluster {
    let brokers = Arc::new(AsUser { host: Arc::clone(host), user: user.clone() });
    Cluster::new(ClusterSettings::in_process(brokers, THIS_BROKER, CLIENT_ID, REQUEST_TIMEOUT))
}

struct AsUser {
    host: Arc<dyn Host>,
    user: User,
}

impl InProcess for AsUser {
    fn exchange(
        &self,
        address: &str,
        api: &'static str,
        frame: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, RequestError> {
        self.host.exchange(&self.user, address, frame, timeout).map_err(|error| {
            let code = match error {
                HostError::Unavailable(text) => {
                    let source = io::Error::other(text);
                    // The address is that of the inter-broker listener, which clients are not told.
                    return RequestError::Io { address: "a broker".into(), api, source };
                }
                HostError::Unsupported(_) => ErrorCode::UnsupportedVersion,
                HostError::Refused(_) => ErrorCode::SaslAuthenticationFailed,
                HostError::Denied(code, _) => code,
                HostError::Throttled(_) => ErrorCode::ThrottlingQuotaExceeded,
            };
            let (what, detail) = (format!("the {api} request"), format!(": {error}"));
            RequestError::ErrorResponse { what, code: code.code(), detail }
        })
    }
}
