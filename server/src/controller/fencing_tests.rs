//! When a broker is fenced before its session expires, and when it is not.

use std::future::Future;

use millrace_io::sim::{Sim, Wire};
use millrace_metadata::record::{Endpoint, RegisterBroker};

use super::*;

const ID: NodeId = 4;
const EPOCH: i64 = 17;

/// A controller, and a broker that accepts no connection itself, like a paused process.
struct Scene {
    sim: Rc<Sim>,
    fencing: Rc<EarlyFencing>,
    listener: Option<millrace_io::EnvListener>,
    /// Another endpoint of the broker, on which nothing listens at first.
    late: SocketAddr,
    /// The broker's end of the connection with its heartbeats.
    client: SocketAddr,
}

/// Returns whether the session was ended. With `is_reachable`, the broker listens when it is unfenced.
fn is_ended<F: Future<Output = Scene>>(
    is_reachable: bool,
    events: impl FnOnce(Scene) -> F + 'static,
) -> bool {
    let machine = Rc::new(Sim::new(1));
    let (sim, env) = (Rc::clone(&machine), machine.env(0));
    let ended = machine.run(async move {
        let ended = Rc::new(RefCell::new(Vec::new()));
        let log = Rc::clone(&ended);
        let fencing = EarlyFencing::new(env.clone(), move |id, epoch| {
            log.borrow_mut().push((id, epoch));
            Box::pin(async {})
        });
        let listener = env.listen("127.0.0.1:0".parse().unwrap(), 64).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let listener = is_reachable.then_some(listener);
        let late: SocketAddr = "127.0.0.1:9092".parse().unwrap();
        let endpoint = |port| Endpoint { host: "127.0.0.1".into(), port, ..Endpoint::default() };
        let broker = BrokerImage::from_record(RegisterBroker {
            broker_id: ID,
            broker_epoch: EPOCH,
            end_points: vec![
                endpoint(port),
                Endpoint { name: "LATE".into(), ..endpoint(late.port()) },
            ],
            fenced: false,
            ..RegisterBroker::default()
        });
        fencing.on_brokers([&broker].into_iter());
        fencing.pause(1_000).await;
        let client = "127.0.0.1:7".parse().unwrap();
        let scene = events(Scene { sim, fencing, listener, late, client }).await;
        scene.fencing.pause(60_000).await;
        ended.take()
    });
    let ended = ended.unwrap();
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

/// Adds another broker that sends heartbeats. Unless it `accepts` probes, a firewall rejects them.
async fn add_witness(scene: &Scene, accepts: bool) {
    let (env, address) = (scene.fencing.env.clone(), "127.0.0.1:9093".parse().unwrap());
    let (addresses, heartbeats_from) = (vec![address], "127.0.0.1:9".parse().ok());
    let witness = Watched { addresses, heartbeats_from, ..Watched::default() };
    scene.fencing.brokers.borrow_mut().insert(ID + 1, witness);
    if accepts {
        let listener = env.listen(address, 64).await.unwrap();
        env.spawn(async move { while listener.accept().await.is_ok() {} });
    }
}

#[test]
fn new_active_controller_ends_the_sessions_of_brokers_that_refuse_connections() {
    for is_killed in [false, true] {
        let events = move |mut scene: Scene| async move {
            scene.listener.take_if(|_| is_killed);
            scene.fencing.on_activation(None);
            add_witness(&scene, true).await;
            scene
        };
        assert_eq!(is_ended(true, events), is_killed);
    }
}

#[test]
fn firewall_that_rejects_all_probes_ends_no_session() {
    for (has_witness, is_disconnected) in [(false, false), (true, false), (true, true)] {
        let events = move |mut scene: Scene| async move {
            scene.listener = None;
            if has_witness {
                add_witness(&scene, false).await;
            }
            if is_disconnected {
                scene.fencing.on_heartbeat(ID, EPOCH, Some(scene.client));
                scene.fencing.on_disconnect(scene.client);
            } else {
                scene.fencing.on_activation(None);
            }
            scene
        };
        assert!(!is_ended(true, events), "{has_witness} {is_disconnected}");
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

#[test]
fn silence_counts_only_against_the_leader_that_has_closed_its_connections() {
    for (lost_leader, expected) in [(Some(ID), true), (Some(ID + 1), false), (None, false)] {
        let events = move |scene: Scene| async move {
            // This network delivers nothing.
            scene.sim.attach(&Wire::new(1), "10.0.0.1".parse().unwrap());
            scene.fencing.on_activation(lost_leader);
            scene
        };
        assert_eq!(is_ended(true, events), expected, "{lost_leader:?}");
    }
}

#[test]
fn endpoint_that_listens_later_than_another_one_keeps_the_session() {
    assert!(!is_ended(true, |mut scene| async move {
        let late = scene.fencing.env.listen(scene.late, 64).await.unwrap();
        scene.fencing.pause(10_000).await;
        scene.listener = Some(late);
        scene.fencing.on_heartbeat(ID, EPOCH, Some(scene.client));
        scene.fencing.on_disconnect(scene.client);
        scene
    }));
}

#[test]
fn broker_without_a_known_address_has_time_for_a_heartbeat_before_it_is_replaced() {
    for is_running in [false, true] {
        let events = move |scene: Scene| async move {
            let heartbeat = async {
                scene.fencing.pause(2_000).await;
                scene.fencing.on_heartbeat(ID, EPOCH, is_running.then_some(scene.client));
            };
            futures_lite::future::zip(scene.fencing.on_successor(ID, EPOCH), heartbeat).await;
            scene
        };
        assert_eq!(is_ended(false, events), !is_running);
    }
}

#[test]
fn successor_of_a_fenced_broker_does_not_wait_for_a_heartbeat() {
    assert!(is_ended(false, |scene| async move {
        let record = RegisterBroker {
            broker_id: ID,
            broker_epoch: EPOCH,
            fenced: true,
            ..RegisterBroker::default()
        };
        scene.fencing.on_brokers([&BrokerImage::from_record(record)].into_iter());
        let began = scene.fencing.env.now();
        scene.fencing.on_successor(ID, EPOCH).await;
        assert_eq!(scene.fencing.env.now().ms_since(began), 0);
        scene
    }));
}
