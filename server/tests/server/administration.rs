//! Tests every version of the administration APIs against a broker process. The expected responses are those of Apache
//! Kafka 4.3.1, except for the differences listed in `docs/concepts/differences.md`.

use millrace::protocol::messages::alter_client_quotas::AlterClientQuotasRequestEntry;
use millrace::protocol::messages::alter_configs::{
    AlterConfigsRequestConfig, AlterConfigsRequestResource,
};
use millrace::protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequestPartition, AlterPartitionReassignmentsRequestTopic,
};
use millrace::protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDirsRequestDir, AlterReplicaLogDirsRequestTopic,
};
use millrace::protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequestDeletion, AlterUserScramCredentialsRequestUpsertion,
};
use millrace::protocol::messages::create_partitions::CreatePartitionsRequestTopic;
use millrace::protocol::messages::create_topics::{
    CreateTopicsRequestConfig, CreateTopicsRequestTopic,
};
use millrace::protocol::messages::delete_records::{
    DeleteRecordsRequestPartition, DeleteRecordsRequestTopic,
};
use millrace::protocol::messages::delete_topics::DeleteTopicsRequestTopic;
use millrace::protocol::messages::describe_configs::DescribeConfigsRequestResource;
use millrace::protocol::messages::describe_log_dirs::DescribeLogDirsRequestTopic;
use millrace::protocol::messages::describe_producers::DescribeProducersRequestTopic;
use millrace::protocol::messages::describe_quorum::{
    DescribeQuorumRequestPartition, DescribeQuorumRequestTopic,
};
use millrace::protocol::messages::describe_user_scram_credentials::DescribeUserScramCredentialsRequestUser;
use millrace::protocol::messages::elect_leaders::ElectLeadersRequestTopic;
use millrace::protocol::messages::update_features::UpdateFeaturesRequestFeatureUpdate;
use millrace::protocol::messages::{
    AlterClientQuotasRequest, AlterConfigsRequest, AlterPartitionReassignmentsRequest,
    AlterReplicaLogDirsRequest, AlterUserScramCredentialsRequest, CreateAclsRequest,
    CreateDelegationTokenRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteAclsRequest,
    DeleteRecordsRequest, DeleteTopicsRequest, DescribeAclsRequest, DescribeClientQuotasRequest,
    DescribeConfigsRequest, DescribeDelegationTokenRequest, DescribeLogDirsRequest,
    DescribeProducersRequest, DescribeQuorumRequest, DescribeTransactionsRequest,
    DescribeUserScramCredentialsRequest, ElectLeadersRequest, ExpireDelegationTokenRequest,
    FindCoordinatorRequest, IncrementalAlterConfigsRequest, ListConfigResourcesRequest,
    ListPartitionReassignmentsRequest, ListTransactionsRequest, RenewDelegationTokenRequest,
    UnregisterBrokerRequest, UpdateFeaturesRequest,
};
use millrace_formats::types::TopicId;

use crate::broker::{Broker, Client, pause};
use crate::test_requests;

fn start(name: &str) -> (Broker, Client) {
    let broker = Broker::start(name, &["millrace.shards=2"]);
    let client = broker.connect();
    (broker, client)
}

fn new_topic(name: &str, partitions: i32, replication_factor: i16) -> CreateTopicsRequestTopic {
    let config =
        CreateTopicsRequestConfig { name: "retention.ms".into(), value: Some("12345".into()) };
    CreateTopicsRequestTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor,
        configs: vec![config],
        ..CreateTopicsRequestTopic::default()
    }
}

fn create(client: &mut Client, name: &str, partitions: i32) -> TopicId {
    let topics = vec![new_topic(name, partitions, 1)];
    let created = client.call(&CreateTopicsRequest { topics, ..Default::default() }, 7);
    assert_eq!(created.topics[0].error_code, 0);
    created.topics[0].topic_id
}

