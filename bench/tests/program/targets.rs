//! Targets that are not brokers, or that stop responding during a run.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use crate::running::RunningBench;
use crate::signal::send_signal;
use crate::support::{StubBroker, TempDir, read_result, run_expecting};

/// Listens on a free port and handles each connection with `handle`, in a thread that runs until the end of the tests.
fn start_listener(handle: fn(TcpStream)) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address").to_string();
    std::thread::Builder::new()
        .spawn(move || listener.incoming().flatten().for_each(handle))
        .expect("a thread");
    address
}

#[test]
fn silent_target_ends_the_run() {
    // Keeps the connections open without responding.
    let address = start_listener(std::mem::forget);
    let text =
        run_expecting(1, &["run", "--bootstrap", &address, "--timeout", "500ms", "--topic", "t"]);
    assert!(text.contains("no response within 0.5 s"), "{text}");
}

#[test]
fn other_protocols_are_recognized() {
    let closing = start_listener(drop);
    let http = start_listener(|mut stream| {
        let mut request = [0; 64];
        if stream.read(&mut request).is_ok() {
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").ok();
        }
    });
    let ssh = start_listener(|mut stream| {
        stream.write_all(b"SSH-2.0-OpenSSH_9.9\r\n").ok();
        stream.read_to_end(&mut Vec::new()).ok();
    });
    let tls = start_listener(|mut stream| {
        stream.read_exact(&mut [0; 4]).ok();
        stream.write_all(&[0x15, 3, 3, 0, 2, 2, 40]).ok();
        stream.read_to_end(&mut Vec::new()).ok();
    });
    // The kernel never chooses this port for another test.
    let unused = "127.0.0.1:1";
    for (address, reason) in [
        (closing.as_str(), "closed the connection"),
        (http.as_str(), "an unknown protocol that starts with `HTTP`"),
        (ssh.as_str(), "starts with `SSH-`"),
        (tls.as_str(), "it uses TLS"),
        (unused, "cannot connect"),
        ("nowhere.invalid:9092", "cannot resolve"),
    ] {
        let text = run_expecting(1, &["run", "--bootstrap", address, "--duration", "1s"]);
        assert!(text.contains(reason), "{address}: {text}");
    }
}

#[test]
fn target_that_fails_during_a_run_leaves_an_incomplete_result() {
    let exit: fn(StubBroker) -> Option<StubBroker> = |_| None;
    let hang: fn(StubBroker) -> Option<StubBroker> = |stub| {
        send_signal("STOP", &stub.child);
        Some(stub)
    };
    for (name, fail, reason) in
        [("target-exits", exit, "closed"), ("target-hangs", hang, "within 4 s")]
    {
        let stub = StubBroker::start(&[]);
        let directory = TempDir::new(name);
        let flags = ["--topic", "t", "--rate", "200", "--timeout", "4s"];
        let mut bench = RunningBench::produce(&stub, &directory, &flags);
        bench.wait_for_records();
        let _stub = fail(stub);
        bench.finish_expecting(4);
        let result = read_result(&directory.0);
        let incomplete_reason = result["incomplete_reason"].as_str().expect("a reason");
        assert!(incomplete_reason.contains(reason), "{incomplete_reason}");
        assert!(result["produce"]["latency_us"]["count"].as_u64().expect("a number") > 50);
    }
}

#[test]
fn verify_reports_discarded_records_as_lost() {
    let stub = StubBroker::start(&[]);
    let flags = ["--topic", "t", "--records", "100", "--duration", "1s", "--retry-timeout", "1s"];
    let text = run_expecting(5, &[&["verify", "--bootstrap", &stub.address][..], &flags].concat());
    assert!(text.contains("lost 100") && !text.contains("no violations"), "{text}");
}
