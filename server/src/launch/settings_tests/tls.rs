//! Listeners with TLS, and the broker's own connections as their clients.

use millrace_config::describe::describe_broker;
use millrace_config::dynamic::ServerProperties;
use millrace_config::listeners::SecurityProtocol;
use millrace_config::{BrokerConfig, Level};
use millrace_metadata::broker_config::{BrokerOverrides, DynamicBrokerConfig};

use super::wire::ADDRESS;
use super::*;
use crate::cluster::connection::{HostPort, NodeConnection};
use crate::launch::certificates;
use crate::net::tls::TlsListener;
use crate::tls::test_certificates::{Authority, Issued, StoreFile};
use crate::tls_stream::TlsStream;

const LISTENER: &str = "listeners=A://127.0.0.1:9092\nlistener.security.protocol.map=A:SSL\n";
const CLUSTER: &str =
    "process.roles=broker\nnode.id=4\ncontroller.quorum.bootstrap.servers=c:9093\n";

fn configure(properties: &str) -> Result<(BrokerConfig, String), String> {
    let host = HostEnvironment { cores: 1, host_name: None };
    let loaded = load(properties.as_bytes(), &[], &host).map_err(|errors| errors.to_string())?;
    let warnings = loaded.notices.iter().filter(|notice| notice.level == Level::Warning);
    Ok((loaded.config, warnings.map(ToString::to_string).collect::<Vec<_>>().join("\n")))
}

/// The properties that trust `authority` and have a key, with a prefix.
fn stores(prefix: &str, authority: &Authority, own: &Issued) -> String {
    let values = [
        ("truststore.certificates", &authority.pem()),
        ("keystore.certificate.chain", &own.certificate),
        ("keystore.key", &own.key),
    ];
    values.map(|(key, pem)| format!("{prefix}ssl.{key}={}\n", pem.replace('\n', " "))).concat()
}

impl Client {
    async fn listen_with_tls(&self) {
        certificates::open(&self.service()).await.unwrap();
        self.listen().await;
    }

    /// Connects like a broker with these properties to its controller, whose listener is `C`.
    async fn connect_as_broker(&self, properties: &str) -> Result<(), String> {
        let controller = "controller.listener.names=C\nlistener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:SSL\n";
        let (config, _) = configure(&format!("{CLUSTER}{controller}{properties}"))?;
        config.tls.open(&config.tls).unwrap();
        let (env, address) =
            (self.broker.client.env(), HostPort { host: "127.0.0.1".to_owned(), port: 9092 });
        let security = config.cluster.unwrap().controller_security;
        let connected = NodeConnection::connect_with(env, &address, "4", 1_000, &security).await;
        connected.map(drop).map_err(|error| error.to_string())
    }
}

#[test]
fn nodes_verify_each_other_with_the_settings_of_their_listeners() {
    let (authority, other) = (Authority::new("ca"), Authority::new("other"));
    let own = stores("listener.name.a.", &authority, &authority.issue("broker", &["localhost"]));
    let general = stores("", &other, &other.issue("broker", &["127.0.0.1"]));
    with_broker(
        &format!("{LISTENER}{own}{general}ssl.client.auth=required"),
        |client| async move {
            client.listen_with_tls().await;
            let any_name = "ssl.endpoint.identification.algorithm=\n";
            let valid = stores("listener.name.c.", &authority, &authority.issue("alice", &[]));
            client.connect_as_broker(&format!("{valid}{any_name}")).await.unwrap();
            for (properties, cause) in [
                (valid, "not valid for the host name 127.0.0.1"),
                (
                    stores("", &other, &other.issue("alice", &[])) + any_name,
                    "not from a trusted issuer",
                ),
                (
                    stores("", &authority, &other.issue("alice", &[])) + any_name,
                    "does not accept the certificate",
                ),
                (
                    stores("", &authority, &authority.issue_expired("alice", &[])) + any_name,
                    "has expired",
                ),
            ] {
                let error = client.connect_as_broker(&properties).await.unwrap_err();
                assert!(error.contains(cause), "{error}");
            }
            assert!(client.connect().await.call(&m::ApiVersionsRequest::default()).await.is_none());
        },
    );
}