#[test]
fn topics_are_created_extended_and_deleted_in_every_version() {
    let (_broker, mut client) = start("administration-topics");
    for version in 2..=7 {
        let name = format!("topic{version}");
        let mut request = CreateTopicsRequest {
            topics: vec![
                new_topic(&name, 2, 1),
                new_topic("a/b", 1, 1),
                new_topic("more", 1, 3),
                new_topic("none", 0, 1),
                new_topic("__cluster_metadata", 1, 1),
            ],
            validate_only: true,
            ..CreateTopicsRequest::default()
        };
        for (validate_only, expected) in [(true, 0), (false, 0), (false, 36)] {
            request.validate_only = validate_only;
            let response = client.call(&request, version);
            let codes: Vec<i16> = response.topics.iter().map(|topic| topic.error_code).collect();
            assert_eq!(codes, [expected, 17, 38, 37, 42]);
            let created = &response.topics[0];
            assert_eq!(created.error_message.is_none(), expected == 0);
            if expected == 0 && version >= 5 {
                assert_eq!((created.num_partitions, created.replication_factor), (2, 1));
                let configs = created.configs.as_ref().unwrap();
                let own = configs.iter().find(|config| &*config.name == "retention.ms").unwrap();
                assert_eq!((own.value.as_deref(), own.config_source), (Some("12345"), 1));
            }
            assert_eq!(created.topic_id.is_zero(), version < 7 || expected != 0);
        }
        let topics = vec![new_topic("twice", 1, 1), new_topic("twice", 1, 1)];
        let twice = client.call(&CreateTopicsRequest { topics, ..Default::default() }, version);
        assert_eq!((twice.topics.len(), twice.topics[0].error_code), (1, 42));
    }
    let more = |name: &str, count| CreatePartitionsRequestTopic {
        name: name.into(),
        count,
        ..CreatePartitionsRequestTopic::default()
    };
    for version in 0..=3 {
        let count = 3 + i32::from(version);
        let topics = vec![more("topic7", count), more("absent", 3)];
        let request = CreatePartitionsRequest { topics, ..CreatePartitionsRequest::default() };
        for expected in [[0, 3], [37, 3]] {
            let results = client.call(&request, version).results;
            assert_eq!(results.iter().map(|one| one.error_code).collect::<Vec<_>>(), expected);
        }
    }
    let name = |version: i16| format!("topic{}", version + 1).into();
    for version in 1..=5 {
        let topic_names = vec![name(version), "absent".into()];
        let response =
            client.call(&DeleteTopicsRequest { topic_names, ..Default::default() }, version);
        let codes: Vec<i16> = response.responses.iter().map(|one| one.error_code).collect();
        assert_eq!(codes, [0, 3], "version {version}");
    }
}

#[test]
fn topics_are_deleted_by_id() {
    let (_broker, mut client) = start("administration-ids");
    let id = create(&mut client, "orders", 1);
    let other = TopicId::from_bytes([3; 16]);
    let topics = [(None, id), (Some("absent"), TopicId::ZERO), (None, other), (Some("a"), other)];
    let topics = topics
        .map(|(name, topic_id)| DeleteTopicsRequestTopic { name: name.map(Into::into), topic_id });
    let response =
        client.call(&DeleteTopicsRequest { topics: topics.to_vec(), ..Default::default() }, 6);
    let codes: Vec<i16> = response.responses.iter().map(|one| one.error_code).collect();
    assert_eq!(codes, [0, 3, 100, 42]);
    assert_eq!(response.responses[0].name.as_deref(), Some("orders"));
}

