//! OAUTHBEARER: tokens, keys, settings and both sides of the exchange.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{KeyPair, RSA_PKCS1_SHA256};
use aws_lc_rs::{hmac, rsa};
use millrace::config::sasl::Users;
use millrace::config::{HostEnvironment, load};
use millrace::protocol::messages::{
    MetadataRequest, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use millrace::sasl::client::Login;
use millrace::sasl::oauth::server::TokenVerifier;
use millrace::sasl::server::{ServerContext, Step, Verifier};
use millrace::sasl::{Mechanism, jaas};
use millrace_metadata::access::ScramCredentials;
use serde_json::json;

use super::provider::{
    FAR_FUTURE, Signer, certificate, claims, encode, ok, serve, tls_stores, write_file,
};
use crate::broker::{Broker, Client};

const PREFIX: &str = "listener.name.sasl_plaintext.oauthbearer.";
const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;
/// The time of the tests without a broker, in seconds.
const NOW: i64 = 1_800_000_000;

pub fn settings(url: &str) -> Vec<String> {
    vec![
        "listeners=SASL_PLAINTEXT://127.0.0.1:0".to_owned(),
        "sasl.enabled.mechanisms=OAUTHBEARER".to_owned(),
        format!(
            "{PREFIX}sasl.server.callback.handler.class=org.apache.kafka.common.security.oauthbearer.\
             OAuthBearerValidatorCallbackHandler"
        ),
        format!("{PREFIX}sasl.oauthbearer.jwks.endpoint.url={url}"),
        "sasl.oauthbearer.expected.audience=other,kafka".to_owned(),
        "sasl.oauthbearer.expected.issuer=idp".to_owned(),
    ]
}

fn verifier(url: &str, more: &[&str]) -> Result<TokenVerifier, String> {
    let mut all = settings(url);
    all.extend(more.iter().map(|text| text.replace('@', PREFIX)));
    let loaded = load(b"", &all, &HostEnvironment { cores: 1, host_name: None });
    let config = loaded.map_err(|errors| errors.to_string())?.config;
    let Users::OAuthBearer(verifier) = &config.sasl.listeners["SASL_PLAINTEXT"].mechanisms[0].users
    else {
        panic!("another mechanism");
    };
    verifier.keys.open()?;
    Ok(verifier.clone())
}

fn message(token: &str) -> String {
    format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}")
}

/// Returns the user, or the cause for the log.
fn exchange(verifier: &TokenVerifier, message: &str) -> Result<String, String> {
    let credentials = ScramCredentials::default();
    let context = ServerContext::new(&credentials, NOW * 1000);
    let mut exchange = verifier.start();
    match exchange.step(message.as_bytes(), &context).map_err(|failure| failure.cause)? {
        Step::Done { user, .. } => Ok(user),
        Step::Challenge(error) => {
            assert_eq!(error, INVALID_TOKEN.as_bytes());
            Err(exchange.step(&[1], &context).unwrap_err().cause)
        }
    }
}

fn assert_refused(verifier: &TokenVerifier, token: &str, cause: &str) {
    let found = exchange(verifier, &message(token)).unwrap_err();
    assert!(found.contains(cause), "expected {cause}: {found}");
}

