//! The start of a connection on a listener with TLS.

use std::sync::Arc;

use millrace_config::BrokerConfig;
use millrace_io::Env;
use millrace_io::EnvStream;
use millrace_io::event::race;

use super::disconnect::CloseReason;
use crate::api::Principal;
use crate::tls::{PrincipalRules, Reloading};
use crate::tls_stream::{HandshakeBudget, HandshakeError, TlsStream};

/// What one shard needs for the handshakes of a listener.
pub(crate) struct TlsListener {
    context: Arc<Reloading>,
    /// `None` if SASL decides the principal.
    rules: Option<PrincipalRules>,
    timeout_ms: u64,
    /// Each listener has its own, so that a flood of handshakes does not delay those of other brokers.
    budget: HandshakeBudget,
}

impl TlsListener {
    /// `None` for a listener without TLS.
    pub(crate) fn new(config: &BrokerConfig, name: &str) -> Option<Self> {
        Some(Self {
            context: Arc::clone(config.tls.contexts.get(name)?),
            rules: config.tls.principal_rules.get(name).cloned(),
            timeout_ms: config.network.handshake_timeout_ms,
            budget: HandshakeBudget::default(),
        })
    }

    /// Completes the handshake. Returns the principal too, unless SASL decides it.
    pub(crate) async fn accept(
        &self,
        env: &Env,
        stream: EnvStream,
    ) -> Result<(TlsStream<EnvStream>, Option<Principal>), CloseReason> {
        let config = self.context.server().ok_or(CloseReason::BrokerStopping)?;
        let handshake = async {
            TlsStream::accept(env, stream, config, &self.budget).await.map_err(
                |error| match error {
                    HandshakeError::Unused => CloseReason::ClosedByClient,
                    error => CloseReason::Tls(error.to_string()),
                },
            )
        };
        let timeout = async {
            env.sleep_until(env.now().plus_ms(self.timeout_ms)).await;
            Err(CloseReason::HandshakeTimeout(self.timeout_ms))
        };
        // The state of a handshake is large, and would be part of the connection's task for good.
        let stream = Box::pin(race(handshake, timeout)).await?;
        let principal = match (&self.rules, stream.peer_certificate()) {
            (None, _) => None,
            (Some(_), None) => Some(Principal::ANONYMOUS),
            (Some(rules), Some(certificate)) => {
                let user = rules.user_of(&certificate).map_err(CloseReason::Tls)?;
                Some(Principal { name: user.as_str().into() })
            }
        };
        Ok((stream, principal))
    }
}
