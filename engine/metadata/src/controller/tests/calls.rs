//! Calls that change topics, partitions, producer ids, registrations and leaders.

use millrace_formats::types::TopicPartition;

use super::*;
use crate::controller::call::{
    AllocateProducerIds, CreatePartitions, ElectLeaders, NewPartitions, PartitionReassignment,
    ProducerIdBlock, ReassignPartitions, ReportOfflineLogDirs, UnregisterBroker,
};
use crate::controller::internal_topics::{self, InternalTopicConfig};
use crate::image_builder::ImageBuilder;
use crate::record;

/// Checks that each topic is rejected with its error and that nothing is written.
fn assert_rejected(host: &mut Harness, cases: &[(NewTopic, &str)]) {
    for (topic, error) in cases {
        let written = host.batches_written;
        assert_eq!(host.create(topic.clone()), Err((*error).to_owned()), "{topic:?}");
        assert_eq!(host.batches_written, written);
    }
}

#[test]
fn default_replication_factor_is_limited_to_the_number_of_brokers() {
    let mut host =
        Harness::registered(ControllerSettings { replication_factor_default: 3, ..settings() });
    let by_default = host.create(topic("a", 1, -1)).unwrap();
    assert_eq!(by_default.replication_factor, 1);
    let explicit = host.create(topic("b", 1, 3)).unwrap_err();
    assert!(explicit.contains("only 1 broker(s) are registered"), "{explicit}");
}

#[test]
fn invalid_topics_are_rejected_with_kafkas_messages() {
    let mut host = Harness::new();
    host.create(topic("existing", 1, 1)).unwrap();
    host.create(topic("a.b", 1, 1)).unwrap();
    let cases = [
        (topic("existing", 1, 1), "TopicExists: Topic 'existing' already exists."),
        (topic("a_b", 1, 1), "InvalidTopic: Topic 'a_b' collides with existing topic: a.b"),
        (topic("a.b", 1, 1), "TopicExists: Topic 'a.b' already exists."),
        (topic("", 1, 1), "InvalidTopic: Topic name is invalid: the empty string is not allowed"),
        (
            topic("a/b", 1, 1),
            "InvalidTopic: Topic name is invalid: 'a/b' contains one or more characters other \
            than ASCII alphanumerics, '.', '_' and '-'",
        ),
        (topic("..", 1, 1), "InvalidTopic: Topic name is invalid: '..' is not allowed"),
        (
            topic("__cluster_metadata", 1, 1),
            "InvalidRequest: Creation of internal topic __cluster_metadata is prohibited.",
        ),
        (
            topic("new", 0, 1),
            "InvalidPartitions: Number of partitions was set to an invalid non-positive value.",
        ),
        (
            topic("new", -2, 1),
            "InvalidPartitions: Number of partitions was set to an invalid non-positive value.",
        ),
        (
            topic("new", 1_000_000_000, 1),
            "PolicyViolation: Excessively large number of partitions per request.",
        ),
        (
            topic("new", i32::MAX, 1),
            "PolicyViolation: Excessively large number of partitions per request.",
        ),
        (
            topic("new", 1, 0),
            "InvalidReplicationFactor: Replication factor must be larger than 0, or -1 to use \
            the default value.",
        ),
        (
            topic("new", 1, -2),
            "InvalidReplicationFactor: Replication factor must be larger than 0, or -1 to use \
            the default value.",
        ),
        (
            topic("new", 1, 3),
            "InvalidReplicationFactor: Unable to replicate the partition 3 time(s): The target \
            replication factor of 3 cannot be reached because only 1 broker(s) are registered.",
        ),
    ];
    assert_rejected(&mut host, &cases);
}