#[test]
fn claims_are_checked_like_in_kafka() {
    let signer = Signer::new("a");
    let url = format!("file://{}", write_file("oauth-claims", &signer.key_set()));
    let strict = verifier(&url, &[]).unwrap();
    for changes in [
        json!({}),
        json!({"exp": NOW - 29, "nbf": NOW + 30}),
        json!({"aud": ["x", "kafka"], "scope": ["a", "b"], "sub": " alice "}),
    ] {
        assert_eq!(exchange(&strict, &message(&signer.token(&changes))).unwrap(), "alice");
    }
    for (changes, cause) in [
        (json!({"exp": NOW - 30}), "expired 30 s ago"),
        (json!({"nbf": NOW + 31}), "valid in 31 s"),
        (json!({"exp": null}), "claim exp"),
        (json!({"exp": "9999999999"}), "claim exp"),
        (json!({"iat": null}), "claim iat"),
        (json!({"iss": null}), "claim iss"),
        (json!({"iss": "idp\n"}), r#"iss is "idp\n""#),
        (json!({"aud": null}), "claim aud"),
        (json!({"aud": []}), "claim aud"),
        (json!({"aud": "kafka2"}), "claim aud"),
        (json!({"sub": " "}), "claim sub"),
        (json!({"sub": 7}), "claim sub"),
        (json!({"scope": ["a", "a"]}), "claim scope"),
        (json!({"padding": "x".repeat(70_000)}), "larger than"),
    ] {
        assert_refused(&strict, &signer.token(&changes), cause);
    }
    let lenient = [
        "@sasl.oauthbearer.expected.issuer=",
        "sasl.oauthbearer.allow.unverified.issuer=true",
        "sasl.oauthbearer.sub.claim.name=name",
        "sasl.oauthbearer.clock.skew.seconds=100",
    ];
    let token = signer.token(&json!({"iss": "x", "name": "bob", "exp": NOW - 99}));
    assert_eq!(exchange(&verifier(&url, &lenient).unwrap(), &message(&token)).unwrap(), "bob");
}

/// CVE-2026-33557, and CVE-2017-12610 for the authorization id.
#[test]
fn only_the_keys_of_the_provider_make_tokens() {
    let (signer, forger) = (Signer::new("a"), Signer::new("a"));
    let pair = rsa::KeyPair::generate(rsa::KeySize::Rsa2048).unwrap();
    let modulus = encode(&pair.public_key().as_ref()[9..265]);
    let keys = json!({"keys": [
        7, {"kty": "oct", "kid": "h", "k": encode("shared")}, signer.key(),
        {"kty": "RSA", "kid": "r", "n": modulus, "e": "AQAB"},
        {"kty": "RSA", "kid": "e", "n": modulus, "e": "AQAB", "use": "enc"},
    ]});
    let url = format!("file:{}", write_file("oauth-keys", &keys.to_string()));
    let (verifier, valid) = (verifier(&url, &[]).unwrap(), claims(&json!({})));
    let unsigned = |alg: &str, kid: &str| {
        let header = json!({"alg": alg, "kid": kid});
        format!("{}.{}", encode(header.to_string()), encode(valid.to_string()))
    };
    let with_rsa = |message: String| {
        let mut signature = [0; 256];
        pair.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message.as_bytes(), &mut signature)
            .unwrap();
        format!("{message}.{}", encode(signature))
    };
    for token in [with_rsa(unsigned("RS256", "r")), signer.sign(&json!({"alg": "ES256"}), &valid)] {
        assert_eq!(exchange(&verifier, &message(&token)).unwrap(), "alice");
    }
    let shared = hmac::Key::new(hmac::HMAC_SHA256, b"shared");
    let mac = encode(hmac::sign(&shared, unsigned("HS256", "h").as_bytes()));
    for (token, cause) in [
        (forger.token(&json!({})), "signature is wrong"),
        (forger.sign(&json!({"alg": "ES256", "jwk": forger.key()}), &valid), "signature is wrong"),
        (Signer::new("b").token(&json!({})), r#"key with the id "b""#),
        (with_rsa(unsigned("RS256", "e")), r#"key with the id "e""#),
        (with_rsa(unsigned("RS256", "a")), "signature is wrong"),
        (format!("{}.", unsigned("ES256", "a")), "signature is wrong"),
        (format!("{}.", unsigned("none", "a")), r#"algorithm "none""#),
        (format!("{}.{mac}", unsigned("HS256", "h")), r#"algorithm "HS256""#),
        (signer.sign(&json!({"alg": "ES256", "crit": ["x"]}), &valid), "critical"),
        ("opaque".to_owned(), "not a JSON Web Token"),
    ] {
        assert_refused(&verifier, &token, cause);
    }
    let good = message(&signer.token(&json!({})));
    for (old, new, is_accepted) in [
        ("n,,", "n,a=alice,", true),
        ("auth=Bearer", "trace=1\u{1}auth=bearer ", true),
        ("n,,", "n,a=bob,", false),
        ("n,,", "y,,", false),
        ("Bearer", "Basic", false),
        ("\u{1}\u{1}", "\u{1}", false),
    ] {
        assert_eq!(exchange(&verifier, &good.replace(old, new)).is_ok(), is_accepted, "{new}");
    }
}

/// CVE-2026-110985.
#[test]
fn settings_that_skip_a_check_stop_the_start() {
    let url = format!("file:{}", write_file("oauth-settings", &Signer::new("a").key_set()));
    for (setting, cause) in [
        ("@sasl.server.callback.handler.class=", "accepts unsigned tokens"),
        ("@sasl.server.callback.handler.class=a.Handler", "cannot load Java classes"),
        ("sasl.oauthbearer.jwt.validator.class=a.Validator", "cannot load Java classes"),
        ("@sasl.oauthbearer.jwks.endpoint.url=", "cannot be verified without"),
        ("@sasl.oauthbearer.jwks.endpoint.url=ldap://127.0.0.1", "must be a URL"),
        ("sasl.oauthbearer.expected.audience=", "allow.unverified.audience"),
        ("sasl.oauthbearer.expected.issuer=", "allow.unverified.issuer"),
    ] {
        let error = verifier(&url, &[setting]).unwrap_err();
        assert!(error.contains(cause), "{setting}: {error}");
    }
    assert!(verifier(&format!("{url}-missing"), &[]).unwrap_err().contains("No such file"));
}

/// CVE-2025-27817: neither a token nor a redirect chooses the URL.
#[test]
fn keys_come_from_the_trusted_endpoint_only() {
    let (signer, (chain, key)) = (Signer::new("a"), certificate());
    let stores = tls_stores(&[
        ("ssl.keystore.certificate.chain", &chain),
        ("ssl.keystore.key", &key),
        ("ssl.truststore.certificates", &chain),
    ]);
    let (address, _) = serve("oauth-https", &ok(&signer.key_set()), stores.server_config().ok());
    let trusting = |certificate: &str| {
        let (class, path) =
            (Mechanism::OAuthBearer.login_module(), write_file("oauth-trust", certificate));
        let jaas =
            format!("@sasl.jaas.config={class} required ssl.truststore.location=\"{path}\";");
        verifier(&format!("https://{address}/keys"), &[&jaas]).unwrap()
    };
    let token = signer.token(&json!({}));
    assert_refused(&trusting(&certificate().0), &token, "certificate");
    let verifier = trusting(&chain);
    assert_eq!(verifier.keys.interval_ms(), 3_600_000);
    let forger = Signer::new("b");
    let (other, requests) = serve("oauth-other", &ok(&forger.key_set()), None);
    let header = json!({"alg": "ES256", "kid": "b", "jku": format!("http://{other}/")});
    assert_refused(&verifier, &forger.sign(&header, &claims(&json!({}))), "no usable key");
    assert_eq!(verifier.keys.interval_ms(), 10_000);
    let redirect =
        format!("HTTP/1.1 302 Found\r\nLocation: http://{other}/\r\nContent-Length: 0\r\n\r\n");
    let oversized = ok(&format!("{}{}", forger.key_set(), " ".repeat(1 << 20)));
    for (response, backoff_ms) in [(redirect, 100), (oversized, 200), (ok("<html>"), 400)] {
        write_file("oauth-https", &response);
        verifier.keys.refresh();
        assert_eq!(verifier.keys.interval_ms(), backoff_ms);
        assert_eq!(exchange(&verifier, &message(&token)).unwrap(), "alice");
    }
    assert!(requests.try_recv().is_err());
    write_file("oauth-https", &ok(&forger.key_set()));
    verifier.keys.refresh();
    assert_refused(&verifier, &token, "no usable key");
}

fn send(client: &mut Client, message: &str) -> SaslAuthenticateResponse {
    client.call(&SaslAuthenticateRequest { auth_bytes: message.to_owned().into() }, 2)
}

pub fn log_in(broker: &Broker, token: &str) -> (Client, SaslAuthenticateResponse) {
    let mut client = broker.connect();
    let handshake = SaslHandshakeRequest { mechanism: "OAUTHBEARER".into() };
    assert_eq!(client.call(&handshake, 1).error_code, 0);
    let response = send(&mut client, &message(token));
    (client, response)
}

#[test]
fn a_broker_refuses_tokens_until_the_provider_answers() {
    let (signer, (address, _)) = (Signer::new("a"), serve("oauth-down", "", None));
    let mut settings = settings(&format!("http://{address}/keys"));
    settings.push("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=100".to_owned());
    settings.push("sasl.oauthbearer.clock.skew.seconds=2147483647".to_owned());
    let broker = Broker::start("oauth", &settings.iter().map(|it| &**it).collect::<Vec<_>>());
    let token = signer.token(&json!({}));
    let (mut client, challenge) = log_in(&broker, &token);
    assert_eq!((challenge.error_code, &challenge.auth_bytes[..]), (0, INVALID_TOKEN.as_bytes()));
    let refusal = send(&mut client, "\u{1}");
    assert_eq!((refusal.error_code, refusal.error_message), (58, Some(INVALID_TOKEN.into())));
    assert!(client.is_closed());
    broker.wait_for_log("the keys of the identity provider are not available");

    write_file("oauth-down", &ok(&signer.key_set()));
    broker.wait_for_log("fetched the keys");
    let (mut client, response) = log_in(&broker, &token);
    assert!((1..FAR_FUTURE * 1000).contains(&response.session_lifetime_ms), "{response:?}");
    assert_eq!(client.call(&MetadataRequest::default(), 12).brokers.len(), 1);

    // The clock skew admits this token, but its session is over.
    let (mut client, response) = log_in(&broker, &signer.token(&json!({"exp": 1_700_000_000})));
    assert!(response.error_code == 0 && response.auth_bytes.is_empty());
    client.send(&MetadataRequest::default(), 12);
    assert!(client.is_closed());
}

#[test]
fn a_client_gets_its_token_with_its_credentials() {
    let token = Signer::new("a").token(&json!({}));
    let (address, requests) =
        serve("oauth-token", &ok(&json!({"access_token": token}).to_string()), None);
    let class = Mechanism::OAuthBearer.login_module();
    let module = format!("{class} required clientId=\"a\" clientSecret=\"b\" scope=\"s\";");
    let modules = [jaas::parse_config(&module).unwrap()];
    let login = |url: &str| {
        let get =
            |key: &str| (key == "sasl.oauthbearer.token.endpoint.url").then(|| url.to_owned());
        Login::with_settings(Mechanism::OAuthBearer, &modules, &get)
    };
    assert!(login("").unwrap_err().0.contains("no unsecured tokens"));
    let of_file = login(&format!("file:{}", write_file("oauth-token-file", &format!("{token}\n"))));
    let of_endpoint = login(&format!("http://{address}/token")).unwrap();
    for login in [&of_endpoint, &of_endpoint, &of_file.unwrap()] {
        let mut exchange = login.start("");
        assert_eq!(exchange.step(b""), Ok(Some(message(&token).into_bytes())));
        assert_eq!(exchange.step(INVALID_TOKEN.as_bytes()), Ok(Some(vec![1])));
        assert!(exchange.step(b"").is_err());
    }
    let [request] = &requests.try_iter().collect::<Vec<_>>()[..] else { panic!("not one request") };
    assert!(request.starts_with("POST /token ") && request.contains("Basic YTpi\r\n"), "{request}");
    assert!(request.ends_with("\r\n\r\ngrant_type=client_credentials&scope=s"), "{request}");
    let shown = format!("{of_endpoint:?}");
    assert!(!shown.contains("YTpi") && !shown.contains(&token), "{shown}");
}

#[test]
fn settings_choose_the_claims_and_when_keys_are_fetched() {
    let signer = Signer::new("a");
    let (address, _) = serve("oauth-intervals", &ok(&signer.key_set()), None);
    let settings = [
        "sasl.oauthbearer.expected.audience=",
        "sasl.oauthbearer.allow.unverified.audience=true",
        "sasl.oauthbearer.scope.claim.name=scp",
        "sasl.oauthbearer.jwks.endpoint.refresh.ms=77000",
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms=3000",
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=5000",
    ];
    let verifier = verifier(&format!("http://{address}/keys"), &settings).unwrap();
    let token = signer.token(&json!({"aud": null, "scope": ["a", "a"]}));
    assert_eq!(exchange(&verifier, &message(&token)).unwrap(), "alice");
    assert_refused(&verifier, &signer.token(&json!({"aud": null, "scp": ["a", "a"]})), "scp");

    assert_eq!(verifier.keys.interval_ms(), 77_000);
    write_file("oauth-intervals", "");
    for expected in [3000, 5000] {
        verifier.keys.refresh();
        assert_eq!(verifier.keys.interval_ms(), expected);
    }
}

fn login_at(address: SocketAddr, more: &[(&str, &str)]) -> Result<Login, String> {
    let url = format!("http://{address}/token");
    let credentials = [
        ("sasl.oauthbearer.token.endpoint.url", &*url),
        ("sasl.oauthbearer.client.credentials.client.id", "a"),
        ("sasl.oauthbearer.client.credentials.client.secret", "b"),
    ];
    let get =
        |key: &str| credentials.iter().chain(more).find(|it| it.0 == key).map(|it| it.1.to_owned());
    Login::with_settings(Mechanism::OAuthBearer, &[], &get).map_err(|error| error.0)
}

#[test]
#[expect(clippy::disallowed_methods, reason = "tokens expire in real time")]
fn settings_shape_the_requests_for_tokens() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let token = Signer::new("a").token(&json!({"exp": now + 4}));
    let response = ok(&json!({"access_token": token}).to_string());
    let (address, requests) = serve("oauth-renewal", &response, None);
    for key in ["sasl.login.callback.handler.class", "sasl.oauthbearer.jwt.retriever.class"] {
        assert!(login_at(address, &[(key, "a.Class")]).unwrap_err().contains(key));
    }
    let settings = [("sasl.oauthbearer.scope", "s"), ("sasl.login.refresh.window.factor", "0.5")];
    let login = login_at(address, &settings).unwrap();
    login.start("").step(b"").unwrap();
    // By default, the token would be used for at least 2.4 s.
    std::thread::sleep(Duration::from_millis(2100));
    login.start("").step(b"").unwrap();
    requests.recv().unwrap();
    let request = requests.recv_timeout(Duration::from_secs(30)).expect("a renewal");
    assert!(request.contains("Basic YTpi\r\n") && request.ends_with("&scope=s"), "{request}");

    // This endpoint responds within the default timeouts, but only when the client has given up or after 4 s.
    let slow = TcpListener::bind("127.0.0.1:0").unwrap();
    let timeouts = [("sasl.login.connect.timeout.ms", "50"), ("sasl.login.read.timeout.ms", "50")];
    let login = login_at(slow.local_addr().unwrap(), &timeouts).unwrap();
    let respond = move || {
        let (mut stream, _) = slow.accept()?;
        stream.set_read_timeout(Some(Duration::from_secs(4)))?;
        drop(stream.read_to_end(&mut Vec::new()));
        stream.write_all(response.as_bytes())
    };
    std::thread::Builder::new().spawn(respond).unwrap();
    assert!(login.start("").step(b"").is_err());
}
