//! Creates the verifier of each mechanism on a shard.

use std::rc::Rc;

use millrace_engine::io::Env;

use crate::config::sasl::Users;
use crate::sasl::scram::server::ScramVerifier;
use crate::sasl::server::Verifier;

pub(super) fn verifier(_env: &impl Env, users: &Users, cluster_id: &str) -> Rc<dyn Verifier> {
    match users {
        Users::Plain(users) => Rc::new(users.clone()),
        Users::Scram(hash) => Rc::new(ScramVerifier::new(*hash, cluster_id)),
        Users::OAuthBearer(verifier) => Rc::new(verifier.clone()),
    }
}