#[test]
fn invalid_assignments_and_configs_are_rejected() {
    let mut host = Harness::new();
    let manual = |assignments: &[(i32, &[i32])]| NewTopic {
        assignments: assignments.iter().map(|(i, replicas)| (*i, replicas.to_vec())).collect(),
        ..topic("new", -1, -1)
    };
    let cases = [
        (
            NewTopic { partitions: 1, ..manual(&[(0, &[1])]) },
            "InvalidRequest: A manual partition assignment was specified, but numPartitions was \
            not set to -1.",
        ),
        (
            NewTopic { replication_factor: 1, ..manual(&[(0, &[1])]) },
            "InvalidRequest: A manual partition assignment was specified, but replication factor \
            was not set to -1.",
        ),
        (
            manual(&[(0, &[])]),
            "InvalidReplicaAssignment: The manual partition assignment includes an empty replica \
            list.",
        ),
        (
            manual(&[(0, &[2])]),
            "InvalidReplicaAssignment: The manual partition assignment includes broker 2, but no \
            such broker is registered.",
        ),
        (
            manual(&[(0, &[1, 1])]),
            "InvalidReplicaAssignment: The manual partition assignment includes the broker 1 \
            more than once.",
        ),
        (
            manual(&[(1, &[1])]),
            "InvalidReplicaAssignment: partitions should be a consecutive 0-based integer sequence",
        ),
        (
            manual(&[(0, &[1]), (0, &[1])]),
            "InvalidReplicaAssignment: Found multiple manual partition assignments for partition 0",
        ),
        (
            with_configs(topic("new", 1, 1), &[("nonsense", Some("1"))]),
            "InvalidConfig: Unknown topic config name: nonsense",
        ),
        (
            with_configs(topic("new", 1, 1), &[("retention.ms", None), ("segment.ms", None)]),
            "InvalidConfig: Null value not supported for topic configs: retention.ms,segment.ms",
        ),
    ];
    assert_rejected(&mut host, &cases);
    assert!(host.create(with_configs(topic("n", 1, 1), &[("retention.ms", Some("x"))])).is_err());
}

#[test]
fn partitions_follow_from_defaults_or_assignments() {
    let mut host = Harness::new();
    let created = host.create(topic("defaults", -1, -1)).unwrap();
    assert_eq!((created.partitions, created.replication_factor), (3, 1));
    assert_eq!(host.image.topics.id_of("defaults"), Some(created.topic_id));
    let manual =
        NewTopic { assignments: vec![(1, vec![1]), (0, vec![1])], ..topic("manual", -1, -1) };
    let created = host.create(manual).unwrap();
    assert_eq!((created.partitions, created.replication_factor), (2, 1));
    let partition = host.image.topics.by_name("manual").unwrap().partition(1).unwrap();
    assert_eq!((partition.leader, partition.leader_epoch, partition.partition_epoch), (1, 0, 0));
    assert_eq!((&*partition.replicas, &*partition.isr), (&[1][..], &[1][..]));
    assert_eq!(partition.directories, [Uuid(500)]);
    let configs = with_configs(topic("set", 1, 1), &[("cleanup.policy", Some("compact"))]);
    let created = host.create(configs).unwrap();
    assert_eq!(created.configs, config_map(&[("cleanup.policy", "compact")]));
    assert_eq!(**host.image.configs.get_topic("set").unwrap(), created.configs);
}

#[test]
fn topics_of_a_call_succeed_or_fail_independently() {
    let mut host = Harness::new();
    let topics = vec![
        topic("good", 1, 1),
        topic("twice", 1, 1),
        topic("bad", 0, 1),
        topic("twice", 1, 1),
        topic("x.y", 1, 1),
        topic("x_y", 1, 1),
    ];
    let results = host.create_all(topics.clone(), true);
    assert_eq!(host.batches_written, 1, "only the registration is written");
    let again = host.create_all(topics, false);
    let describe_all = |results: &[CreateTopicResult]| -> Vec<String> {
        let one = |r: &CreateTopicResult| match &r.result {
            Ok(_) => format!("{} ok", r.name),
            Err(error) => format!("{} {error}", r.name),
        };
        results.iter().map(one).collect()
    };
    let expected = [
        "good ok",
        "bad Number of partitions was set to an invalid non-positive value.",
        "x.y ok",
        "x_y Topic 'x_y' collides with existing topic: x.y",
        "twice Duplicate topic name.",
    ];
    assert_eq!(describe_all(&results), expected);
    assert_eq!(describe_all(&again), expected);
    assert_eq!(host.batches_written, 2, "one batch for the whole call");
    // The name of a deleted topic no longer collides.
    host.delete(vec![named("x.y")]);
    host.create(topic("x_y", 1, 1)).unwrap();
}

