//! The exchange of RFC 7677, and variations of it that must fail.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_formats::scram::ScramCredentials;

use super::client::ScramClient;
use super::server::ScramVerifier;
use super::*;
use crate::sasl::client::{ClientExchange, Password};
use crate::sasl::server::{Failure, ServerContext, Step};

const HASH: ScramHash = ScramHash::Sha256;
const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
const CLIENT_FIRST: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
const SERVER_FIRST: &str =
    "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
const CLIENT_FINAL: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                            p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
const SERVER_FINAL: &str = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

fn client(user: &str) -> ScramClient {
    let password = Password { user: user.to_owned(), password: "pencil".into() };
    let mut client = ScramClient::with_nonce(HASH, password, CLIENT_NONCE.to_owned());
    assert!(client.step(&[]).unwrap().unwrap().starts_with(b"n,,n="));
    client
}

fn credentials() -> ScramCredentials {
    let salt = BASE64_STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
    let credential =
        HASH.credential("user", &salt, 4096, &HASH.salted_password("pencil", &salt, 4096));
    let mut all = ScramCredentials::default();
    all.insert((1, "user".to_owned()), Arc::new(credential));
    all
}

/// The answer to the last message.
fn serve(messages: &[(&str, &ScramCredentials)]) -> Result<Step, Failure> {
    let mut server = ScramVerifier::new(HASH, "cluster").start_with_nonce(SERVER_NONCE.to_owned());
    messages.iter().try_fold(Step::Challenge(Vec::new()), |_, (text, credentials)| {
        server.step(text.as_bytes(), &ServerContext::new(credentials, 0))
    })
}

#[test]
fn both_sides_follow_the_example_of_the_rfc() {
    let mut client = client("user");
    assert_eq!(client.step(SERVER_FIRST.as_bytes()), Ok(Some(CLIENT_FINAL.into())));
    assert_eq!(client.step(SERVER_FINAL.as_bytes()), Ok(None));
    let credentials = &credentials();
    assert_eq!(serve(&[(CLIENT_FIRST, credentials)]), Ok(Step::Challenge(SERVER_FIRST.into())));
    let done = Step::Done { token: SERVER_FINAL.into(), user: "user".into(), expires_ms: None };
    assert_eq!(serve(&[(CLIENT_FIRST, credentials), (CLIENT_FINAL, credentials)]), Ok(done));
}

#[test]
fn server_rejects_malformed_and_misplaced_messages() {
    let credentials = &credentials();
    let long = format!("{CLIENT_FIRST}{}", "x".repeat(MESSAGE_BYTES_MAX));
    for (messages, cause) in [
        (&[CLIENT_FINAL][..], "first SCRAM message is malformed"),
        (&[CLIENT_FIRST, CLIENT_FIRST], "malformed final"),
        (&[""], "malformed"),
        (&[&long], "malformed"),
        (&["p=tls-unique,,n=user,r=a"], "malformed"),
        (&["n,,n=us=er,r=a"], "malformed"),
        (&["n,,n=,r=a"], "malformed"),
        (&["n,,n=user,r="], "malformed"),
        (&["n,,n=user,r=a,tokenauth=true"], "delegation tokens"),
        // CVE-2017-12610
        (&["n,a=admin,n=user,r=a"], "authorization id"),
        (&[CLIENT_FIRST, &CLIENT_FINAL.replace("p=d", "p=e")], "wrong password"),
        (&[CLIENT_FIRST, &CLIENT_FINAL.replace("VQ=", "VQA")], "wrong password"),
        (&["n,,n=user,r=other", CLIENT_FINAL], "wrong nonce"),
    ] {
        let messages: Vec<_> = messages.iter().map(|text| (*text, credentials)).collect();
        let failure = serve(&messages).unwrap_err();
        assert!(failure.cause.contains(cause), "{messages:?}: {failure:?}");
    }
}

/// CVE-2024-56128
#[test]
fn valid_proof_with_another_nonce_is_rejected() {
    let salt = BASE64_STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
    let key = HASH.client_key(&HASH.salted_password("pencil", &salt, 4096));
    let without_proof = format!("c=biws,r=x{CLIENT_NONCE}{SERVER_NONCE}");
    let signed = format!("{},{SERVER_FIRST},{without_proof}", &CLIENT_FIRST[3..]);
    let proof = xor(&key, &HASH.hmac(&HASH.digest(&key), signed.as_bytes()));
    let last = format!("{without_proof},p={}", BASE64_STANDARD.encode(proof));
    let failure = serve(&[(CLIENT_FIRST, &credentials()), (&last, &credentials())]).unwrap_err();
    assert!(failure.cause.contains("wrong nonce"), "{failure:?}");
}

#[test]
fn user_who_is_deleted_during_the_exchange_is_rejected() {
    let messages = [(CLIENT_FIRST, &credentials()), (CLIENT_FINAL, &ScramCredentials::default())];
    assert_eq!(serve(&messages), Err(Failure::hidden("unknown user \"user\"")));
}

#[test]
fn unknown_user_looks_like_one_with_another_password() {
    let credentials = &credentials();
    let first = |user: &str| format!("n,,n={user},r={CLIENT_NONCE}");
    let challenge = |user| match serve(&[(&first(user), credentials)]) {
        Ok(Step::Challenge(token)) => token,
        other => panic!("{other:?}"),
    };
    assert_eq!(challenge("eve"), challenge("eve"));
    assert_ne!(challenge("eve"), challenge("mallory"));
    assert_eq!(challenge("eve").len(), SERVER_FIRST.len());
    let last = String::from_utf8(client("eve").step(&challenge("eve")).unwrap().unwrap()).unwrap();
    let failure = serve(&[(&first("eve"), credentials), (&last, credentials)]);
    assert_eq!(failure, Err(Failure::hidden("unknown user \"eve\"")));
}

/// CVE-2026-10143
#[test]
fn client_rejects_a_server_that_cannot_be_trusted() {
    for (from, to, cause) in [
        ("i=4096", "i=4095", "4095 iterations"),
        ("i=4096", "i=2000000000", "2000000000 iterations"),
        ("r=rO", "r=xO", "wrong nonce"),
        (",s=", ",x=", "malformed"),
    ] {
        let error = client("user").step(SERVER_FIRST.replace(from, to).as_bytes()).unwrap_err();
        assert!(error.0.contains(cause), "{error}");
    }
    let mut client = client("user");
    client.step(SERVER_FIRST.as_bytes()).unwrap();
    for last in ["", "v=", "e=other-error", &SERVER_FINAL.replace("v=6", "v=7")] {
        assert!(client.step(last.as_bytes()).is_err(), "{last}");
    }
}

#[test]
fn salts_have_the_form_of_kafkas() {
    let mut number = [0; 17];
    assert_eq!(base36(number), "0");
    number[15..].copy_from_slice(&(35 * 36 + 10_u16).to_be_bytes());
    assert_eq!(base36(number), "za");
    assert_eq!(base36([0xff; 17]).len(), 26);
    assert_ne!(random_text(), random_text());
}
