//! Where new replicas go after an operator has cordoned or chosen log directories.

use bytes::Bytes;
use millrace::protocol::messages::{
    self as m, alter_configs, alter_partition_reassignments as reassignments,
    alter_replica_log_dirs, create_partitions,
};
use millrace_metadata::controller::call::ConfigOp;
use rustix::process::{Pid, Signal, kill_process};

use crate::broker::{Broker, Client, unused_port, wait_until};
use crate::controllers::{create_topic, settings, texts};
use crate::test_requests;

const BROKER: i8 = 4;
const CORDONED: &str = "cordoned.log.dirs";

/// Starts node 0, and returns it with its two log directories.
fn start(name: &str, has_quorum: bool) -> (Broker, [String; 2]) {
    let dirs = ["a", "b"].map(|dir| format!("{}/{name}/{dir}", env!("CARGO_TARGET_TMPDIR")));
    let mut all = vec![format!("log.dirs={}", dirs.join(",")), "millrace.shards=2".to_owned()];
    if has_quorum {
        let port = unused_port();
        all.extend(settings(0, &[port]));
        all.push(format!("controller.quorum.voters=0@127.0.0.1:{port}"));
        all.push("millrace.controller.quorum.enable=true".to_owned());
    }
    (Broker::start(name, &texts(&all)), dirs)
}

fn create(client: &mut Client, name: &str) -> i16 {
    client.call(&create_topic(name, 1), 7).topics[0].error_code
}

fn extend(client: &mut Client, count: i32) -> i16 {
    let topic = create_partitions::CreatePartitionsRequestTopic {
        name: "t".into(),
        count,
        assignments: None,
    };
    let request = m::CreatePartitionsRequest {
        topics: vec![topic],
        timeout_ms: 60_000,
        validate_only: false,
    };
    client.call(&request, 3).results[0].error_code
}

fn reassign(client: &mut Client) -> i16 {
    let partitions = vec![reassignments::AlterPartitionReassignmentsRequestPartition {
        partition_index: 0,
        replicas: Some(vec![0]),
    }];
    let topics = vec![reassignments::AlterPartitionReassignmentsRequestTopic {
        name: "t".into(),
        partitions,
    }];
    let request = m::AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    client.call(&request, 0).responses[0].partitions[0].error_code
}

fn cordon_request(op: ConfigOp, paths: &str) -> m::IncrementalAlterConfigsRequest {
    test_requests::alter_config((BROKER, "0"), op as i8, CORDONED, Some(paths))
}

fn change_cordons(client: &mut Client, op: ConfigOp, paths: &str) {
    let response = client.call(&cordon_request(op, paths), 1);
    assert_eq!(response.responses[0].error_code, 0, "{op:?} {paths}: {response:?}");
}

/// Waits until a topic has `total` replicas, and returns how many of them are in `dir`.
fn count_in(client: &mut Client, dir: &str, topic: &str, total: usize) -> usize {
    let mut count = |prefix: &str| {
        let dirs = client.call(&m::DescribeLogDirsRequest { topics: None }, 4).results;
        let topics =
            dirs.iter().filter(|it| it.log_dir.starts_with(prefix)).flat_map(|it| &it.topics);
        topics.filter(|it| it.name == topic).map(|it| it.partitions.len()).sum::<usize>()
    };
    wait_until(|| count("") == total);
    count(dir)
}

#[test]
fn cordon_applies_to_the_next_request() {
    let (node, [first, second]) = start("placement-cordons", true);
    let client = &mut node.connect();
    assert_eq!(create(client, "t"), 0);
    let steps = [
        (ConfigOp::Subtract, first.as_str(), false),
        (ConfigOp::Set, "*", true),
        (ConfigOp::Set, "", false),
        (ConfigOp::Append, &first, false),
        (ConfigOp::Append, &second, true),
        (ConfigOp::Subtract, &first, false),
        (ConfigOp::Set, "*", true),
        (ConfigOp::Delete, "", false),
    ];
    for (step, (op, paths, is_cordoned)) in (0..).zip(steps) {
        change_cordons(client, op, paths);
        let codes =
            [create(client, &format!("t{step}")), extend(client, 4 + step), reassign(client)];
        assert_eq!(codes, if is_cordoned { [38, 38, 39] } else { [0; 3] }, "step {step}");
    }
    assert_eq!([count_in(client, &first, "t3", 3), count_in(client, &second, "t5", 3)], [0, 0]);
    let all =
        alter_configs::AlterConfigsRequestConfig { name: CORDONED.into(), value: Some("*".into()) };
    for (configs, code) in [(vec![all], 38), (Vec::new(), 0)] {
        let resources = vec![alter_configs::AlterConfigsRequestResource {
            resource_type: BROKER,
            resource_name: "0".into(),
            configs,
        }];
        let response = client.call(&m::AlterConfigsRequest { resources, validate_only: false }, 2);
        assert_eq!([response.responses[0].error_code, create(client, "last")], [0, code]);
    }
}