#[test]
fn configs_are_described_in_every_version() {
    let (_broker, mut client) = start("administration-settings");
    create(&mut client, "orders", 1);
    let resource = |(kind, name, keys): (i8, &str, Option<&str>)| DescribeConfigsRequestResource {
        resource_type: kind,
        resource_name: name.into(),
        configuration_keys: keys.map(|key| vec![key.into()]),
    };
    let resources = [
        (2, "orders", None),
        (4, "1", Some("num.partitions")),
        (4, "", None),
        (4, "7", None),
        (4, "x", None),
        (2, "absent", None),
        (2, "a/b", None),
        (8, "1", None),
        (8, "", None),
        (16, "m", None),
        (32, "g", None),
    ];
    for version in 1..=4 {
        let request = DescribeConfigsRequest {
            resources: resources.into_iter().map(resource).collect(),
            include_synonyms: true,
            include_documentation: true,
        };
        let results = client.call(&request, version).results;
        let codes: Vec<i16> = results.iter().map(|result| result.error_code).collect();
        assert_eq!(codes, [0, 0, 0, 42, 42, 3, 17, 0, 42, 0, 0]);
        let topic = &results[0].configs;
        let own = topic.iter().find(|config| &*config.name == "retention.ms").unwrap();
        assert_eq!((own.value.as_deref(), own.config_source), (Some("12345"), 1));
        assert!(topic.len() > 30 && !own.synonyms.is_empty());
        let [partitions] = &results[1].configs[..] else { panic!("one entry was requested") };
        assert_eq!((partitions.value.as_deref(), partitions.read_only), (Some("1"), true));
        assert_eq!(partitions.config_type, if version < 3 { 0 } else { 3 });
        assert_eq!(partitions.documentation.is_some(), version >= 3);
        let resources = vec![resource((3, "orders", None)), resource((2, "orders", None))];
        let refused =
            client.call(&DescribeConfigsRequest { resources, ..request }, version).results;
        assert!(refused.iter().all(|result| result.error_code == 42), "{refused:?}");
    }
    let resources = vec![resource((2, "orders", None))];
    let plain = DescribeConfigsRequest { resources, ..DescribeConfigsRequest::default() };
    let plain = client.call(&plain, 4).results;
    assert!(plain[0].configs.iter().all(|config| config.synonyms.is_empty()));
    assert!(plain[0].configs.iter().all(|config| config.documentation.is_none()));
}

