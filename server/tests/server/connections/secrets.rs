//! The admin port with TLS and a login, and that no output of a broker contains a secret.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace::config::{HostEnvironment, definitions, load};
use millrace::protocol::messages::DescribeConfigsRequest;
use millrace::protocol::messages::describe_configs::DescribeConfigsRequestResource;
use millrace::sasl::Mechanism;
use serde_json::json;

use super::oauth::{self, log_in};
use super::provider::{Signer, certificate, tls_stores, write_file};
use crate::broker::Broker;

/// Part of every secret.
const MARK: &str = "s3cr3t";

/// Returns the response of the admin port.
fn get(broker: &Broker, trusted: &str, path: &str, login: Option<&str>) -> String {
    let log = broker.log();
    let address = log.split_once("admin port at ").unwrap().1.split_whitespace().next();
    let address = address.and_then(|url| url.rsplit('/').next());
    let config = tls_stores(&[("ssl.truststore.certificates", trusted)]).client_config().unwrap();
    let name = millrace::tls::server_name("127.0.0.1").unwrap();
    let connection = rustls::ClientConnection::new(config, name).unwrap();
    let socket = TcpStream::connect(address.unwrap()).unwrap();
    let mut stream = rustls::StreamOwned::new(connection, socket);
    let header = login.map(|text| format!("Authorization: Basic {}\r\n", STANDARD.encode(text)));
    let header = header.unwrap_or_default();
    write!(stream, "GET {path} HTTP/1.0\r\nHost: localhost\r\n{header}\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn start(name: &str, settings: &[String]) -> Broker {
    Broker::start(name, &settings.iter().map(|it| &**it).collect::<Vec<_>>())
}

fn admin_settings(chain: &str, key: &str) -> Vec<String> {
    vec![
        "millrace.admin.tls=true".to_owned(),
        format!("millrace.admin.users=ops:{MARK}:1, other:{MARK}2"),
        format!("listener.name.millrace_admin.ssl.keystore.certificate.chain={chain}"),
        format!("listener.name.millrace_admin.ssl.keystore.key={key}"),
        format!("listener.name.millrace_admin.ssl.truststore.certificates={chain}"),
    ]
}

/// CVE-2026-82266, CVE-2026-105949 and CVE-2025-61673.
#[test]
fn the_admin_port_serves_only_probes_without_a_login() {
    let (chain, key) = certificate();
    let mut settings = admin_settings(&chain, &key);
    // This is for the clients of Kafka's protocol, and must not lock out the probes.
    settings.push("ssl.client.auth=required".to_owned());
    let broker = start("admin-login", &settings);
    let status = |path, login| get(&broker, &chain, path, login)[9..12].to_owned();
    assert_eq!(status("/livez", None), "200");
    for path in [
        "/metrics",
        "/v1/stages",
        "/v1/shards",
        "/",
        "/livez/../metrics",
        "/metrics?/livez",
        "/livez/",
    ] {
        assert_eq!(status(path, None), "401", "{path}");
    }
    for login in ["ops:s3cr3t", "ops:s3cr3t2", "stranger:", "ops"] {
        assert_eq!(status("/metrics", Some(login)), "401", "{login}");
    }
    broker.wait_for_log("wrong password of user");
    for login in ["ops:s3cr3t:1", "other:s3cr3t2"] {
        assert_eq!(status("/nothing", Some(login)), "404");
    }
    let expiry = "expiry_timestamp_seconds{listener=\"MILLRACE_ADMIN\"";
    assert!(get(&broker, &chain, "/metrics", Some("ops:s3cr3t:1")).contains(expiry));
}

/// CVE-2019-12399.
#[test]
fn secrets_appear_in_no_output() {
    let (signer, (chain, key)) = (Signer::new("a"), certificate());
    let url = format!("file:{}", write_file("secrets-keys", &signer.key_set()));
    let mut settings = vec![format!("misspelled.pasword={MARK}")];
    // Those of an unused listener, and then all without a prefix that this broker can start with.
    for definition in definitions::all().filter(|definition| definition.is_sensitive()) {
        let name = definition.name;
        settings.push(format!("listener.name.unused.{name}={MARK}"));
        if !name.ends_with(".password") {
            settings.push(format!("{name}={MARK}"));
        }
    }
    settings.extend(oauth::settings(&url).into_iter().chain(admin_settings(&chain, &key)));
    settings.extend([
        "sasl.enabled.mechanisms=OAUTHBEARER,PLAIN".to_owned(),
        format!("millrace.initial.scram.credentials=SCRAM-SHA-256=[name=a,password={MARK}]"),
        format!(
            "listener.name.sasl_plaintext.plain.sasl.jaas.config={} required user_a=\"{MARK}\";",
            Mechanism::Plain.login_module()
        ),
    ]);
    let broker = start("secrets", &settings);
    let (token, expired) = (signer.token(&json!({})), signer.token(&json!({"exp": 1})));
    drop(log_in(&broker, &expired));
    broker.wait_for_log("the token expired");
    let resource = DescribeConfigsRequestResource {
        resource_type: 4,
        resource_name: "1".into(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        include_documentation: false,
    };
    let described = format!("{:?}", log_in(&broker, &token).0.call(&request, 4));
    let refusal = get(&broker, &chain, "/metrics", Some("ops:s3cr3t"));
    let metrics = get(&broker, &chain, "/metrics", Some("ops:s3cr3t:1"));
    let print = |more: &[String]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_millrace"));
        let overrides = settings.iter().chain(more).flat_map(|it| ["--override", it]);
        let output = command.arg("--print-config").args(overrides).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let mut outputs = vec![described, print(&[]), metrics, refusal, broker.log()];
    assert!(outputs[..2].iter().all(|text| text.contains("millrace.admin.users")));
    assert!(outputs[2].contains("millrace_authentications_total"));
    // Most of these values are invalid, so this covers the error messages.
    for definition in definitions::all().filter(|definition| definition.is_sensitive()) {
        outputs.push(print(&[format!("{}={MARK}", definition.name)]));
    }
    let host = HostEnvironment { cores: 1, host_name: None };
    let with_password = oauth::settings(&format!("http://a:{MARK}@127.0.0.1/"));
    outputs.push(load(b"", &with_password, &host).unwrap_err().to_string());
    let signatures = [&token, &expired].map(|token| token.rsplit('.').next().unwrap());
    for secret in [MARK, key.lines().nth(2).unwrap()].into_iter().chain(signatures) {
        for output in &outputs {
            assert!(!output.contains(secret), "{secret} is in:\n{output}");
        }
    }
}

#[test]
fn malformed_arguments_are_reported_without_their_values() {
    for arguments in [
        &["--override", "ssl.key.password:s3cr3t"][..],
        &["--override", "ssl.key.password:s3cr3t=="],
        &["--override", "ssl.key.password s3cr3t"],
        &["--override", "listener.name.a.ssl.key.passwords3cr3t"],
        &["--override", "=s3cr3t"],
        &["--override", "ssl.key.password", "s3cr3t"],
        &["/dev/null", "--override", "ssl.key.password", "s3cr3t"],
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_millrace"));
        let output = command.arg("--print-config").args(arguments).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr.clone()].concat()).unwrap();
        assert!(!output.stderr.is_empty() && !text.contains(MARK), "{arguments:?}: {text}");
    }
}