#[test]
fn excessive_calls_create_no_topic() {
    let mut host = Harness::new();
    let results = host.create_all(vec![topic("a", 6_000, 1), topic("b", 6_000, 1)], false);
    assert_eq!(results.len(), 2);
    assert!(results.iter().all(|one| matches!(
        &one.result,
        Err(crate::controller::ControllerError::PolicyViolation(_))
    )));
    host.create(topic("most", 9_999, 1)).unwrap();
    assert_eq!(host.image.topics.partition_count(), 9_999);
}

#[test]
fn topics_are_deleted_by_name_or_id() {
    let mut host = Harness::new();
    let ids: Vec<Uuid> =
        ["a", "b", "c"].map(|name| host.create(topic(name, 2, 1)).unwrap().topic_id).to_vec();
    let unknown = "This server does not host this topic";
    let results = host.delete(vec![
        named("a"),
        by_id(ids[0]),
        by_id(ids[1]),
        named("c"),
        named("c"),
        named("nope"),
        by_id(Uuid(77)),
        TopicNameOrId::default(),
        TopicNameOrId { topic_id: ids[2], ..named("c") },
    ]);
    assert_eq!(
        results,
        [
            "a: ok",
            "-: InvalidRequest: The provided topic id was already supplied by name.",
            "b: ok",
            "c: InvalidRequest: Duplicate topic name.",
            &format!("nope: UnknownTopicOrPartition: {unknown}-partition."),
            &format!("-: UnknownTopicId: {unknown} ID."),
            "-: InvalidRequest: Neither topic name nor id were specified.",
            "c: InvalidRequest: You may not specify both topic name and topic id.",
        ]
    );
    assert_eq!(host.image.topics.len(), 1);

    let mut host =
        Harness::unregistered(ControllerSettings { delete_topic_enable: false, ..settings() });
    let results = host.delete(vec![named("a")]);
    assert_eq!(results, ["a: TopicDeletionDisabled: Topic deletion is disabled."]);
}

#[test]
fn partitions_can_be_added_but_not_removed() {
    let mut host = Harness::new();
    host.create(topic("a", 2, 1)).unwrap();
    let mut more = |count, assignments: Option<Vec<Vec<i32>>>, validate_only| {
        let topics = vec![NewPartitions { name: "a".into(), count, assignments }];
        let mut results = host.call(CreatePartitions { topics, validate_only });
        let result = results.remove(0).1.map_err(|error| describe(&error));
        (result, host.image.topics.partition_count())
    };
    let refused = |text: &str| (Err(text.to_owned()), 2);
    assert_eq!(
        more(2, None, false),
        refused("InvalidPartitions: Topic already has 2 partition(s).")
    );
    let smaller =
        "InvalidPartitions: The topic a currently has 2 partition(s); 1 would not be an increase.";
    assert_eq!(more(1, None, false), refused(smaller));
    let smaller = smaller.replace("; 1 ", "; -5 ");
    assert_eq!(more(-5, None, false), refused(&smaller));
    let huge = "PolicyViolation: Excessively large number of partitions per request.";
    assert_eq!(more(1_000_000_000, None, false), refused(huge));
    let few = "InvalidReplicaAssignment: Attempted to add 2 additional partition(s), but only 1 \
    assignment(s) were specified.";
    assert_eq!(more(4, Some(vec![vec![1]]), false), refused(few));
    let other = "InvalidReplicaAssignment: The manual partition assignment includes broker 9, \
    but no such broker is registered.";
    assert_eq!(more(3, Some(vec![vec![9]]), false), refused(other));
    assert_eq!(more(4, None, true), (Ok(()), 2));
    assert_eq!(more(3, Some(vec![vec![1]]), false), (Ok(()), 3));
    assert_eq!(more(5, None, false), (Ok(()), 5));

    let topics = ["a", "a", "b"].map(|name| NewPartitions {
        name: name.into(),
        count: 9,
        assignments: None,
    });
    let call = CreatePartitions { topics: topics.to_vec(), validate_only: false };
    let results = host.call(call);
    let results: Vec<_> =
        results.iter().map(|(name, result)| format!("{name}: {result:?}")).collect();
    assert_eq!(results.len(), 2);
    assert!(results[0].contains("Duplicate topic name."), "{results:?}");
    assert!(results[1].contains("UnknownTopicOrPartition"), "{results:?}");
}

