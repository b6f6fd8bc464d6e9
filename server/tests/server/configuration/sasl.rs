//! The settings of SASL: what is refused, and where users and logins come from.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use millrace::config::dynamic::ServerProperties;
use millrace::sasl::client::{Login, Password};
use millrace::sasl::scram::ScramHash;
use millrace_metadata::broker_config::{BrokerOverrides, DynamicBrokerConfig};

use super::{load, problems, start};

const LISTENER: &str =
    "listeners=IN://127.0.0.1:9092\nlistener.security.protocol.map=IN:SASL_PLAINTEXT\n";
const SCRAM: &str = "sasl.enabled.mechanisms=SCRAM-SHA-256\n";
const CLUSTER: &str = "process.roles=broker\nnode.id=1\ncontroller.quorum.voters=9@c:1\n\
                       controller.listener.names=C\ninter.broker.listener.name=IN\n\
                       listener.security.protocol.map=IN:SASL_PLAINTEXT,C:SASL_PLAINTEXT\n";
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";

fn assert_refused(text: &str, cause: &str) {
    let found = problems(text);
    assert!(found.len() == 1 && found[0].contains(cause), "{text}: {found:?}");
    assert!(!found[0].contains("hunter2"), "{found:?}");
}

#[test]
fn what_is_not_implemented_is_refused_only_where_sasl_is_used() {
    let jaas = "listener.name.in.scram-sha-256.sasl.jaas.config";
    for (setting, cause) in [
        ("sasl.enabled.mechanisms=GSSAPI,SCRAM-SHA-256", "Kerberos"),
        ("listener.name.in.sasl.enabled.mechanisms=plain", "unknown"),
        ("sasl.enabled.mechanisms=", "needs a mechanism"),
        ("sasl.enabled.mechanisms=PLAIN", "set listener.name.in.plain.sasl.jaas.config"),
        (
            "sasl.enabled.mechanisms=GSSAPI\nsasl.kerberos.principal.to.local.rules=RULE",
            "rule RULE",
        ),
        ("sasl.login.class=a.B", "Java classes"),
        ("listener.name.in.scram-sha-256.sasl.server.callback.handler.class=a.B", "Java classes"),
        // CVE-2023-25194
        (&format!("{jaas}=com.sun.security.auth.module.JndiLoginModule required;"), "JndiLogin"),
        (&format!("{jaas}={SCRAM_MODULE} password=\"hunter2\""), "; after the last option"),
    ] {
        assert_refused(&format!("{LISTENER}{SCRAM}{setting}"), cause);
        start(setting);
    }
    assert_refused(LISTENER, "GSSAPI, which is the default");
}

#[test]
fn passwords_cross_the_network_without_encryption_only_if_that_is_allowed() {
    let text = format!(
        "{LISTENER}listeners=IN://192.0.2.1:9092\nsasl.enabled.mechanisms=PLAIN\n\
         listener.name.in.plain.sasl.jaas.config={PLAIN_MODULE} user_a=hunter2;\n"
    );
    assert_refused(&text, "PLAIN credentials");
    assert_refused(&format!("{text}millrace.allow.plaintext.non.loopback=false"), "SASL_SSL");
    let local = format!("{text}advertised.listeners=IN://localhost:1\n");
    let notices = load(&local).expect("starts").notices;
    assert!(notices.iter().any(|it| it.message.contains("PLAIN credentials")), "{notices:?}");
    assert_refused(&format!("{local}millrace.allow.plaintext.non.loopback=false"), "SASL_SSL");
    let second = "listeners=IN://:1,B://:2\nadvertised.listeners=IN://localhost:1,B://b:2\n\
                  listener.security.protocol.map=IN:SASL_PLAINTEXT,B:SASL_PLAINTEXT\n";
    let users = format!("listener.name.b.plain.sasl.jaas.config={PLAIN_MODULE} user_a=hunter2;");
    assert_refused(&format!("{text}{second}{users}"), "listener IN and B send");
    for more in ["millrace.allow.plaintext.non.loopback=true", LISTENER, SCRAM] {
        let notices = load(&format!("{text}{more}")).expect("starts").notices;
        assert!(!notices.iter().any(|it| it.message.contains("credentials")), "{notices:?}");
    }
}

