//! Signals, and what a supervisor learns during the start.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::broker::{Broker, unused_port};
use crate::controllers::{settings, texts, unfenced};

fn send_harmless_signals(node: &Broker) {
    for (signal, name) in [
        (Signal::HUP, "HUP"),
        (Signal::QUIT, "QUIT"),
        (Signal::USR1, "USR1"),
        (Signal::USR2, "USR2"),
    ] {
        kill_process(Pid::from_child(&node.process), signal).unwrap();
        node.wait_for_log(&format!("ignoring SIG{name}"));
    }
}

#[test]
fn only_termination_signals_stop_a_running_broker() {
    let mut node = Broker::start("signals", &[]);
    send_harmless_signals(&node);
    assert_eq!(unfenced(&node), [1]);
    node.terminate();
    assert!(node.process.wait().unwrap().success());
    node.wait_for_log("shutting down after SIGTERM");
}

#[test]
fn signals_are_handled_while_the_configuration_is_read() {
    // The command lasts as long as the broker.
    let prelude = "export RACK_COMMAND='while echo; do sleep 0.2; done'; set -- --container \"$@\"";
    let mut node = Broker::spawn_after(prelude, "early-signals", &[]);
    node.wait_for_log("is starting");
    send_harmless_signals(&node);
    node.terminate();
    assert!(node.process.wait().unwrap().success(), "{}", node.log());
}

#[test]
fn first_node_of_a_cluster_tells_its_supervisor_what_it_waits_for() {
    let path = std::env::temp_dir().join(format!("millrace-notify-{}", std::process::id()));
    drop(std::fs::remove_file(&path));
    let supervisor = UnixDatagram::bind(&path).unwrap();
    supervisor.set_read_timeout(Some(Duration::from_mins(1))).unwrap();
    let await_line = |line: &str| {
        let mut buffer = [0; 512];
        let mut messages = (0..120).map(|_| {
            let bytes = supervisor.recv(&mut buffer).unwrap();
            String::from_utf8_lossy(&buffer[..bytes]).into_owned()
        });
        messages.find(|message| message.lines().any(|it| it == line)).expect(line)
    };
    let ports = [unused_port(), unused_port()];
    let prelude =
        format!("export NOTIFY_SOCKET={} WATCHDOG_USEC=30000000 WATCHDOG_PID=$$", path.display());
    let own = settings(0, &ports);
    let roles = vec!["process.roles=broker", "listeners=PLAINTEXT://127.0.0.1:0"];
    let broker = Broker::spawn_after(&prelude, "supervised-broker", &[texts(&own), roles].concat());
    assert!(await_line("READY=1").contains("STATUS=waiting for the controllers"));
    drop(broker);
    let _first = Broker::spawn_after(&prelude, "supervised-0", &texts(&own));
    assert!(await_line("READY=1").contains("STATUS=waiting for the controllers"));
    await_line("WATCHDOG=1");
    let _second = Broker::spawn("supervised-1", &texts(&settings(1, &ports)));
    await_line("STATUS=");
    await_line("READY=1");
    std::fs::remove_file(path).unwrap();
}