#[test]
fn internal_topics_are_configured_as_in_kafka() {
    let mut host = Harness::new();
    let config = InternalTopicConfig {
        partitions: 50,
        replication_factor: 1,
        segment_bytes: 104_857_600,
        min_insync_replicas: 1,
    };
    let created = host.create(internal_topics::consumer_offsets(&config)).unwrap();
    assert_eq!(created.partitions, 50);
    let expected = [
        ("cleanup.policy", "compact"),
        ("compression.type", "producer"),
        ("segment.bytes", "104857600"),
    ];
    assert_eq!(created.configs, config_map(&expected));
    host.create(internal_topics::transaction_state(&config)).unwrap();
    host.create(internal_topics::share_group_state(&config)).unwrap();
}

#[test]
fn registered_brokers_get_blocks_of_producer_ids() {
    let mut host = Harness::new();
    let epoch = host.image.cluster.broker(1).unwrap().epoch;
    let mut allocate = |broker_id, broker_epoch| {
        let result = host.call(AllocateProducerIds { broker_id, broker_epoch });
        result.map_err(|error| describe(&error))
    };
    assert_eq!(allocate(1, epoch), Ok(ProducerIdBlock { first: 0, len: 1000 }));
    assert_eq!(allocate(1, epoch), Ok(ProducerIdBlock { first: 1000, len: 1000 }));
    assert!(allocate(1, epoch + 1).unwrap_err().starts_with("StaleBrokerEpoch"));
    assert!(allocate(2, epoch).unwrap_err().starts_with("StaleBrokerEpoch"));
    assert_eq!(host.image.next_producer_id, 2000);
}

#[test]
fn a_node_with_share_state_begins_new_leader_epochs_at_each_start() {
    let mut host = Harness::registered(settings());
    let names = ["a", "__share_group_state"];
    for name in names {
        host.create(topic(name, 1, 1)).unwrap();
    }
    let next_process = BrokerRegistration { incarnation_id: Uuid(901), ..registration(1) };
    host.call(Box::new(next_process)).unwrap();
    let epoch = |name| host.image.topics.by_name(name).unwrap().partition(0).unwrap().leader_epoch;
    assert_eq!(names.map(epoch), [1, 0]);
}

#[test]
fn a_registering_broker_leads_leaderless_partitions() {
    let mut host = Harness::unregistered(settings());
    let fenced = host.create(topic("early", 1, 1)).unwrap_err();
    assert!(fenced.contains("All brokers are currently fenced."), "{fenced}");
    let epoch = host.call(Box::new(registration(1))).unwrap();
    assert_eq!(epoch, 6, "the offset of the registration");
    assert!(host.image.cluster.is_active(1));
    host.create(topic("a", 4, 1)).unwrap();

    // The same process keeps its epoch, the next one gets a new epoch.
    assert_eq!(host.call(Box::new(registration(1))), Ok(epoch));
    // A Kafka broker gives up its partitions when it stops.
    let topic_id = host.image.topics.id_of("a").unwrap();
    let leaderless = |partition_id| record::PartitionChange {
        partition_id,
        topic_id,
        leader: -1,
        ..record::PartitionChange::default()
    };
    // With eligible leader replicas, it also leaves the ISR (KIP-966).
    let eligible = record::PartitionChange {
        isr: Some(vec![]),
        eligible_leader_replicas: Some(vec![1]),
        last_known_elr: Some(vec![1]),
        ..leaderless(2)
    };
    let elsewhere = record::PartitionChange {
        replicas: Some(vec![7]),
        directories: Some(vec![Uuid(600)]),
        isr: Some(vec![7]),
        ..leaderless(3)
    };
    let mut state = ImageBuilder::new(&host.image);
    for change in [leaderless(1), eligible, elsewhere] {
        state.apply(change.into()).unwrap();
    }
    host.restart(state.finish(host.image.provenance).image);
    let next = host.controller.next_offset();
    let next_process = BrokerRegistration { incarnation_id: Uuid(901), ..registration(1) };
    assert_eq!(host.call(Box::new(next_process)), Ok(next));
    let leader = |partition| {
        let at = TopicPartition { topic_id, partition };
        host.image.topics.partition(at).map(|p| (p.leader, p.leader_epoch))
    };
    assert_eq!((leader(0), leader(1)), (Some((1, 0)), Some((1, 2))));
    assert_eq!((leader(2), leader(3)), (Some((1, 2)), Some((-1, 1))));
    let at = TopicPartition { topic_id, partition: 2 };
    let eligible = host.image.topics.partition(at).unwrap();
    assert_eq!(eligible.isr, [1]);
    assert!(eligible.elr.is_empty() && eligible.last_known_elr.is_empty());

    let bad = [
        (BrokerRegistration { broker_id: -1, ..registration(1) }, "InvalidRegistration"),
        (BrokerRegistration { log_dirs: vec![], ..registration(1) }, "InvalidRegistration"),
        (
            BrokerRegistration { log_dirs: vec![Uuid(500); 2], ..registration(1) },
            "InvalidRegistration",
        ),
        (BrokerRegistration { log_dirs: vec![Uuid(1)], ..registration(1) }, "InvalidRegistration"),
        (BrokerRegistration { features: vec![], ..registration(1) }, "UnsupportedVersion"),
    ];
    for (registration, variant) in bad {
        let error = host.call(Box::new(registration)).unwrap_err();
        assert!(describe(&error).starts_with(variant), "{error:?}");
    }
}

