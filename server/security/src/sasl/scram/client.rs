//! The client side of SCRAM.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::prelude::{BASE64_STANDARD, Engine};

use super::{ITERATIONS, ScramHash, attributes, message_text, random_text, xor};
use crate::sasl::client::{ClientExchange, LoginError, Password};

pub(in crate::sasl) struct ScramClient {
    hash: ScramHash,
    password: Password,
    nonce: String,
    extensions: &'static str,
    state: State,
}

enum State {
    New,
    SentFirst,
    SentFinal { server_signature: Vec<u8> },
}

fn error(what: &str) -> LoginError {
    LoginError(format!("the server's SCRAM message {what}"))
}

impl ScramClient {
    pub(in crate::sasl) fn new(hash: ScramHash, password: Password) -> Self {
        Self::with_nonce(hash, password, random_text())
    }

    pub(super) const fn with_nonce(hash: ScramHash, password: Password, nonce: String) -> Self {
        Self { hash, password, nonce, extensions: "", state: State::New }
    }

    /// The user is the id of a delegation token.
    pub(in crate::sasl) fn with_token(hash: ScramHash, token: Password) -> Self {
        Self { extensions: ",tokenauth=true", ..Self::new(hash, token) }
    }

    fn first_bare(&self) -> String {
        let name = self.password.user.replace('=', "=3D").replace(',', "=2C");
        format!("n={name},r={}{}", self.nonce, self.extensions)
    }

    fn final_message(&mut self, challenge: &[u8]) -> Result<String, LoginError> {
        let parsed = message_text(challenge).and_then(|text| {
            let ([nonce, salt, iterations], _) = attributes(text, ["r=", "s=", "i="])?;
            Some((text, nonce, BASE64_STANDARD.decode(salt).ok()?, iterations.parse().ok()?))
        });
        let (server_first, nonce, salt, iterations) =
            parsed.ok_or_else(|| error("is malformed"))?;
        if !nonce.starts_with(&self.nonce) {
            return Err(error("has a wrong nonce"));
        }
        // Few iterations would make the password easy to guess, and many would keep the client busy.
        if !ITERATIONS.contains(&iterations) {
            return Err(error(&format!("asks for {iterations} iterations, not {ITERATIONS:?}")));
        }
        let hash = self.hash;
        let salted = hash.salted_password(self.password.password.expose(), &salt, iterations);
        let without_proof = format!("c=biws,r={nonce}");
        let signed = format!("{},{server_first},{without_proof}", self.first_bare());
        let client_key = hash.client_key(&salted);
        let proof = xor(&client_key, &hash.hmac(&hash.digest(&client_key), signed.as_bytes()));
        let server_signature = hash.hmac(&hash.server_key(&salted), signed.as_bytes());
        self.state = State::SentFinal { server_signature };
        Ok(format!("{without_proof},p={}", BASE64_STANDARD.encode(proof)))
    }
}

impl ClientExchange for ScramClient {
    fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, LoginError> {
        match &self.state {
            State::New => {
                self.state = State::SentFirst;
                Ok(Some(format!("n,,{}", self.first_bare()).into_bytes()))
            }
            State::SentFirst => Ok(Some(self.final_message(challenge)?.into_bytes())),
            State::SentFinal { server_signature } => {
                let parsed = message_text(challenge).and_then(|text| attributes(text, ["v="]));
                let signature = parsed.and_then(|([text], _)| BASE64_STANDARD.decode(text).ok());
                verify_slices_are_equal(&signature.unwrap_or_default(), server_signature)
                    .map_err(|_| error("does not prove that it knows the user"))?;
                Ok(None)
            }
        }
    }
}
