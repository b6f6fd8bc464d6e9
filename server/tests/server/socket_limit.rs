//! `millrace.socket.memory.bytes`: clients that do not read cannot fill the kernel's memory.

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
