//! Tests of ACLs and the audit log, with a simulated broker that has the standard authorizer.

use std::future::Future;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};

use millrace_config::dynamic::ServerProperties;
use millrace_config::{HostEnvironment, load};
use millrace_engine::boot::EngineSettings;
use millrace_formats::types::Nanos;
use millrace_io::sim::Sim;
use millrace_metadata::MetadataImage;
use millrace_metadata::acl::{self, ALL, ALLOW, DENY, Hosts, LITERAL, PREFIXED};
use millrace_metadata::image_builder::ImageBuilder;
use millrace_metadata::topic_config::TopicConfig;

use super::{Operation, Resource};
use crate::api::simulated_broker::{self, Client};
use crate::api::{Peer, Principal, dispatch};
use crate::protocol::frame::{SIZE_BYTES, request_frame};
use crate::protocol::messages as m;
use crate::protocol::{ApiKey, ErrorCode};

type Acl = m::create_acls::CreateAclsRequestCreation;

const READ: i8 = Operation::Read as i8;
const WRITE: i8 = Operation::Write as i8;
const PROPERTIES: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
    super.users=User:admin; Group:alice\n";

/// Runs `test` as a super user.
fn run<F>(sim: &Sim, properties: &str, test: impl FnOnce(Client) -> F + 'static)
where
    F: Future<Output = ()> + 'static,
{
    let host = HostEnvironment { cores: 1, host_name: None };
    let config = load(format!("{PROPERTIES}{properties}").as_bytes(), &[], &host).unwrap().config;
    let config = Arc::new(config);
    let settings = EngineSettings {
        memory_bytes: 32 << 20,
        wal_bytes: 16 << 20,
        broker_config: Arc::new(ServerProperties(Arc::clone(&config))),
        ..EngineSettings::single_node(1, "/data".into(), TopicConfig::default())
    };
    simulated_broker::run(sim, settings, config, None, |client| test(client.as_user("admin")));
}

/// An ACL of a topic, for all hosts. A name that ends with a dot is a prefix.
fn topic_acl(permission_type: i8, user: &str, operation: i8, name: &str) -> Acl {
    Acl {
        resource_type: 2,
        resource_name: name.into(),
        resource_pattern_type: if name.ends_with('.') { PREFIXED } else { LITERAL },
        principal: format!("User:{user}").into(),
        host: "*".into(),
        operation,
        permission_type,
    }
}

fn any_acl() -> m::DescribeAclsRequest {
    m::DescribeAclsRequest {
        resource_type_filter: acl::ANY,
        resource_name_filter: None,
        pattern_type_filter: acl::ANY,
        principal_filter: None,
        host_filter: None,
        operation: acl::ANY,
        permission_type: acl::ANY,
    }
}

impl Client {
    fn as_user(&self, user: &str) -> Self {
        let (address, principal) = ("10.1.2.3:4000".parse().ok(), Principal { name: user.into() });
        let peer = Peer::new(address, "PLAINTEXT".into(), Some(principal));
        Self { broker: Rc::clone(&self.broker), peer: Rc::new(peer) }
    }

    async fn create_acls(&self, creations: Vec<Acl>) -> Vec<i16> {
        let response = self.send(&m::CreateAclsRequest { creations }).await;
        response.results.iter().map(|result| result.error_code).collect()
    }

    fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.broker.authorizer.as_ref().unwrap().is_allowed(&self.peer, operation, resource)
    }
}

/// Decides by reading every entry.
fn is_allowed_by_scan(
    image: &MetadataImage,
    user: &str,
    operation: i8,
    topic: &str,
) -> Option<bool> {
    let of_topic = image.access.acls.values().filter(|entry| match entry.pattern_type {
        LITERAL => entry.resource_name == topic || entry.resource_name == "*",
        _ => topic.starts_with(entry.resource_name.as_str()),
    });
    of_topic.clone().next()?;
    let own = of_topic.filter(|entry| {
        [user, "*"].contains(&&entry.principal[5..]) && [operation, ALL].contains(&entry.operation)
    });
    Some(own.map(|entry| entry.permission_type).min() == Some(ALLOW))
}

