//! Registration and heartbeats with a controller that gives prepared answers.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use millrace_config::{HostEnvironment, load};
use millrace_formats::codec::Message;
use millrace_io::Env;
use millrace_io::event::race;
use millrace_metadata::MetadataImage;
use millrace_metadata::cluster::BrokerImage;
use millrace_metadata::image_builder::ImageBuilder;
use millrace_metadata::record::{self, RegisterBroker};

use super::*;
use crate::cluster::connection::HostPort;
use crate::cluster::controlled_shutdown::ControlledShutdown;
use crate::cluster::test_node::{client_of, leader_of, on_shard, start_node};
use crate::protocol::ApiKey;
use crate::protocol::frame::response_frame;
use crate::protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationResponse,
};

/// The error codes of successive registrations; the last one is repeated.
type Answers = Rc<RefCell<VecDeque<ErrorCode>>>;

/// Starts a controller. It lets brokers shut down with their third heartbeat.
async fn start_controller(env: &Env, answers: &[ErrorCode]) -> HostPort {
    let answers = Answers::new(RefCell::new(answers.iter().copied().collect()));
    let heartbeats = Cell::new(0);
    start_node(env, move |header, mut reader| match header.api {
        ApiKey::Fetch => Some(response_frame(header, &leader_of(None)).unwrap()),
        ApiKey::BrokerRegistration => {
            let mut answers = answers.borrow_mut();
            let error =
                if answers.len() > 1 { answers.pop_front() } else { answers.front().copied() };
            let error_code = error.unwrap().code();
            let response =
                BrokerRegistrationResponse { error_code, broker_epoch: 5, ..Default::default() };
            Some(response_frame(header, &response).unwrap())
        }
        _ => {
            let request = BrokerHeartbeatRequest::decode(header.version, &mut reader).unwrap();
            heartbeats.set(heartbeats.get() + 1);
            let response = BrokerHeartbeatResponse {
                is_caught_up: true,
                is_fenced: request.want_fence,
                should_shut_down: request.want_shut_down && heartbeats.get() > 2,
                ..Default::default()
            };
            Some(response_frame(header, &response).unwrap())
        }
    })
    .await
}

fn member(env: &Env, controller: HostPort, timeout_ms: u64) -> (Member, ControlledShutdown) {
    let properties = "process.roles=broker\nnode.id=4\ncontroller.listener.names=CONTROLLER\n\
                      listeners=PLAINTEXT://127.0.0.1:9092\n\
                      controller.quorum.bootstrap.servers=127.0.0.1:1\n";
    let host = HostEnvironment { cores: 1, host_name: None };
    let loaded = load(properties.as_bytes(), &[], &host).unwrap();
    let cluster = ClusterConfig {
        controllers: vec![controller],
        registration_timeout_ms: timeout_ms,
        heartbeat_interval_ms: 50,
        ..loaded.config.cluster.clone().unwrap()
    };
    let client = client_of(env);
    let settings = MemberSettings {
        config: Arc::new(loaded.config),
        node_id: 4,
        rack: None,
        cluster_id: "mine".to_owned(),
        endpoints: Vec::new(),
        previous_broker_epoch: -1,
        flushed_broker_epoch: -1,
        disk_epoch: -1,
        cluster,
    };
    let (shutdown, request) = ControlledShutdown::new();
    (Member::new(client, settings, request), shutdown)
}

fn register(answers: &'static [ErrorCode], timeout_ms: u64) -> Result<i64, JoinError> {
    on_shard(move |env| async move {
        let controller = start_controller(&env, answers).await;
        member(&env, controller, timeout_ms).0.register().await
    })
}

#[test]
fn registration_waits_until_the_old_session_has_ended() {
    let answers = &[ErrorCode::DuplicateBrokerRegistration, ErrorCode::None];
    assert_eq!(register(answers, 60_000), Ok(5));
}

#[test]
fn registration_that_is_replaced_before_its_first_heartbeat_is_repeated() {
    let registered = on_shard(|env| async move {
        let epoch = Cell::new(4);
        let controller = start_node(&env, move |header, mut reader| match header.api {
            ApiKey::Fetch => response_frame(header, &leader_of(None)).ok(),
            ApiKey::BrokerRegistration => {
                epoch.set(epoch.get() + 1);
                let response =
                    BrokerRegistrationResponse { broker_epoch: epoch.get(), ..Default::default() };
                response_frame(header, &response).ok()
            }
            _ => {
                let request = BrokerHeartbeatRequest::decode(header.version, &mut reader).unwrap();
                assert!(request.want_fence);
                let is_replaced = request.broker_epoch != 6;
                let error = if is_replaced { ErrorCode::StaleBrokerEpoch } else { ErrorCode::None };
                let response =
                    BrokerHeartbeatResponse { error_code: error.code(), ..Default::default() };
                response_frame(header, &response).ok()
            }
        });
        let (member, _shutdown) = member(&env, controller.await, 60_000);
        member.register().await
    });
    assert_eq!(registered, Ok(6));
}