#[test]
fn configs_of_topics_and_brokers_can_be_changed_in_every_version() {
    let (_broker, mut client) = start("administration-changes");
    create(&mut client, "orders", 1);
    let asked = [
        (2, "orders", "segment.ms", 0),
        (4, "1", "log.retention.ms", 0),
        (4, "", "num.partitions", 42),
        (16, "m", "interval.ms", 0),
        // Above the broker's maximum.
        (32, "g", "consumer.session.timeout.ms", 40),
        (2, "absent", "segment.ms", 3),
        (2, "orders2", "no.such", 40),
        // Last, because the broker answers for loggers after the other resources.
        (8, "1", "no.such.logger", 40),
    ];
    create(&mut client, "orders2", 1);
    let mut expected: Vec<i16> = asked.iter().map(|(.., code)| *code).collect();
    for version in 0..=1 {
        let value = (70_000 + i32::from(version)).to_string();
        let resources = asked.iter().flat_map(|&(kind, name, key, _)| {
            test_requests::alter_config((kind, name), 0, key, Some(&value)).resources
        });
        let resources = resources.collect();
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        let response = client.call(&request, version).responses;
        assert_eq!(response.iter().map(|one| one.error_code).collect::<Vec<_>>(), expected);
        assert!(response.iter().all(|one| one.error_message.is_some() == (one.error_code != 0)));
    }
    // AlterConfigs does not know loggers.
    expected[7] = 42;
    for version in 0..=2 {
        let resources = asked.iter().map(|(kind, name, key, _)| AlterConfigsRequestResource {
            resource_type: *kind,
            resource_name: (*name).into(),
            configs: vec![AlterConfigsRequestConfig {
                name: (*key).into(),
                value: Some("80000".into()),
            }],
        });
        let request = AlterConfigsRequest { resources: resources.collect(), validate_only: false };
        let response = client.call(&request, version).responses;
        assert_eq!(response.iter().map(|one| one.error_code).collect::<Vec<_>>(), expected);
    }
    let resource = DescribeConfigsRequestResource {
        resource_type: 2,
        resource_name: "orders".into(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let configs = client.call(&request, 4).results.remove(0).configs;
    let own: Vec<_> = configs.iter().filter(|config| config.config_source == 1).collect();
    let own: Vec<_> = own.iter().map(|config| (&*config.name, config.value.as_deref())).collect();
    assert_eq!(
        own,
        [("segment.ms", Some("80000"))],
        "AlterConfigs replaces the complete configuration"
    );
}

#[test]
fn log_dirs_are_described_and_records_deleted_in_every_version() {
    let (_broker, mut client) = start("administration-partitions");
    create(&mut client, "orders", 2);
    let find = FindCoordinatorRequest { key: "g".into(), ..FindCoordinatorRequest::default() };
    assert_eq!(client.call(&find, 0).error_code, 0);
    for version in 1..=5 {
        let all = client.call(&DescribeLogDirsRequest { topics: None }, version).results;
        let [dir] = &all[..] else { panic!("there is one directory") };
        assert!(dir.topics.iter().any(|topic| &*topic.name == "orders"));
        assert!(dir.log_dir.starts_with('/') && dir.topics.len() == 2);
        assert_eq!(dir.total_bytes > 0 && dir.usable_bytes > 0, version >= 4);
        let topic =
            DescribeLogDirsRequestTopic { topic: "orders".into(), partitions: vec![1, 99, 1] };
        let some = client.call(&DescribeLogDirsRequest { topics: Some(vec![topic]) }, version);
        let partitions = &some.results[0].topics[0].partitions;
        assert_eq!((partitions.len(), partitions[0].partition_index), (1, 1));
    }
    let partition =
        |partition_index, offset| DeleteRecordsRequestPartition { partition_index, offset };
    let topic =
        |name: &str, partitions| DeleteRecordsRequestTopic { name: name.into(), partitions };
    for version in 0..=2 {
        let topics = vec![
            topic("orders", vec![partition(0, -1), partition(1, 100), partition(55, 0)]),
            topic("__consumer_offsets", vec![partition(0, 0)]),
            topic("absent", vec![partition(0, 0)]),
        ];
        let request = DeleteRecordsRequest { topics, timeout_ms: 100 };
        let response = client.call(&request, version).topics;
        let partitions = response.iter().flat_map(|topic| &topic.partitions);
        let results: Vec<_> = partitions.map(|one| (one.error_code, one.low_watermark)).collect();
        assert_eq!(results, [(0, 0), (1, -1), (3, -1), (17, -1), (3, -1)]);
    }
    let topics = [("orders", vec![0, 99]), ("a/b", vec![0])];
    let topics = topics.map(|(name, partition_indexes)| DescribeProducersRequestTopic {
        name: name.into(),
        partition_indexes,
    });
    let response = client.call(&DescribeProducersRequest { topics: topics.to_vec() }, 0).topics;
    let partitions = response.iter().flat_map(|topic| &topic.partitions);
    assert_eq!(partitions.map(|one| one.error_code).collect::<Vec<_>>(), [0, 3, 17]);
}

#[test]
fn the_cluster_is_described_in_every_version() {
    let (_broker, mut client) = start("administration-cluster");
    create(&mut client, "orders", 1);
    let quorum = |name: &str| DescribeQuorumRequest {
        topics: vec![DescribeQuorumRequestTopic {
            topic_name: name.into(),
            partitions: vec![DescribeQuorumRequestPartition { partition_index: 0 }],
        }],
    };
    for version in 0..=2 {
        let response = client.call(&quorum("__cluster_metadata"), version);
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.error_code, partition.leader_id), (0, 1));
        let voter = &partition.current_voters[0];
        assert!(0 < partition.high_watermark && partition.high_watermark <= voter.log_end_offset);
        assert_eq!(response.nodes.len(), usize::from(version >= 2));
        let unknown = client.call(&quorum("orders"), version);
        assert_eq!(unknown.topics[0].partitions[0].error_code, 3);
    }
    for version in 0..=2 {
        let topic = ElectLeadersRequestTopic { topic: "orders".into(), partitions: vec![0, 99] };
        let mut request = ElectLeadersRequest { topic_partitions: None, ..Default::default() };
        assert_eq!(client.call(&request, version).replica_election_results, []);
        request.topic_partitions = Some(vec![topic]);
        let partitions = client.call(&request, version).replica_election_results.remove(0);
        let codes = partitions.partition_result.iter().map(|one| one.error_code);
        assert_eq!(codes.collect::<Vec<_>>(), [84, 3]);
        if version >= 1 {
            request.election_type = 9;
            assert_eq!(client.call(&request, version).error_code, 42);
        }
    }
    for version in 0..=2 {
        let update = |level| UpdateFeaturesRequest {
            feature_updates: vec![UpdateFeaturesRequestFeatureUpdate {
                feature: "metadata.version".into(),
                max_version_level: level,
                ..UpdateFeaturesRequestFeatureUpdate::default()
            }],
            ..UpdateFeaturesRequest::default()
        };
        let good = client.call(&update(30), version);
        assert_eq!((good.error_code, good.results.len()), (0, usize::from(version <= 1)));
        let bad = client.call(&update(99), version);
        assert_eq!((bad.error_code, bad.error_message.is_some()), (95, true));
    }
    let moving = ListPartitionReassignmentsRequest { topics: None, ..Default::default() };
    assert_eq!(client.call(&moving, 0).topics, []);
    let resources = |kinds: &[i8]| ListConfigResourcesRequest { resource_types: kinds.to_vec() };
    assert_eq!(client.call(&resources(&[]), 0).config_resources, []);
    let all = client.call(&resources(&[]), 1).config_resources;
    let all: Vec<_> = all.iter().map(|one| (one.resource_type, &*one.resource_name)).collect();
    assert_eq!(all, [(8, "1"), (4, "1"), (2, "orders")]);
    assert_eq!(client.call(&resources(&[2]), 1).config_resources.len(), 1);
    assert_eq!(client.call(&resources(&[99]), 1).error_code, 35);
}