#[test]
fn log_directory_can_be_chosen_before_its_partition_exists() {
    for has_quorum in [false, true] {
        let (node, [_, chosen]) = start(&format!("placement-chosen-{has_quorum}"), has_quorum);
        let client = &mut node.connect();
        let topics = vec![alter_replica_log_dirs::AlterReplicaLogDirsRequestTopic {
            name: "t".into(),
            partitions: (0..6).collect(),
        }];
        let dirs = vec![alter_replica_log_dirs::AlterReplicaLogDirsRequestDir {
            path: chosen.as_str().into(),
            topics,
        }];
        let response = client.call(&m::AlterReplicaLogDirsRequest { dirs }, 2);
        assert!(response.results[0].partitions.iter().all(|it| it.error_code == 3));
        let trial = m::CreateTopicsRequest { validate_only: true, ..create_topic("t", 1) };
        assert_eq!(client.call(&trial, 7).topics[0].error_code, 0);
        assert_eq!([create(client, "t"), extend(client, 6)], [0, 0]);
        assert_eq!(count_in(client, &chosen, "t", 6), 6);

        let delete = m::DeleteTopicsRequest {
            topic_names: vec!["t".into()],
            timeout_ms: 60_000,
            ..Default::default()
        };
        assert_eq!(client.call(&delete, 5).responses[0].error_code, 0);
        assert_eq!(create(client, "t"), 0);
        assert!(count_in(client, &chosen, "t", 3) < 3, "a choice applies only once");
    }
}

#[test]
fn cordon_applies_to_a_topic_in_the_same_update_of_the_metadata() {
    let port = unused_port();
    let (common, voters) =
        (settings(0, &[port]), format!("controller.quorum.voters=1@127.0.0.1:{port}"));
    let common = [texts(&common), vec![voters.as_str()]].concat();
    let own = ["node.id=1", "process.roles=controller", &format!("listeners=C://127.0.0.1:{port}")];
    let _controller = Broker::spawn("placement-controller", &[&common, &own[..]].concat());
    let cordoned = concat!(env!("CARGO_TARGET_TMPDIR"), "/placement-late/a");
    let dirs = format!("log.dirs={cordoned},{}/placement-late/b", env!("CARGO_TARGET_TMPDIR"));
    let own =
        ["process.roles=broker", "listeners=PLAINTEXT://127.0.0.1:0", "millrace.shards=2", &dirs];
    let broker = Broker::start("placement-late", &[&common, &own[..]].concat());
    let signal = |signal| kill_process(Pid::from_child(&broker.process), signal).unwrap();

    signal(Signal::STOP);
    let client = &mut Client::connect(port);
    // This answers the fetch that waits, so the next one gets all that follows.
    assert_eq!(create(client, "before"), 0);
    // Controllers accept a cordon only in a forwarded request.
    let envelope = m::EnvelopeRequest {
        request_data: client.frame(&cordon_request(ConfigOp::Set, cordoned), 1).1.slice(4..),
        request_principal: Some(Bytes::from_static(b"\0\0\x05User\x02a\0\0")),
        client_host_address: Bytes::from_static(&[127, 0, 0, 1]),
    };
    assert_eq!([client.call(&envelope, 0).error_code, create(client, "t")], [0, 0]);
    signal(Signal::CONT);
    assert_eq!(count_in(&mut broker.connect(), cordoned, "t", 3), 0);
}