#[test]
fn final_errors_name_the_cause_and_the_remedy() {
    for (answer, expected) in [
        (&[ErrorCode::InconsistentClusterId], "belong to cluster mine"),
        (&[ErrorCode::DuplicateBrokerRegistration], "node.id=4: stop it"),
        (&[ErrorCode::UnsupportedVersion], "transaction.version=3 (supported: 0 to 2)"),
        (&[ErrorCode::InvalidRegistration], "must not be copied"),
        (&[ErrorCode::ClusterAuthorizationFailed], "super.users"),
        (&[ErrorCode::UnknownServerError], "UNKNOWN_SERVER_ERROR"),
    ] {
        let error = register(answer, 100).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn shutdown_waits_for_the_controller() {
    let is_allowed = on_shard(|env| async move {
        let controller = start_controller(&env, &[ErrorCode::None]).await;
        let (member, shutdown) = member(&env, controller, 1_000);
        member.is_recovered.set(true);
        let member = Rc::new(member);
        let sender = Rc::clone(&member);
        env.spawn(async move { sender.send_heartbeats().await });
        while member.is_fenced.get() {
            member.pause(1).await;
        }
        shutdown.request();
        member.pause(1_000).await;
        shutdown.wait(Duration::ZERO)
    });
    assert!(is_allowed);
}

#[test]
fn suspended_broker_is_fenced_until_it_serves_again() {
    on_shard(|env| async move {
        let controller = start_controller(&env, &[ErrorCode::None]).await;
        let (member, _shutdown) = member(&env, controller, 1_000);
        member.is_recovered.set(true);
        let member = Rc::new(member);
        let sender = Rc::clone(&member);
        env.spawn(async move { sender.send_heartbeats().await });
        for is_suspended in [false, true, false] {
            let _was_suspended = member.client.signals().suspension.replace(is_suspended);
            member.pause(1_000).await;
            assert_eq!(member.is_fenced.get(), is_suspended);
        }
    });
}

#[test]
fn broker_reports_new_metadata_at_once_only_while_another_one_shuts_down() {
    for (in_controlled_shutdown, fenced, is_early) in
        [(true, false, true), (true, true, false), (false, false, false)]
    {
        let waited_ms = on_shard(move |env| async move {
            let controller = start_controller(&env, &[ErrorCode::None]).await;
            let (member, _shutdown) = member(&env, controller, 1_000);
            let (sent, mut image) = (member.status(), MetadataImage::default());
            let other = RegisterBroker { in_controlled_shutdown, fenced, ..Default::default() };
            let other = Arc::new(BrokerImage::from_record(other));
            Arc::make_mut(&mut image.cluster).brokers.insert(0, other);
            image.provenance.offset = 7;
            member.client.set_image(Arc::new(image));
            let start = env.now();
            member.await_next_heartbeat(&sent, 2_000).await;
            env.now().ms_since(start)
        });
        assert_eq!(waited_ms < 2_000, is_early, "{in_controlled_shutdown} {fenced}");
    }
}

#[test]
fn shutdown_does_not_wait_a_whole_session_for_controllers_that_have_stopped() {
    let is_allowed = on_shard(|env| async move {
        let stopped = HostPort { host: "127.0.0.1".to_owned(), port: 1 };
        let (member, shutdown) = member(&env, stopped, 1_000);
        let member = Rc::new(member);
        let sender = Rc::clone(&member);
        shutdown.request();
        env.spawn(async move { sender.send_heartbeats().await });
        member.pause(member.settings.cluster.session_timeout_ms * 2 / 3).await;
        shutdown.wait(Duration::ZERO)
    });
    assert!(is_allowed);
}

#[test]
fn broker_reports_a_cordon_at_once() {
    let waited_ms = on_shard(|env| async move {
        let controller = start_controller(&env, &[ErrorCode::None]).await;
        let (member, _shutdown) = member(&env, controller, 1_000);
        let (sent, mut builder) = (member.status(), ImageBuilder::new(&MetadataImage::default()));
        let (name, value) = ("cordoned.log.dirs".into(), Some("*".into()));
        let cordon = record::Config { resource_type: 4, resource_name: "4".into(), name, value };
        builder.apply(cordon.into()).unwrap();
        member.client.set_image(Arc::new(builder.image().clone()));
        let start = env.now();
        member.await_next_heartbeat(&sent, 2_000).await;
        env.now().ms_since(start)
    });
    assert!(waited_ms < 200, "{waited_ms}");
}

#[test]
fn heartbeats_are_frequent_only_during_a_short_session() {
    for (short_session_ms, expected) in [(0, 3), (4_000, 10)] {
        let count = on_shard(move |env| async move {
            let count = Rc::new(Cell::new(0));
            let received = Rc::clone(&count);
            let controller = start_node(&env, move |header, _| {
                if header.api == ApiKey::Fetch {
                    return response_frame(header, &leader_of(None)).ok();
                }
                received.set(received.get() + 1);
                let response = BrokerHeartbeatResponse {
                    is_caught_up: true,
                    short_session_ms,
                    ..Default::default()
                };
                response_frame(header, &response).ok()
            });
            let (mut member, _shutdown) = member(&env, controller.await, 1_000);
            member.settings.cluster.heartbeat_interval_ms = 2_000;
            race(member.send_heartbeats(), member.pause(4_900)).await;
            count.get()
        });
        assert_eq!(count, expected);
    }
}