#[test]
fn decisions_follow_random_changes_of_the_acls() {
    const NAMES: [&str; 9] = ["a", "a.", "a.a", "a.a.", "a.a.b", "a.b.", "a.é.", "b.", "*"];
    for default in [false, true] {
        let properties = format!("allow.everyone.if.no.acl.found={default}");
        run(&Sim::new(1), &properties, move |admin| async move {
            let pick = |count: usize| (admin.broker.random() % count as u128) as usize;
            // The connections outlive the changes, so that what they were granted must be revoked.
            let users = ["alice", "bob"].map(|user| (user, admin.as_user(user)));
            for _ in 0..150 {
                let (user, name) = (["alice", "bob", "*"][pick(3)], NAMES[pick(NAMES.len())]);
                if pick(2) == 0 {
                    let filter = m::DescribeAclsRequest {
                        resource_name_filter: Some(name.into()),
                        ..any_acl()
                    };
                    admin.send(&m::DeleteAclsRequest { filters: vec![filter] }).await;
                } else {
                    let (permission, operation) =
                        ([ALLOW, ALLOW, DENY][pick(3)], [READ, WRITE, ALL][pick(3)]);
                    let acl = topic_acl(permission, user, operation, name);
                    assert_eq!(admin.create_acls(vec![acl]).await, [0]);
                }
                let image = admin.broker.image();
                for topic in NAMES.into_iter().chain(["", "a.a.c", "a.c", "a.è", "a.é.x", "c"]) {
                    for (user, client) in &users {
                        for operation in [Operation::Read, Operation::Write] {
                            let expected = is_allowed_by_scan(&image, user, operation as i8, topic);
                            let actual = client.may(operation, Resource::Topic(topic));
                            assert_eq!(actual, expected.unwrap_or(default), "{user} {topic}");
                        }
                    }
                    assert!(admin.may(Operation::Write, Resource::Topic(topic)));
                }
            }
        });
    }
}

/// CVE-2024-27309: Kafka lost denials in a migration.
#[test]
fn acls_are_the_same_after_a_crash_and_in_a_snapshot() {
    async fn expect_acls(admin: Client) {
        let alice = admin.as_user("alice");
        assert!(alice.may(Operation::Read, Resource::Topic("a.public")));
        assert!(!alice.may(Operation::Read, Resource::Topic("a.secret")));
        assert!(!alice.may(Operation::Write, Resource::Topic("a.public")));
        assert_eq!(admin.send(&any_acl()).await.resources.len(), 2);
        let (image, mut replayed) =
            (admin.broker.image(), ImageBuilder::new(&MetadataImage::default()));
        image.to_records().into_iter().for_each(|record| replayed.apply(record).unwrap());
        assert_eq!(replayed.image().access, image.access);
    }
    let sim = Sim::new(1);
    run(&sim, "", |admin| async move {
        let acls = [
            (ALLOW, READ, "a."),
            (ALLOW, WRITE, "a."),
            (DENY, READ, "a.secret"),
            (ALLOW, READ, "a."),
        ];
        let acls = acls
            .map(|(permission, operation, name)| topic_acl(permission, "alice", operation, name));
        assert_eq!(admin.create_acls(acls.to_vec()).await, [0; 4]);
        assert_eq!(admin.broker.image().access.acls.len(), 3);
        let filters = vec![m::DescribeAclsRequest { operation: WRITE, ..any_acl() }; 2];
        let deleted = admin.send(&m::DeleteAclsRequest { filters }).await;
        assert!(deleted.filter_results.iter().all(|result| result.matching_acls.len() == 1));
        expect_acls(admin).await;
    });
    sim.kill();
    run(&sim, "", expect_acls);
}

