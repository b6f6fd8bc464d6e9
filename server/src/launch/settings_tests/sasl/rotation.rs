//! A node whose password changes while it runs.

use std::fs;

use millrace_config::{HostEnvironment, load_file};

use super::*;
use crate::cluster::login_trial::{Answer, after_restart, try_logins};

const NODE: &str = "process.roles=broker\nnode.id=4\ncontroller.quorum.voters=1@127.0.0.1:9093
controller.listener.names=C\nlistener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:SASL_PLAINTEXT
sasl.mechanism.controller.protocol=SCRAM-SHA-256
config.providers=dir\nconfig.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
listener.name.c.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=node";

#[test]
fn node_keeps_its_password_until_it_is_refused_and_then_reads_the_new_one() {
    let user = "millrace.initial.scram.credentials=SCRAM-SHA-256=[name=node,password=old]";
    with_listener(user, |client| async move {
        let dir = std::env::temp_dir().join(format!("millrace-rotation-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let file = dir.join("server.properties");
        let write = |text: &str| fs::write(&file, format!("{NODE} password=\"{text}\";")).unwrap();
        write("old");
        let loaded = load_file(Some(&file), &[], &HostEnvironment { cores: 1, host_name: None });
        let security = loaded.unwrap().config.cluster.unwrap().controller_security;
        let env = client.broker.client.env();
        let address = [HostPort { host: "127.0.0.1".to_owned(), port: 9092 }];
        let works_now_and_after_restart = async || {
            let restarted = after_restart(env, &security).await;
            let now = try_logins(env, &security, &address).await;
            [now, try_logins(env, &restarted, &address).await]
                .map(|it| matches!(it[..], [Answer::Accepted(_)]))
        };
        assert_eq!(works_now_and_after_restart().await, [true, true]);

        fs::write(dir.join("secret"), "mistyped").unwrap();
        write(&format!("${{dir:{}:secret}}", dir.display()));
        assert_eq!(works_now_and_after_restart().await, [true, false]);
        client.alter_users(&[("node", 1, Some(4096))]).await;
        assert_eq!(works_now_and_after_restart().await, [false, false]);
        fs::write(dir.join("secret"), "p").unwrap();
        assert_eq!(works_now_and_after_restart().await, [true, true]);

        let source = security.login_source.as_ref().unwrap();
        assert!(!source.is_unusable());
        fs::remove_file(dir.join("secret")).unwrap();
        assert!(source.is_unusable());
        fs::write(&file, NODE).unwrap();
        assert!(source.is_unusable());
        fs::write(&file, NODE.replace("C:SASL_PLAINTEXT", "C:PLAINTEXT")).unwrap();
        assert!(!source.is_unusable());

        fs::remove_dir_all(&dir).unwrap();
        let failures = client.authentications(AuthenticationResult::Failed);
        assert!(matches!(try_logins(env, &security, &address).await[..], [Answer::Accepted(_)]));
        assert_eq!(client.authentications(AuthenticationResult::Failed), failures);
    });
}