#[test]
fn requests_for_security_features_fail_as_without_security() {
    let (_broker, mut client) = start("administration-security");
    let (security_disabled, not_allowed) = (54, 64);
    for version in 1..=3 {
        let filter = DescribeAclsRequest::default();
        assert_eq!(client.call(&filter, version).error_code, security_disabled);
        let creations = vec![Default::default(); 2];
        let created = client.call(&CreateAclsRequest { creations }, version).results;
        let codes: Vec<_> = created.iter().map(|one| one.error_code).collect();
        assert_eq!(codes, [security_disabled; 2]);
        let deleted = client.call(&DeleteAclsRequest { filters: vec![filter; 2] }, version);
        let codes: Vec<_> = deleted.filter_results.iter().map(|one| one.error_code).collect();
        assert_eq!(codes, [security_disabled; 2]);

        let token = client.call(&CreateDelegationTokenRequest::default(), version);
        assert_eq!((token.error_code, &*token.principal_name), (not_allowed, "ANONYMOUS"));
        let tokens = client.call(&DescribeDelegationTokenRequest { owners: None }, version);
        assert_eq!(tokens.error_code, not_allowed);
    }
    for version in 1..=2 {
        let renewed = client.call(&RenewDelegationTokenRequest::default(), version);
        let expired = client.call(&ExpireDelegationTokenRequest::default(), version);
        assert_eq!([renewed.error_code, expired.error_code], [not_allowed; 2]);
    }
    let all = client.call(&DescribeUserScramCredentialsRequest { users: None }, 0);
    assert_eq!((all.error_code, all.results), (0, vec![]));
    let user = |name: &str| DescribeUserScramCredentialsRequestUser { name: name.into() };
    let users = Some(vec![user("b"), user("a"), user("b")]);
    let named = client.call(&DescribeUserScramCredentialsRequest { users }, 0).results;
    let named: Vec<_> = named.iter().map(|one| (&*one.user, one.error_code)).collect();
    assert_eq!(named, [("a", 91), ("b", 92)]);
    let deletions = vec![AlterUserScramCredentialsRequestDeletion::default()];
    let upsertions = vec![AlterUserScramCredentialsRequestUpsertion::default()];
    let altered = client.call(&AlterUserScramCredentialsRequest { deletions, upsertions }, 0);
    let codes: Vec<_> = altered.results.iter().map(|one| one.error_code).collect();
    assert_eq!(codes, [93]);
}