#[test]
fn certificate_decides_the_principal_unless_sasl_does() {
    let rules = "ssl.client.auth=requested\nssl.principal.mapping.rules=RULE:CN=(A.*)/$1/L\n";
    let sasl = "listener.security.protocol.map=A:SASL_SSL\nsasl.enabled.mechanisms=SCRAM-SHA-256\n";
    let required = format!("{sasl}listener.name.a.ssl.client.auth=required");
    for (more, name, expected) in [
        ("", Some("Alice"), "User:alice"),
        ("", None, "User:ANONYMOUS"),
        ("", Some("Bob"), "no rule of ssl.principal.mapping.rules applies to CN=Bob"),
        (&format!("{sasl}ssl.client.auth=required"), None, "SASL"),
        (&required, Some("Bob"), "SASL"),
        (&required, None, "has sent no certificate"),
    ] {
        let authority = Authority::new("ca");
        let own = stores("", &authority, &authority.issue("localhost", &[]));
        let (config, _) = configure(&format!("{LISTENER}{own}{rules}{more}")).unwrap();
        config.tls.open(&config.tls).unwrap();
        let client = authority.settings(name.map(|name| authority.issue(name, &[])).as_ref(), &[]);
        let client = client.load().unwrap().client_config().unwrap();
        let sim = Sim::new(1);
        let env = sim.env(0);
        let result = sim.run(async move {
            let socket = env.listen(ADDRESS.parse().unwrap(), 1).await.unwrap();
            let stream = env.connect(ADDRESS.parse().unwrap()).await.unwrap();
            let listener = TlsListener::new(&config, "A").unwrap();
            let accepted = listener.accept(&env, socket.accept().await.unwrap());
            match future::zip(accepted, TlsStream::connect(&env, stream, client, "localhost"))
                .await
                .0
            {
                Ok((_, principal)) => principal.map_or("SASL".to_owned(), |it| it.to_string()),
                Err(reason) => reason.to_string(),
            }
        });
        assert!(result.as_ref().unwrap().contains(expected), "{result:?}");
    }
}

#[test]
fn half_open_handshakes_disturb_no_client_and_end_at_their_deadline() {
    let authority = Authority::new("ca");
    let own = stores("", &authority, &authority.issue("broker", &["127.0.0.1"]));
    with_broker(
        &format!("{LISTENER}{own}millrace.handshake.timeout.ms=600000"),
        |client| async move {
            client.listen_with_tls().await;
            let env = client.broker.client.env();
            let (deadline, mut half_open) = (env.now().plus_ms(600_000), Vec::new());
            for _ in 0..2_000 {
                let wire = client.connect().await;
                wire.send(&[22_u8, 3, 1, 2, 0, 1][..]).await;
                half_open.push(wire);
            }
            client.connect_as_broker(&own).await.unwrap();
            assert!(env.now() < deadline);
            for wire in &mut half_open {
                assert!(wire.receive().await.is_none());
            }
        },
    );
}

#[test]
fn certificates_are_replaced_by_files_and_by_dynamic_settings() {
    let authorities = ["first", "second", "third"].map(Authority::new);
    let [first, second, third] =
        authorities.each_ref().map(|it| it.issue("broker", &["127.0.0.1"]).pem());
    let trust = authorities
        .map(|it| format!("ssl.truststore.certificates={}", it.pem().replace('\n', " ")));
    let (file, other_file) = (StoreFile::new(first), StoreFile::new("nothing"));
    with_broker(&format!("{LISTENER}ssl.keystore.location={}", file.0), |client| async move {
        const KEY: &str = "listener.name.a.ssl.keystore.location";
        let expect_issuer = async |expected: usize| {
            client.sleep_ms(2_000).await;
            for (index, trust) in trust.iter().enumerate() {
                assert_eq!(client.connect_as_broker(trust).await.is_ok(), index == expected);
            }
        };
        client.listen_with_tls().await;
        file.write("half written");
        expect_issuer(0).await;
        file.write(second);
        expect_issuer(1).await;
        let (code, message) = client.alter("1", KEY, Some(&other_file.0)).await;
        assert!(code == ErrorCode::InvalidRequest && message.contains("cannot use"), "{message}");
        other_file.write(third);
        assert_eq!(client.alter("", KEY, Some(&other_file.0)).await.0, ErrorCode::InvalidRequest);
        assert_eq!(client.alter("1", KEY, Some(&other_file.0)).await.0, ErrorCode::None);
        expect_issuer(2).await;
        let entries = describe_broker(&client.broker.current_config());
        let entry = entries.iter().find(|entry| entry.name == KEY).unwrap();
        assert!(entry.value.as_ref() == Some(&other_file.0) && !entry.read_only);
        assert_eq!(client.alter("1", KEY, None).await.0, ErrorCode::None);
        expect_issuer(1).await;
    });
}