/// The number of partitions of a topic in each log directory.
fn partitions_by_dir(host: &Harness, topic: &str) -> [usize; 2] {
    let topic = host.image.topics.by_name(topic).unwrap();
    [Uuid(500), Uuid(501)].map(|directory| {
        topic.partitions.iter().filter(|partition| partition.directories == [directory]).count()
    })
}

#[test]
fn topics_are_spread_and_the_rest_goes_to_the_log_dir_with_the_fewest() {
    let mut host = Harness::new();
    host.create(topic("old", 3, 1)).unwrap();
    let both = vec![Uuid(500), Uuid(501)];
    let two = |moved_partitions| BrokerRegistration {
        log_dirs: both.clone(),
        moved_partitions,
        ..registration(1)
    };
    host.call(Box::new(two(vec![]))).unwrap();
    host.create(topic("new", 5, 1)).unwrap();
    assert_eq!(partitions_by_dir(&host, "old"), [3, 0]);
    assert_eq!(partitions_by_dir(&host, "new"), [2, 3]);

    // Partitions that were found in another directory are recorded and counted there.
    let topic_id = host.image.topics.id_of("old").unwrap();
    let moved_partitions = vec![(TopicPartition { topic_id, partition: 1 }, Uuid(501))];
    host.call(Box::new(two(moved_partitions))).unwrap();
    assert_eq!(partitions_by_dir(&host, "old"), [2, 1]);
    let partition = host.image.topics.by_id(topic_id).unwrap().partition(1).unwrap();
    assert_eq!((partition.leader, partition.leader_epoch), (1, 0));
    host.create(topic("next", 3, 1)).unwrap();
    assert_eq!(partitions_by_dir(&host, "next"), [2, 1]);

    // A failed directory gets no new partitions.
    let failed = |log_dirs| ReportOfflineLogDirs { broker_id: 1, log_dirs };
    host.call(failed(vec![Uuid(501)]));
    host.create(topic("last", 4, 1)).unwrap();
    assert_eq!(partitions_by_dir(&host, "last"), [4, 0]);
    let next = host.controller.next_offset();
    host.call(failed(vec![Uuid(501)]));
    host.call(failed(vec![Uuid(500), Uuid(501)]));
    assert_eq!(host.controller.next_offset(), next, "nothing is written");
}