#[test]
fn settings_that_would_protect_the_broker_are_never_ignored() {
    let standard = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let cluster = "process.roles=broker\nnode.id=1\ncontroller.quorum.voters=9@c:1\n";
    let sasl = format!("{LISTENER}{SCRAM}");
    for (text, cause) in [
        ("create.topic.policy.class.name=a.B", "remove the setting"),
        ("alter.config.policy.class.name=a.B", "remove the setting"),
        ("client.quota.callback.class=a.B", "remove it"),
        ("create.topics.policy.class.name=a.B", "correct it to create.topic.policy.class.name"),
        ("authoriser.class.name=a.B", "correct it to authorizer.class.name"),
        ("AUTHORIZER_CLASS_NAME=a.B", "correct it to authorizer.class.name"),
        (&format!("authorizer={standard}"), "correct it to authorizer.class.name"),
        ("millrace.admin.user=a:hunter2", "correct it to millrace.admin.users"),
        ("millrace.admin.tsl=true", "correct it to millrace.admin.tls"),
        ("millrace.allow.plaintext.nonloopback=false", "correct it"),
        (&format!("{cluster}security.interbroker.protocol=SSL"), "correct it"),
        (&format!("{sasl}connection.max.reauth.ms=1"), "correct it to connections.max.reauth.ms"),
        (&format!("{sasl}listener.name.in.scram-sha-256.sasl.login.clas=a.B"), "sasl.login.class"),
    ] {
        assert_refused(text, cause);
    }
    // Ignoring these opens nothing.
    for text in [
        "create.topic.policy.class.name=",
        &format!("{cluster}create.topic.policy.class.name=a.B"),
        "authoriser.class.name=",
        &format!("authoriser.class.name=a.B\nauthorizer.class.name={standard}"),
        &format!("super.user=User:a\nauthorizer.class.name={standard}"),
        "millrace.admin.port=1",
        "millrace.allow.plaintext.nonloopback=true",
        "security.interbroker.protocol=PLAINTEXT",
        "connection.max.reauth.ms=1",
        &format!("{sasl}sasl.mechanism=PLAIN\nsecurity.protocol=SASL_SSL"),
    ] {
        start(text);
    }
}

#[test]
fn initial_users_have_the_syntax_of_kafka_storage() {
    let key = "millrace.initial.scram.credentials";
    let text = "SCRAM-SHA-256=[name=a,password=\"x=]\",salt=c2FsdA==,iterations=5000], \
                SCRAM-SHA-512=[name=b,salt=c2FsdB,saltedpassword=AQI,]";
    let users = start(&format!("{key}={text}")).sasl.initial_users;
    let salted = ScramHash::Sha256.salted_password("x=]", b"salt", 5000);
    let expected = [
        ScramHash::Sha256.credential("a", b"salt", 5000, &salted),
        ScramHash::Sha512.credential("b", b"salt", 4096, &[1, 2]),
    ];
    assert_eq!(users.iter().map(|user| user.credential()).collect::<Vec<_>>(), expected);
    for (text, cause) in [
        ("PLAIN=[name=a,password=hunter2]", "the form"),
        ("SCRAM-SHA-256=[name=a,password=hunter2", "the form"),
        ("SCRAM-SHA-256=[password=hunter2]", "needs a name"),
        ("SCRAM-SHA-256=[name=a,saltedpassword=AQI=]", "needs a password"),
        ("SCRAM-SHA-256=[name=a,password=hunter2,iterations=4095]", "iterations"),
        ("SCRAM-SHA-256=[name=a,password=x,hunter2=y]", "can only have"),
    ] {
        assert_refused(&format!("{key}={text}"), cause);
    }
}

#[test]
fn broker_logs_in_with_the_modules_of_the_listener_that_it_connects_to() {
    let text = format!(
        "{LISTENER}{SCRAM}{CLUSTER}sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256\n\
         sasl.mechanism.controller.protocol=PLAIN\n\
         listener.name.in.scram-sha-256.sasl.jaas.config={SCRAM_MODULE} username=a password=x;\n\
         listener.name.c.plain.sasl.jaas.config={PLAIN_MODULE} username=b password=y;\n"
    );
    let cluster = start(&text).cluster.expect("a cluster");
    let password = |user: &str, text: &str| Password { user: user.into(), password: text.into() };
    let of_brokers = Login::Scram(ScramHash::Sha256, password("a", "x"));
    assert_eq!(cluster.broker_security.login, Some(of_brokers));
    assert_eq!(cluster.controller_security.login, Some(Login::Plain(password("b", "y"))));
    let jaas = format!("listener.name.c.plain.sasl.jaas.config={PLAIN_MODULE}");
    for (setting, cause) in [
        ("sasl.mechanism.controller.protocol=GSSAPI", "Kerberos"),
        ("sasl.enabled.mechanisms=SCRAM-SHA-512", "one of sasl.enabled.mechanisms"),
        (&format!("{jaas} password=hunter2;"), "username and password"),
        ("millrace.initial.scram.credentials=SCRAM-SHA-256=[name=a,password=b]", "controllers"),
    ] {
        assert_refused(&format!("{text}{setting}"), cause);
    }
}

