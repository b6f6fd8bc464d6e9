//! The server side of SCRAM.
//!
//! An unknown user gets a made-up salt and fails at the proof, like a known one with a wrong password.

use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_formats::scram::ScramCredentials;
use millrace_formats::scram::UserScramCredential;

use super::{ITERATIONS, ScramHash, attributes, base36, message_text, random_text, xor};
use crate::sasl::delegation::Delegation;
use crate::sasl::server::{Effort, Failure, ServerContext, ServerExchange, Step, Verifier, quoted};

/// Verifies clients with the credentials in the metadata.
#[derive(Debug, Clone)]
pub struct ScramVerifier {
    hash: ScramHash,
    cluster_id: Arc<str>,
}

impl ScramVerifier {
    /// The salts of unknown users derive from `cluster_id`: all brokers know it, it never changes, and clients learn it only after they
    /// have authenticated.
    #[must_use]
    pub fn new(hash: ScramHash, cluster_id: &str) -> Self {
        Self { hash, cluster_id: cluster_id.into() }
    }

    pub(super) fn start_with_nonce(&self, nonce: String) -> Box<dyn ServerExchange> {
        Box::new(Exchange { verifier: self.clone(), nonce, first: None, token_id: None })
    }

    fn credential<'a>(
        &self,
        credentials: &'a ScramCredentials,
        user: &str,
    ) -> Option<&'a Arc<UserScramCredential>> {
        credentials.get(&(self.hash as i8, user.to_owned()))
    }

    /// A credential that looks like the first real one, and that no password matches.
    fn decoy(&self, credentials: &ScramCredentials, user: &str) -> UserScramCredential {
        let mechanism = self.hash as i8;
        let seed = format!("{mechanism}{user}");
        let seed = ScramHash::Sha512.hmac(self.cluster_id.as_bytes(), seed.as_bytes());
        let model = credentials.iter_from(&(mechanism, String::new())).next();
        let model = model.map(|(_, model)| model).filter(|model| model.mechanism == mechanism);
        let salt = match model {
            Some(model) if !model.salt.iter().all(u8::is_ascii_alphanumeric) => {
                seed.into_iter().take(model.salt.len()).collect()
            }
            _ => base36(seed.first_chunk().copied().unwrap_or_default()).into_bytes(),
        };
        let iterations = model.map_or(*ITERATIONS.start(), |model| model.iterations);
        UserScramCredential { salt: salt.into(), iterations, ..UserScramCredential::default() }
    }
}

impl Verifier for ScramVerifier {
    fn start(&self) -> Box<dyn ServerExchange> {
        self.start_with_nonce(random_text())
    }
}

struct Exchange {
    verifier: ScramVerifier,
    /// The server's part of the nonce.
    nonce: String,
    first: Option<FirstMessages>,
    token_id: Option<String>,
}

/// What the first message of each side has settled.
struct FirstMessages {
    user: String,
    nonce: String,
    /// Both messages, as the proofs sign them.
    text: String,
    credential: Arc<UserScramCredential>,
}

struct ClientFirst<'a> {
    identity: Option<String>,
    user: String,
    nonce: &'a str,
    is_token: bool,
    /// The message without its header.
    bare: &'a str,
}

impl<'a> ClientFirst<'a> {
    fn parse(token: &'a [u8]) -> Option<Self> {
        let (identity, bare) = message_text(token)?.strip_prefix("n,")?.split_once(',')?;
        let identity = match identity {
            "" => None,
            _ => Some(unescape(identity.strip_prefix("a=")?)?),
        };
        let ([user, nonce], extensions) = attributes(bare, ["n=", "r="])?;
        let is_token = extensions
            .iter()
            .any(|(name, value)| *name == "tokenauth" && value.eq_ignore_ascii_case("true"));
        let is_valid = !nonce.is_empty() && nonce.bytes().all(|byte| byte.is_ascii_graphic());
        is_valid.then_some(Self { identity, user: unescape(user)?, nonce, is_token, bare })
    }
}

fn unescape(name: &str) -> Option<String> {
    let mut escapes = name.split('=').skip(1);
    let is_valid = escapes.all(|rest| rest.starts_with("2C") || rest.starts_with("3D"));
    (is_valid && !name.is_empty()).then(|| name.replace("=2C", ",").replace("=3D", "="))
}

fn delegation(context: &ServerContext<'_>, id: &str) -> Result<Delegation, Failure> {
    (context.delegations)(id).map_err(|why| Failure::hidden(format!("token {}: {why}", quoted(id))))
}