#[test]
fn hosts_match_as_in_kafka() {
    for (pattern, client, expected) in [
        ("10.1.2.3", "10.1.2.3:1", Some(true)),
        ("10.1.2.3", "[::ffff:10.1.2.3]:1", Some(true)),
        ("10.1.2.3", "10.1.2.4:1", Some(false)),
        ("0:0:0:0:0:0:0:1", "[::1]:1", Some(true)),
        ("fe80:0:0:0:0:0:0:1%2", "[fe80::1%2]:1", Some(true)),
        ("10.1.2.0/23", "10.1.3.255:1", Some(true)),
        ("10.1.2.0/24", "10.1.3.0:1", Some(false)),
        ("010.1.2.3/32", "10.1.2.3:1", Some(true)),
        ("0.0.0.0/0", "200.1.2.3:1", Some(true)),
        ("0.0.0.0/0", "[::1]:1", Some(false)),
        ("2001:db8::/32", "[2001:db8:ffff::1]:1", Some(true)),
        ("2001:db8::/33", "[2001:db8:ffff::1]:1", Some(false)),
        ("::/0", "10.1.2.3:1", Some(false)),
        ("::1", "[::1]:1", None),
        ("localhost", "127.0.0.1:1", None),
        ("10.1.2.3/33", "10.1.2.3:1", None),
        ("10.1.2.3/+8", "10.1.2.3:1", None),
        ("10.1.2/8", "10.1.2.3:1", None),
    ] {
        let actual = Hosts::parse(pattern).map(|hosts| hosts.contains(client.parse().unwrap()));
        assert_eq!(actual, expected, "{pattern} {client}");
    }
}

#[test]
fn ranges_of_addresses_need_their_metadata_version() {
    run(&Sim::new(1), "", |admin| async move {
        let from =
            |host: &str, name| Acl { host: host.into(), ..topic_acl(ALLOW, "alice", READ, name) };
        let acls =
            vec![from("10.0.0.0/8", "near"), from("11.0.0.0/8", "far"), from("10.0.0.0/40", "far")];
        if admin.broker.image().features.metadata_version() < 32 {
            assert_eq!(
                admin.create_acls(acls.clone()).await,
                [ErrorCode::UnsupportedVersion.code(); 3]
            );
            let update = m::update_features::UpdateFeaturesRequestFeatureUpdate {
                feature: "metadata.version".into(),
                max_version_level: 32,
                upgrade_type: 1,
                ..Default::default()
            };
            let request =
                m::UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
            assert_eq!(admin.send(&request).await.error_code, 0);
        }
        assert_eq!(admin.create_acls(acls).await, [0, 0, ErrorCode::InvalidRequest.code()]);
        let may_read = |topic| admin.as_user("alice").may(Operation::Read, Resource::Topic(topic));
        assert!(may_read("near") && !may_read("far"));
    });
}

#[test]
fn many_acls_cost_producers_and_consumers_no_allocation() {
    run(&Sim::new(1), "", |admin| async move {
        let acls = |count| {
            (0..count)
                .map(|n| topic_acl(ALLOW, "alice", ALL, &format!("sales-department-team-{n}.")))
                .collect()
        };
        assert_eq!(admin.create_acls(acls(10_001)).await[0], ErrorCode::PolicyViolation.code());
        assert_eq!(admin.create_acls(acls(10_000)).await, [0; 10_000]);
        let alice = admin.as_user("alice");
        let decide = || {
            assert!(
                alice.may(Operation::Write, Resource::Topic("sales-department-team-5000.orders"))
            );
            assert!(
                alice.may(Operation::Read, Resource::Topic("sales-department-team-5000.orders"))
            );
            assert!(!alice.may(Operation::Read, Resource::Topic("sales-department-team-5000")));
            assert!(alice.may(Operation::Write, Resource::AnyTopic));
        };
        decide();
        assert_eq!(allocation_counter::measure(decide).count_total, 0);
    });
}

