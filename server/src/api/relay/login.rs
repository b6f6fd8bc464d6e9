//! Runs both sides of a SASL exchange, for a user of the console.

use bytes::Bytes;

use crate::api::stage::Stage;
use crate::api::{Broker, Peer, sasl};
use crate::sasl::Mechanism;
use crate::sasl::client::ClientExchange;

/// What a login establishes besides the principal.
pub(crate) struct Session {
    pub(crate) lifetime_ms: Option<u64>,
    pub(crate) name_forms: Option<[String; 2]>,
}

/// Authenticates a new `peer`. The error is the cause for the log.
pub(crate) async fn authenticate(
    broker: &Broker,
    peer: &Peer,
    mechanism: Mechanism,
    mut client: Box<dyn ClientExchange>,
) -> Result<Session, String> {
    if !sasl::begin(broker, peer, mechanism.name(), Stage::Tokens) {
        return Err(format!("the listener does not offer {mechanism}"));
    }
    let mut challenge = Bytes::new();
    loop {
        // The client of SCRAM derives a key, which takes milliseconds.
        let step = broker.client.env().run_blocking(move || (client.step(&challenge), client));
        let token;
        (token, client) = step.await.map_err(|error| error.to_string())?;
        let token = token.map_err(|error| error.0)?.unwrap_or_default();
        let answer = sasl::answer(broker, peer, &token).await;
        let answer = answer
            .map_err(|told| peer.authentication_failure().map_or(told, |it| it.to_string()))?;
        if peer.is_authenticated() {
            let name_forms = peer.name_forms.get().cloned();
            return Ok(Session { lifetime_ms: answer.lifetime_ms, name_forms });
        }
        challenge = answer.token;
    }
}
