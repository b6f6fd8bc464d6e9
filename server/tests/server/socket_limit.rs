//! `millrace.socket.memory.bytes`: clients that do not read cannot fill the kernel's memory.

use std::io::{Read, Write};
use std::net::TcpStream;

use millrace_formats::record::builder::{BatchOptions, single_record};

use crate::broker::{Broker, pause, wait_until};
use crate::test_requests::{create_topic, fetch, produce};

const READERS: usize = 16;

/// What waits in each of the broker's sockets to be sent. Bytes.
fn unsent_bytes(broker: &Broker) -> Vec<usize> {
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let sockets = table.lines().map(|line| Vec::from_iter(line.split_whitespace()));
    let own =
        sockets.filter(|it| it[1].ends_with(&format!(":{:04X}", broker.port)) && it[3] == "01");
    own.map(|it| usize::from_str_radix(&it[4][..8], 16).unwrap()).filter(|it| *it > 0).collect()
}

#[test]
fn stalled_readers_share_the_memory_for_sockets() {
    let broker = Broker::start("socket-limit", &["millrace.socket.memory.bytes=1048576"]);
    let client = &mut broker.connect();
    assert_eq!(client.call(&create_topic("a", 1, 1), 7).topics[0].error_code, 0);
    let batch = single_record(BatchOptions::default(), 1, None, Some(&[0; 900_000])).unwrap();
    let response = client.call(&produce("a", -1, 30_000, [(0, batch)]), 9);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    let _readers = [(); READERS].map(|()| {
        let mut reader = broker.connect();
        reader.send(&fetch("a", 1 << 20, [(0, 0)]), 12);
        reader
    });
    wait_until(|| unsent_bytes(&broker).len() == READERS);
    pause(200);
    // The kernel exceeds the limit of a socket by up to one segment.
    let unsent: usize = unsent_bytes(&broker).iter().sum();
    assert!(unsent <= (1 << 20) + READERS * 3 * 65_536, "{unsent}");
}

/// Sends requests without waiting, and counts the responses until the broker has answered all or closed the connection.
fn count_responses(port: u16, frame: &[u8], requests: usize) -> usize {
    let stream = &TcpStream::connect(("127.0.0.1", port)).unwrap();
    let receive = || {
        let (mut stream, mut size) = (stream, [0; 4]);
        stream.read_exact(&mut size)?;
        stream.read_exact(&mut vec![0; u32::from_be_bytes(size) as usize])
    };
    std::thread::scope(|scope| {
        scope.spawn(move || (0..requests).try_for_each(|_| { stream }.write_all(frame)));
        (0..requests).take_while(|_| receive().is_ok()).count()
    })
}

#[test]
fn a_producer_that_has_no_place_to_wait_gets_the_responses_to_all_stored_batches() {
    let limits = ["millrace.socket.memory.bytes=1048576", "millrace.memory.bytes=16777216"];
    let broker = Broker::start("socket-limit-waiting", &limits);
    let client = &mut broker.connect();
    assert_eq!(client.call(&create_topic("a", 1, 1), 7).topics[0].error_code, 0);
    let batch = single_record(BatchOptions::default(), 1, None, Some(&vec![0; 200_000])).unwrap();
    let request = produce("a", -1, 60_000, [(0, batch)]);
    assert_eq!(client.call(&request, 9).responses[0].partition_responses[0].error_code, 0);
    let (port, (_, frame)) = (broker.port, &client.frame(&request, 9));
    let answered: usize = std::thread::scope(|scope| {
        let producers = [(); 80].map(|()| scope.spawn(move || count_responses(port, frame, 5)));
        producers.into_iter().map(|it| it.join().unwrap()).sum()
    });
    let stored = client.call(&request, 9).responses[0].partition_responses[0].base_offset;
    assert_eq!(stored, 1 + answered as i64);
}