#[test]
fn running_listener_never_admits_more_clients_than_at_its_start() {
    const KEY: &str = "listener.name.a.ssl.client.auth";
    for (at_start, changes) in [
        ("required", [(KEY, "none", false), ("ssl.client.auth", "requested", false)]),
        ("none", [(KEY, "required", false), (KEY, "none", true)]),
    ] {
        let authority = Authority::new("ca");
        let own = stores("", &authority, &authority.issue("broker", &["127.0.0.1"]));
        let trust = format!("ssl.truststore.certificates={}", authority.pem().replace('\n', " "));
        with_broker(
            &format!("{LISTENER}{own}ssl.client.auth={at_start}"),
            move |client| async move {
                client.listen_with_tls().await;
                for (key, value, is_open) in changes {
                    assert_eq!(client.alter("1", key, Some(value)).await.0, ErrorCode::None);
                    client.sleep_ms(2_000).await;
                    assert_eq!(client.connect_as_broker(&trust).await.is_ok(), is_open, "{value}");
                }
                client.connect_as_broker(&own).await.unwrap();
            },
        );
    }
}

/// CVE-2023-30450: a TLS setting that was not understood had no effect.
#[test]
fn settings_that_cannot_be_honoured_stop_the_start_only_where_tls_is_used() {
    let secured = format!("{LISTENER}ssl.keystore.location=/key\n");
    for line in [
        "ssl.provider=Conscrypt",
        "listener.name.a.ssl.engine.factory.class=a.B",
        "ssl.secure.random.implementation=SHA1PRNG",
        "ssl.keystore.type=PKCS11",
        "ssl.principal.mapping.rules=RULE:a",
        "ssl.client.auht=required",
        "listener.name.a.ssl.clientauth=required",
        "listener.name.a.principal.builder.class=a.B",
        "security.providers=a.B",
    ] {
        let error = configure(&format!("{secured}{line}")).unwrap_err();
        let key = line.trim_start_matches("listener.name.a.").split('=').next().unwrap();
        assert!(error.contains(&format!("{key}: listener A: ")), "{error}");
        configure(line).unwrap();
    }
    let warnings = |more: &str| configure(&format!("{secured}{more}")).unwrap().1;
    assert!(warnings("listener.name.A.ssl.client.auth=required").contains("in lower case"));
    assert!(warnings("listeners=A://0.0.0.0:9092").contains("ANYONE"));
    assert!(!warnings("listeners=A://0.0.0.0:9092\nssl.client.auth=required").contains("ANYONE"));
    let properties = ServerProperties(Arc::new(configure(&secured).unwrap().0));
    for (key, value, is_refused) in [
        ("listener.name.a.ssl.provider", "Conscrypt", true),
        ("listener.name.a.ssl.keystore.type", "PKCS11", true),
        ("listener.name.a.ssl.keystore.location", "/other", false),
        ("listener.name.b.ssl.provider", "Conscrypt", false),
    ] {
        let broker = Arc::new([(key.to_owned(), value.to_owned())].into());
        let refusal = properties.refusal(&BrokerOverrides { broker, ..Default::default() });
        assert_eq!(refusal.is_some(), is_refused, "{key}: {refusal:?}");
    }
}

#[test]
fn brokers_connect_to_each_other_with_the_protocol_of_their_listener() {
    let (authority, other) = (Authority::new("ca"), Authority::new("other"));
    let cluster = format!("{CLUSTER}{LISTENER}inter.broker.listener.name=A\n");
    let (config, _) =
        configure(&(stores("", &authority, &authority.issue("b", &[])) + &cluster)).unwrap();
    config.tls.open(&config.tls).unwrap();
    let security = config.cluster.unwrap().broker_security;
    assert!(security.protocol == SecurityProtocol::Ssl && security.tls.unwrap().client().is_some());
    let (config, _) =
        configure(&(stores("", &authority, &other.issue("b", &[])) + &cluster)).unwrap();
    let error = config.tls.open(&config.tls).unwrap_err().to_string();
    assert!(error.contains("cannot connect to each other"), "{error}");
}