#[test]
fn jaas_file_is_named_in_kafka_opts() {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("kafka_server_jaas.conf");
    let check = |text: &str, protocol: &str| {
        std::fs::write(&path, text).expect("a new file");
        let mut command = Command::new(env!("CARGO_BIN_EXE_millrace"));
        command.env("KAFKA_OPTS", format!("-Djava.security.auth.login.config={}", path.display()));
        let map = format!("listener.security.protocol.map=IN:{protocol}");
        for setting in ["listeners=IN://127.0.0.1:0", "sasl.enabled.mechanisms=PLAIN", &map] {
            command.args(["--override", setting]);
        }
        let output = command.arg("--print-config").output().expect("runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(!text.contains("hunter2"), "{text}");
        (output.status.success(), text)
    };
    let users = format!("{{ {PLAIN_MODULE} user_a=\"hunter2\"; }};");
    let ldap = "KafkaServer { com.sun.security.auth.module.LdapLoginModule required; };";
    assert!(check(&format!("KafkaServer {users}"), "SASL_PLAINTEXT").0);
    assert!(check(&format!("{ldap} in.KafkaServer {users}"), "SASL_PLAINTEXT").0);
    for (text, cause) in [
        (ldap, "LdapLoginModule is not supported"),
        (&format!("KafkaClient {users}"), "has no users"),
        ("\nKafkaServer hunter2", "line 2"),
    ] {
        let (is_valid, output) = check(text, "SASL_PLAINTEXT");
        assert!(!is_valid && output.contains(cause), "{output}");
        assert!(check(text, "PLAINTEXT").0);
    }
}

#[test]
fn dynamic_settings_of_sasl_are_refused_unless_they_change_nothing() {
    let refusal = |text: &str, name: &str, value: &str| {
        let broker = Arc::new([(name.to_owned(), value.to_owned())].into());
        let overrides = BrokerOverrides { broker, ..Default::default() };
        ServerProperties(Arc::new(start(text))).refusal(&overrides)
    };
    let (text, jaas) = (format!("{LISTENER}{SCRAM}"), "listener.name.in.plain.sasl.jaas.config");
    let message = refusal(&text, jaas, "hunter2").expect("refused");
    assert!(message.contains(jaas) && !message.contains("hunter2"), "{message}");
    assert_eq!(refusal(&text, "sasl.enabled.mechanisms", "SCRAM-SHA-256"), None);
    assert_eq!(refusal("", jaas, "hunter2"), None);
    assert_eq!(refusal(&text, "sasl.kerberos.min.time.before.relogin", "1"), None);
    assert_eq!(refusal(&text, "sasl.kerberos.service.name", "other"), None);
    assert!(refusal(&text, "principal.builder.class", "a.B").is_some());
}

#[test]
fn trust_store_of_java_is_refused_for_the_identity_provider() {
    let classes = "org.apache.kafka.common.security.oauthbearer";
    let mut command = Command::new(env!("CARGO_BIN_EXE_millrace"));
    command.env("JAVA_TOOL_OPTIONS", "-Djavax.net.ssl.trustStore=/ca.jks");
    for setting in [
        "listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms=OAUTHBEARER",
        &format!(
            "sasl.server.callback.handler.class={classes}.OAuthBearerValidatorCallbackHandler"
        ),
        "sasl.oauthbearer.jwks.endpoint.url=https://127.0.0.1:1/keys",
    ] {
        command.args(["--override", setting]);
    }
    let output = command.arg("--print-config").output().expect("runs");
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && log.contains("trustStore of JAVA_TOOL_OPTIONS"), "{log}");
}
