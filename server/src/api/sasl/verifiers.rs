//! Creates the verifier of each mechanism on a shard.

use std::rc::Rc;

use millrace_config::sasl::Users;
use millrace_io::Env;

use crate::sasl::scram::server::ScramVerifier;
use crate::sasl::server::Verifier;

pub(super) fn verifier(_env: &Env, users: &Users, cluster_id: &str) -> Rc<dyn Verifier> {
    match users {
        Users::Plain(users) => Rc::new(users.clone()),
        Users::Scram(hash) => Rc::new(ScramVerifier::new(*hash, cluster_id)),
        Users::OAuthBearer(verifier) => Rc::new(verifier.clone()),
    }
}
