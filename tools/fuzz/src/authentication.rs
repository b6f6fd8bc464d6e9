//! Targets for what a client sends before it is authenticated. The requests around it are part of the target `requests`.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use millrace_metadata::access::ScramCredentials;
use millrace_security::sasl::oauth::endpoint::Endpoint;
use millrace_security::sasl::oauth::key_source::{KeySettings, KeySource};
use millrace_security::sasl::oauth::keys::KeySet;
use millrace_security::sasl::oauth::server::TokenVerifier;
use millrace_security::sasl::oauth::token::{TokenRules, signed_claims};
use millrace_security::sasl::plain::PlainUsers;
use millrace_security::sasl::scram::ScramHash;
use millrace_security::sasl::scram::server::ScramVerifier;
use millrace_security::sasl::server::{ServerContext, Step, Verifier};
use millrace_security::tls::PrincipalRules;

use crate::texts::numbered;
use crate::{Target, split_flags};

const KEYS: &str =
    r#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"ifUAmCSYSB22TckxtvZYM5HGA1moimM9exr0sHJEheo"}]}"#;
const HEADER: &str = r#"{"alg":"EdDSA"}"#;
const CLAIMS: &str = r#"{"sub":"a","aud":"k","iss":"i","iat":1,"exp":99}"#;
const SIGNATURE: &str =
    "5uWxBzwaUQz_hC1QKXujVHEBGlHtphRAEKaS1GUE2PJUlpG-lo2-JMxlV4E8lKcaV5NGuVBPl740j9O2YFCTBg";
/// Separates the messages of an exchange. It is not part of UTF-8.
const NEXT: u8 = 0xff;

/// Runs the server side of each mechanism.
pub const SASL: Target =
    Target { name: "sasl", seeds: sasl_seeds, run: fuzz_sasl, memory_bytes_max: json_bytes_max };

/// Decodes the header of a token, its claims, or a key set.
pub const TOKENS: Target = Target {
    name: "tokens",
    seeds: || numbered(&[HEADER, CLAIMS, KEYS]),
    run: fuzz_tokens,
    memory_bytes_max: json_bytes_max,
};

/// Turns the name in a certificate into a user.
pub const CERTIFICATES: Target = Target {
    name: "certificates",
    seeds: || vec![include_bytes!("client.der").to_vec()],
    run: fuzz_certificates,
    memory_bytes_max: |input| 64 * input + 256 * 1024,
};

/// Each object takes a node of a tree, however few bytes it has.
const fn json_bytes_max(input: usize) -> usize {
    160 * input + 256 * 1024
}

fn keys() -> KeySet {
    KeySet::parse(KEYS.as_bytes()).expect("a key set")
}

fn rules() -> TokenRules {
    TokenRules {
        audiences: vec!["k".to_owned()],
        issuer: Some("i".to_owned()),
        clock_skew_ms: 30_000,
        subject_claim: "sub".to_owned(),
        scope_claim: "scope".to_owned(),
    }
}

fn token(header: &[u8]) -> String {
    format!("{}.{}.{SIGNATURE}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(CLAIMS))
}

fn token_verifier() -> TokenVerifier {
    let endpoint = Endpoint::File("unused".into());
    let source =
        KeySource::new(KeySettings { endpoint, refresh_ms: 0, backoff_ms: 0, backoff_ms_max: 0 });
    source.replace(keys());
    TokenVerifier { rules: Arc::new(rules()), keys: Arc::new(source) }
}

fn sasl_seeds() -> Vec<Vec<u8>> {
    let bearer = format!("\x03n,a=a,\x01auth=Bearer {}\x01x=y\x01\x01", token(HEADER.as_bytes()));
    vec![
        b"\0a\0a\0password".to_vec(),
        b"\x01n,,n=a,r=nonce\xffc=biws,r=NONCE,p=AAAA".to_vec(),
        b"\x02n,a=a,n=a,r=nonce,x=y\xffc=bixhPWEs,r=NONCE,p=AAAA".to_vec(),
        bearer.into_bytes(),
    ]
}

/// No client is authenticated without the password or the token of the only user.
fn fuzz_sasl(input: &[u8]) {
    let (flags, messages) = split_flags(input);
    let (mut exchange, secret) = match flags % 4 {
        0 => {
            (PlainUsers::from_iter([("a".to_owned(), "password".into())]).start(), Some("password"))
        }
        1 => (ScramVerifier::new(ScramHash::Sha256, "c").start(), None),
        2 => (ScramVerifier::new(ScramHash::Sha512, "c").start(), None),
        _ => (token_verifier().start(), Some(SIGNATURE)),
    };
    let credentials = ScramCredentials::default();
    let context = ServerContext::new(&credentials, 0);
    let mut nonce = String::new();
    for message in messages.split(|byte| *byte == NEXT) {
        // No mutation guesses the nonce of the server, which the rest of SCRAM depends on.
        let with_nonce = str::from_utf8(message).map(|text| text.replacen("r=NONCE", &nonce, 1));
        match exchange.step(with_nonce.as_ref().map_or(message, String::as_bytes), &context) {
            Ok(Step::Challenge(text)) => {
                nonce =
                    String::from_utf8_lossy(&text).chars().take_while(|it| *it != ',').collect();
            }
            Ok(Step::Done { user, .. }) => {
                assert_eq!(user, "a");
                assert!(secret.is_some_and(|it| String::from_utf8_lossy(message).contains(it)));
                return;
            }
            Err(_) => return,
        }
    }
}

fn fuzz_tokens(input: &[u8]) {
    let (flags, text) = split_flags(input);
    match flags % 3 {
        0 => assert_eq!(signed_claims(&token(text), &keys()).is_ok(), text == HEADER.as_bytes()),
        1 => {
            let Ok(claims) = serde_json::from_slice(text) else { return };
            if let Ok((user, expires_ms)) = rules().check(&claims, 50_000) {
                assert!(!user.is_empty() && expires_ms > 20_000 && claims["iss"] == "i");
            }
        }
        _ => drop(KeySet::parse(text).map(|keys| signed_claims(&token(HEADER.as_bytes()), &keys))),
    }
}

fn fuzz_certificates(input: &[u8]) {
    drop(PrincipalRules::parse("DEFAULT").expect("the default rule").user_of(input));
}