#[test]
fn replicas_are_spread_over_brokers() {
    let mut host = Harness::new();
    for id in [2, 3] {
        host.call(Box::new(registration(id))).unwrap();
    }
    let created = host.create(topic("a", 3, 2)).unwrap();
    assert_eq!(created.replication_factor, 2);
    let replicas: Vec<_> = {
        let topic = host.image.topics.by_name("a").unwrap();
        topic.partitions.iter().map(|partition| partition.replicas.clone()).collect()
    };
    assert_eq!(replicas, [[1, 2], [2, 3], [3, 1]]);
    let uneven =
        NewTopic { assignments: vec![(0, vec![1, 2]), (1, vec![3])], ..topic("b", -1, -1) };
    let error = host.create(uneven).unwrap_err();
    assert!(error.contains("not consistent with previous partitions"), "{error}");
    let elected = host.call(ElectLeaders { election_type: 0, partitions: None });
    assert_eq!(elected, Ok(vec![]));
}

#[test]
fn elections_without_need_are_rejected() {
    let mut host = Harness::new();
    host.create(topic("a", 1, 1)).unwrap();
    let mut elect = |election_type, partitions: Option<Vec<(String, Vec<i32>)>>| match host
        .call(ElectLeaders { election_type, partitions })
    {
        Ok(results) => results
            .iter()
            .map(|one| one.result.as_ref().map_or_else(describe, |()| "ok".to_owned()))
            .collect(),
        Err(error) => vec![describe(&error)],
    };
    let partitions = Some(vec![("a".to_owned(), vec![0, 1]), ("b".to_owned(), vec![0])]);
    let expected = [
        "ElectionNotNeeded: Leader election not needed for topic partition.",
        "UnknownTopicOrPartition: No such partition as a-1",
        "UnknownTopicOrPartition: No such topic as b",
    ];
    assert_eq!(elect(0, partitions.clone()), expected);
    assert_eq!(elect(1, partitions), expected);
    assert_eq!(elect(0, None), Vec::<String>::new());
    assert_eq!(elect(2, None), ["InvalidRequest: Unknown election type 2"]);
}

#[test]
fn partitions_can_only_be_reassigned_to_their_replicas() {
    let mut host = Harness::new();
    host.create(topic("a", 1, 1)).unwrap();
    host.call(Box::new(registration(2))).unwrap();
    let manual = "InvalidReplicaAssignment: The manual partition assignment includes";
    for (topic, partition, replicas, expected) in [
        ("a", 0, Some(vec![1]), "ok".to_owned()),
        ("a", 0, Some(vec![]), format!("{manual} an empty replica list.")),
        ("a", 0, Some(vec![1, 1]), format!("{manual} the broker 1 more than once.")),
        ("a", 0, Some(vec![3]), format!("{manual} broker 3, but no such broker is registered.")),
        (
            "a",
            0,
            Some(vec![2]),
            "InvalidReplicaAssignment: Moving partitions between brokers is not supported."
                .to_owned(),
        ),
        ("a", 0, None, "NoReassignmentInProgress: Partition a:0 is not being reassigned.".into()),
        ("a", 7, None, "UnknownTopicOrPartition: Unable to find partition a:7.".to_owned()),
        ("b", 0, None, "UnknownTopicOrPartition: Unable to find a topic named b.".to_owned()),
    ] {
        let topic = topic.to_owned();
        let call = ReassignPartitions(vec![PartitionReassignment {
            topic,
            partition,
            replicas,
            allow_replication_factor_change: true,
        }]);
        let result = host.call(call).remove(0);
        assert_eq!(result.as_ref().map_or_else(describe, |()| "ok".to_owned()), expected);
    }
}

#[test]
fn only_other_brokers_can_be_unregistered() {
    let mut host = Harness::new();
    host.call(Box::new(registration(2))).unwrap();
    let mut unregister = |broker_id| {
        let result = host.call(UnregisterBroker { broker_id });
        result.as_ref().map_or_else(describe, |()| "ok".to_owned())
    };
    assert_eq!(unregister(2), "ok");
    assert_eq!(
        unregister(2),
        "BrokerNotRegistered: Broker ID 2 is not currently registered",
        "it was removed"
    );
    let running = "InvalidRequest: Broker 1 is running, so it cannot be unregistered.";
    assert_eq!(unregister(1), running);
    assert_eq!(host.image.cluster.active_brokers().count(), 1);
}
