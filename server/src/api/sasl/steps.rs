//! Runs a step of an exchange: on the shard if it is short, and otherwise on a helper thread.

use std::sync::Arc;

use millrace_io::{Env, LoginWork};
use millrace_metadata::access::AccessControl;

use crate::sasl::delegation::{Delegation, TokenKey};
use crate::sasl::server::{Effort, Failure, ServerContext, ServerExchange, Step};

/// The error in `key` is the reason why the node accepts no delegation tokens.
pub(super) async fn run(
    env: &Env,
    mut exchange: Box<dyn ServerExchange>,
    message: &[u8],
    access: Arc<AccessControl>,
    key: Result<TokenKey, &'static str>,
) -> Result<(Box<dyn ServerExchange>, Step), Failure> {
    let (effort, now_ms) = (exchange.effort(message), env.wall_ms());
    let step = move |message: &[u8]| {
        let delegations = &|id: &str| {
            let password = key.clone()?.password(id);
            let token = access.tokens.get(id).ok_or("it does not exist")?;
            if token.is_expired(now_ms) {
                return Err("it has expired");
            }
            let user = token.owner.strip_prefix("User:").ok_or("its owner is no user")?.to_owned();
            Ok(Delegation { user, password, expires_ms: token.expiration_timestamp })
        };
        let context = ServerContext { credentials: &access.credentials, delegations, now_ms };
        exchange.step(message, &context).map(|step| (exchange, step))
    };
    let work = match effort {
        Effort::Small => return step(message),
        Effort::Local => LoginWork::Local,
        Effort::Remote => LoginWork::IdentityProvider,
    };
    let message = message.to_vec();
    let result = env.run_for_login(work, move || step(&message)).await;
    result.map_err(|error| Failure::hidden(error.to_string()))?
}