struct Log(Sender<Vec<u8>>);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send(bytes.to_vec()).map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn audit_log_names_denials_and_changes_and_counts_a_flood() {
    let (sender, lines) = channel();
    let log =
        tracing_subscriber::fmt().with_ansi(false).with_env_filter("kafka.authorizer.logger=info");
    let log = log.with_writer(move || Log(sender.clone())).finish();
    // With a single subscriber, the first thread that reaches a line decides for all whether it is logged, and other tests have none.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
    tracing::subscriber::with_default(log, || {
        run(&Sim::new(1), "", |admin| async move {
            admin.create_acls(vec![topic_acl(ALLOW, "bob", READ, "orders")]).await;
            admin.create_topic("hidden").await;
            let (flood, bob) = (admin.as_user("flood"), admin.as_user("bob"));
            // A list omits what the client may not see, which is no denial.
            let all = m::MetadataRequest { topics: None, ..Default::default() };
            assert_eq!(bob.send(&all).await.topics, []);
            for _ in 0..50 {
                flood.send(&any_acl()).await;
            }
            bob.create_topic("a\nb").await;
            let request = m::DeleteGroupsRequest { groups_names: vec!["abandoned".into()] };
            let frame = request_frame(&request, 2, 7, None).unwrap().into_bytes();
            drop(dispatch(&admin.service(), &admin.peer, frame.slice(SIZE_BYTES..), Nanos(0)));
            assert_eq!(admin.broker.metrics.counters().denials(), 51);
            admin.sleep_ms(11_000).await;
        });
    });
    let text = String::from_utf8(lines.try_iter().flatten().collect()).unwrap();
    let bob = r#"principal="User:bob" host=10.1.2.3 client_id="test" request=CreateTopics"#;
    for (expected, count) in [
        (r#"result=ok subjects=[Allow "User:bob" from "*" Read on Topic:Literal:"orders"]"#, 1),
        (&format!(r#"denied {bob} operation=Create resource=Topic:"a\nb""#), 1),
        (&format!("administrative {bob} result=TOPIC_AUTHORIZATION_FAILED"), 1),
        (r#"result=unknown subjects=["abandoned"]"#, 1),
        (r#"denied principal="User:flood""#, 20),
        (r#"suppressed principal="User:flood" denied=30 administrative=0"#, 1),
        ("\n", 26),
    ] {
        assert_eq!(text.matches(expected).count(), count, "{expected} in {text}");
    }
}

#[test]
fn one_request_can_have_ten_thousand_small_acls_or_filters() {
    run(&Sim::new(1), "", |admin| async move {
        let names = || (0..10_000).map(|index| format!("{index}"));
        let creations = names().map(|name| topic_acl(ALLOW, "a", READ, &name)).collect();
        let results = admin.send(&m::CreateAclsRequest { creations }).await.results;
        assert_eq!(results.iter().filter(|it| it.error_code == 0).count(), 10_000);
        assert_eq!(admin.broker.image().access.acls.len(), 10_000);
        // Each filter is compared with every ACL, so the ACLs are deleted first.
        admin.send(&m::DeleteAclsRequest { filters: vec![any_acl()] }).await;
        assert_eq!(admin.broker.image().access.acls.len(), 0);
        let deleted = admin.send(&m::DeleteAclsRequest { filters: vec![any_acl(); 10_000] }).await;
        assert_eq!(deleted.filter_results.iter().filter(|it| it.error_code == 0).count(), 10_000);
    });
}

#[test]
fn denial_of_an_alias_is_found_for_the_controllers_until_both_names_have_it() {
    run(&Sim::new(1), "", |admin| async move {
        let client = admin.as_user("é");
        client.peer.name_forms.set(["é", "Ã©"].map(str::to_owned)).unwrap();
        let authorizer = admin.broker.authorizer.as_ref().unwrap();
        let is_refused = |api| authorizer.denies_only_alias(&client.peer, api);
        admin.create_acls(vec![topic_acl(ALLOW, "é", ALL, "a")]).await;
        assert!(client.may(Operation::Write, Resource::AnyTopic));
        admin.create_acls(vec![topic_acl(DENY, "Ã©", ALL, "a")]).await;
        assert!(!client.may(Operation::Write, Resource::AnyTopic));
        assert!(is_refused(ApiKey::DeleteTopics) && !is_refused(ApiKey::CreateAcls));
        admin.create_acls(vec![topic_acl(DENY, "é", ALL, "a")]).await;
        assert!(!is_refused(ApiKey::DeleteTopics));
    });
}