#[test]
fn there_are_no_quotas_transactions_and_other_brokers() {
    let (_broker, mut client) = start("administration-absent");
    create(&mut client, "orders", 1);
    for version in 0..=1 {
        let quotas = client.call(&DescribeClientQuotasRequest::default(), version);
        assert_eq!((quotas.error_code, quotas.entries), (0, Some(vec![])));
        let entries = vec![AlterClientQuotasRequestEntry::default()];
        let request = AlterClientQuotasRequest { entries, ..AlterClientQuotasRequest::default() };
        let altered = client.call(&request, version).entries;
        assert_eq!(altered.iter().map(|one| one.error_code).collect::<Vec<_>>(), [42]);

        let replicas = [Some(vec![1]), Some(vec![2]), None];
        let partitions = replicas.map(|replicas| AlterPartitionReassignmentsRequestPartition {
            partition_index: 0,
            replicas,
        });
        let topic = AlterPartitionReassignmentsRequestTopic {
            name: "orders".into(),
            partitions: partitions.to_vec(),
        };
        let topics = vec![topic];
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        let response = client.call(&request, version).responses.remove(0);
        let codes: Vec<_> = response.partitions.iter().map(|one| one.error_code).collect();
        assert_eq!(codes, [0, 39, 85]);
    }
    for version in 0..=2 {
        let state_filters = vec!["Ongoing".into(), "Unknown".into()];
        let request = ListTransactionsRequest { state_filters, ..Default::default() };
        let listed = client.call(&request, version);
        assert_eq!((listed.error_code, listed.transaction_states), (0, vec![]));
        assert_eq!(listed.unknown_state_filters, ["Unknown"]);
    }
    let transactional_ids = vec!["payments".into(), "".into()];
    let described = client.call(&DescribeTransactionsRequest { transactional_ids }, 0);
    let codes = described.transaction_states.iter().map(|one| one.error_code);
    assert_eq!(codes.collect::<Vec<_>>(), [16, 42], "no request has created the coordinators yet");
    let mut unregister =
        |broker_id| client.call(&UnregisterBrokerRequest { broker_id }, 0).error_code;
    assert_eq!([unregister(9), unregister(1)], [102, 42]);
}

#[test]
fn partitions_move_to_another_log_dir() {
    let base = concat!(env!("CARGO_TARGET_TMPDIR"), "/administration-moves");
    let log_dirs = format!("log.dirs={base}/a,{base}/b");
    let broker = Broker::start("administration-moves", &["millrace.shards=2", &log_dirs]);
    let mut client = broker.connect();
    create(&mut client, "orders", 1);
    for version in 1..=2 {
        let described = client.call(&DescribeLogDirsRequest { topics: None }, 4).results;
        let (with, without): (Vec<_>, Vec<_>) =
            described.into_iter().partition(|dir| !dir.topics.is_empty());
        assert_eq!((with.len(), without.len()), (1, 1));
        let mut alter = |path: &str| {
            let topic = |name: &str, partitions| AlterReplicaLogDirsRequestTopic {
                name: name.into(),
                partitions,
            };
            let topics = vec![topic("orders", vec![0, 7]), topic("unknown", vec![0])];
            let dirs = vec![AlterReplicaLogDirsRequestDir { path: path.into(), topics }];
            let response = client.call(&AlterReplicaLogDirsRequest { dirs }, version).results;
            let partitions = response.iter().flat_map(|topic| &topic.partitions);
            partitions.map(|one| one.error_code).collect::<Vec<_>>()
        };
        assert_eq!(alter("/nowhere"), [57; 3]);
        assert_eq!(alter(&with[0].log_dir), [0, 3, 3]);
        assert_eq!(alter(&without[0].log_dir), [0, 3, 3]);
        let is_moved = (0..3_000).any(|_| {
            pause(20);
            let described = client.call(&DescribeLogDirsRequest { topics: None }, 4).results;
            let dirs = described.iter().filter(|dir| !dir.topics.is_empty());
            dirs.map(|dir| &dir.log_dir).eq([&without[0].log_dir])
        });
        assert!(is_moved, "the partition is still in its log directory after a minute");
    }
}
