//! When a broker is fenced before its session expires, and when it is not.

use std::future::Future;

use millrace_engine::io::network::{ListenSocket, Network};
use millrace_engine::io::sim::SimEnv;
use millrace_engine::metadata::record::{Endpoint, RegisterBroker};

use super::*;
use crate::cluster::test_node::on_shard;

const ID: NodeId = 4;
const EPOCH: i64 = 17;

/// A controller, and a broker that accepts no connection itself, like a paused process.
struct Scene {
    fencing: Rc<EarlyFencing<SimEnv>>,
    listener: Option<<SimEnv as Network>::Listener>,
    /// The broker's end of the connection with its heartbeats.
    client: SocketAddr,
}

/// Returns whether the session was ended. With `is_reachable`, the broker listens when it is unfenced.
fn is_ended<F: Future<Output = Scene>>(
    is_reachable: bool,
    events: impl FnOnce(Scene) -> F + 'static,
) -> bool {
    let ended = on_shard(|env| async move {
        let ended = Rc::new(RefCell::new(Vec::new()));
        let log = Rc::clone(&ended);
        let fencing = EarlyFencing::new(env.clone(), move |id, epoch| {
            log.borrow_mut().push((id, epoch));
            Box::pin(async {})
        });
        let listener = env.listen("127.0.0.1:0".parse().unwrap(), 64).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let listener = is_reachable.then_some(listener);
        let broker = BrokerImage::from_record(RegisterBroker {
            broker_id: ID,
            broker_epoch: EPOCH,
            end_points: vec![Endpoint { host: "127.0.0.1".into(), port, ..Endpoint::default() }],
            fenced: false,
            ..RegisterBroker::default()
        });
        fencing.on_brokers([&broker].into_iter());
        fencing.pause(1_000).await;
        let scene =
            events(Scene { fencing, listener, client: "127.0.0.1:7".parse().unwrap() }).await;
        scene.fencing.pause(60_000).await;
        ended.take()
    });
    assert!(ended.iter().all(|session| *session == (ID, EPOCH)), "{ended:?}");
    !ended.is_empty()
}

#[test]
fn closed_connection_ends_the_session_only_if_a_known_address_stops_accepting() {
    for (is_reachable, is_killed, expected) in
        [(true, true, true), (true, false, false), (false, true, false)]
    {
        let events = move |mut scene: Scene| async move {
            scene.fencing.on_heartbeat(ID, EPOCH, Some(scene.client));
            scene.fencing.on_disconnect(scene.client);
            // The kernel closes the sockets of a process one after the other.
            scene.fencing.pause(100).await;
            scene.listener.take_if(|_| is_killed);
            scene
        };
        assert_eq!(is_ended(is_reachable, events), expected, "{is_reachable} {is_killed}");
    }
}

#[test]
fn heartbeats_on_another_connection_keep_the_session() {
    assert!(!is_ended(true, |mut scene| async move {
        scene.listener = None;
        scene.fencing.on_heartbeat(ID, EPOCH, Some(scene.client));
        scene.fencing.on_disconnect(scene.client);
        scene.fencing.on_heartbeat(ID, EPOCH, "127.0.0.1:8".parse().ok());
        scene
    }));
}

#[test]
fn new_active_controller_ends_the_sessions_of_brokers_that_refuse_connections() {
    for is_killed in [false, true] {
        let events = move |mut scene: Scene| async move {
            scene.listener.take_if(|_| is_killed);
            scene.fencing.on_activation(None);
            scene
        };
        assert_eq!(is_ended(true, events), is_killed);
    }
}

#[test]
fn process_with_the_same_log_directory_does_not_replace_a_running_one() {
    for (has_heartbeats, is_listening, expected) in
        [(false, false, true), (true, false, false), (false, true, false)]
    {
        let events = move |mut scene: Scene| async move {
            scene.fencing.on_heartbeat(ID, EPOCH, has_heartbeats.then_some(scene.client));
            scene.listener.take_if(|_| !is_listening);
            scene.fencing.on_successor(ID, EPOCH).await;
            scene
        };
        assert_eq!(is_ended(true, events), expected, "{has_heartbeats} {is_listening}");
    }
}
