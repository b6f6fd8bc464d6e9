//! Who may connect to a broker process: limits at start-up and changed while it runs, tokens, and the login of the admin port.

mod oauth;
mod provider;
mod quotas;
mod secrets;

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::broker::{Broker, Client};
use crate::test_requests;
use millrace::protocol::messages::ApiVersionsRequest;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};

/// Changes a setting of all brokers.
fn alter(client: &mut Client, name: &str, value: &str) {
    let request = test_requests::alter_config((4, ""), 0, name, Some(value));
    let result = client.call(&request, 1).responses.remove(0);
    assert_eq!(result.error_code, 0, "{:?}", result.error_message);
}

fn is_served(client: &mut Client) -> bool {
    client.send(&ApiVersionsRequest::default(), 3);
    client.receive_frame().is_some()
}

#[test]
fn connection_limits_can_be_changed_while_the_broker_runs() {
    let broker = Broker::start("connections-limits", &["millrace.shards=2"]);
    let mut first = broker.connect();
    assert!(is_served(&mut first) && is_served(&mut broker.connect()));

    alter(&mut first, "max.connections.per.ip", "1");
    assert!(!is_served(&mut broker.connect()), "the first connection counts");
    alter(&mut first, "max.connections.per.ip.overrides", "localhost:100");
    assert!(is_served(&mut broker.connect()));

    // Connections above the total limit wait.
    alter(&mut first, "max.connections", "1");
    let mut waiting: Vec<_> = (0..4).map(|_| broker.connect()).collect();
    broker.wait_for_log("connection limit reached");
    alter(&mut first, "max.connections", "100");
    assert!(waiting.iter_mut().all(is_served));
}

#[test]
fn listener_has_one_limit_of_connections_on_all_shards() {
    const KEY: &str = "listener.name.plaintext.max.connections";
    let settings =
        ["millrace.shards=2", &format!("{KEY}=2"), "listener.name.other.max.connections=0"];
    let broker = Broker::start("connections-listener", &settings);
    let (mut first, mut second) = (broker.connect(), broker.connect());
    assert!(is_served(&mut first) && is_served(&mut second));
    let mut third = broker.connect();
    broker.wait_for_log("connection limit reached");
    third.send(&ApiVersionsRequest::default(), 3);
    crate::broker::pause(300);
    third.stream.set_nonblocking(true).unwrap();
    assert!(third.stream.peek(&mut [0]).is_err(), "the third connection waits");
    third.stream.set_nonblocking(false).unwrap();
    drop(second);
    assert!(third.receive_frame().is_some());
    alter(&mut first, KEY, "3");
    assert!(is_served(&mut broker.connect()));
}

#[test]
fn backlog_limits_the_connections_that_wait_to_be_accepted() {
    let broker = Broker::start("connections-backlog", &["socket.listen.backlog.size=1"]);
    let process = Pid::from_child(&broker.process);
    kill_process(process, Signal::STOP).unwrap();
    // The shard accepts connections until the signal has reached all threads.
    waitpid(Some(process), WaitOptions::UNTRACED).unwrap();
    // The kernel ignores further attempts to connect. By default, all of them would succeed.
    let address = SocketAddr::from(([127, 0, 0, 1], broker.port));
    let connect = |_| TcpStream::connect_timeout(&address, Duration::from_millis(200));
    let results: Vec<_> = (0..5).map(connect).collect();
    kill_process(process, Signal::CONT).unwrap();
    assert!(results.iter().any(Result::is_err), "{results:?}");
}