impl Exchange {
    fn first(&mut self, token: &[u8], context: &ServerContext<'_>) -> Result<Step, Failure> {
        let ClientFirst { identity, user, nonce, is_token, bare } = ClientFirst::parse(token)
            .ok_or_else(|| Failure::hidden("the first SCRAM message is malformed"))?;
        if identity.is_some_and(|identity| identity != user) {
            return Err(Failure::other_identity());
        }
        self.token_id = is_token.then(|| user.clone());
        let credential = if is_token {
            let password = delegation(context, &user)?.password;
            let (hash, salt, iterations) = (self.verifier.hash, random_text(), *ITERATIONS.start());
            let salted = hash.salted_password(password.expose(), salt.as_bytes(), iterations);
            Arc::new(hash.credential(&user, salt.as_bytes(), iterations, &salted))
        } else {
            // Made for every user, so that the time of the answer reveals nothing.
            let decoy = Arc::new(self.verifier.decoy(context.credentials, &user));
            self.verifier.credential(context.credentials, &user).map_or(decoy, Arc::clone)
        };
        let nonce = format!("{nonce}{}", self.nonce);
        let salt = BASE64_STANDARD.encode(&credential.salt);
        let challenge = format!("r={nonce},s={salt},i={}", credential.iterations);
        let text = format!("{bare},{challenge}");
        self.first = Some(FirstMessages { user, nonce, text, credential });
        Ok(Step::Challenge(challenge.into_bytes()))
    }

    fn last(
        &self,
        first: FirstMessages,
        token: &[u8],
        context: &ServerContext<'_>,
    ) -> Result<Step, Failure> {
        let FirstMessages { user, credential, .. } = first;
        let fail = |cause: &str| Failure::hidden(format!("{cause} {}", quoted(&user)));
        let parsed = message_text(token).and_then(|text| {
            let (without_proof, proof) = text.rsplit_once(",p=")?;
            let ([_, nonce], _) = attributes(without_proof, ["c=", "r="])?;
            Some((without_proof, nonce, BASE64_STANDARD.decode(proof).ok()?))
        });
        let (without_proof, nonce, proof) =
            parsed.ok_or_else(|| fail("malformed final SCRAM message of user"))?;
        if nonce != first.nonce {
            return Err(fail("wrong nonce in the final SCRAM message of user"));
        }
        let (hash, signed) = (self.verifier.hash, format!("{},{without_proof}", first.text));
        let signature = hash.hmac(&credential.stored_key, signed.as_bytes());
        let stored_key = hash.digest(&xor(&proof, &signature));
        let is_proven = verify_slices_are_equal(&stored_key, &credential.stored_key).is_ok()
            && proof.len() == signature.len();
        let delegation = self.token_id.as_ref().map(|id| delegation(context, id)).transpose()?;
        match self.verifier.credential(context.credentials, &user) {
            _ if delegation.is_some() && is_proven => {}
            _ if delegation.is_some() => {
                return Err(fail(
                    "wrong password, or another delegation.token.secret.key, for token",
                ));
            }
            None => return Err(fail("unknown user")),
            Some(now) if *now != credential => return Err(fail("changed credential of user")),
            Some(_) if !is_proven => return Err(fail("wrong password of user")),
            Some(_) if credential.iterations < *ITERATIONS.start() => {
                return Err(fail("too few iterations in the credential of user"));
            }
            Some(_) => {}
        }
        let signature = hash.hmac(&credential.server_key, signed.as_bytes());
        let token = format!("v={}", BASE64_STANDARD.encode(signature)).into_bytes();
        let (user, expires_ms) =
            delegation.map_or((user, None), |it| (it.user, Some(it.expires_ms)));
        Ok(Step::Done { token, user, expires_ms })
    }
}

impl ServerExchange for Exchange {
    fn effort(&self, token: &[u8]) -> Effort {
        let derives_key = ClientFirst::parse(token).is_some_and(|first| first.is_token);
        if derives_key { Effort::Local } else { Effort::Small }
    }

    fn token_id(&self) -> Option<&str> {
        self.token_id.as_deref()
    }

    fn step(&mut self, token: &[u8], context: &ServerContext<'_>) -> Result<Step, Failure> {
        match self.first.take() {
            None => self.first(token, context),
            Some(first) => self.last(first, token, context),
        }
    }
}
