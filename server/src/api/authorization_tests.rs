//! Tests of authorization, with a simulated broker and an authorizer that denies everything.

#![expect(
    clippy::needless_update,
    reason = "the macros also build messages whose fields are all given"
)]

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::rc::Rc;

use millrace_formats::codec::Str;
use millrace_formats::types::{Nanos, Uuid};
use millrace_metadata::group_config::DEAD_LETTER_TOPIC;

use super::*;
use crate::api::{Broker, Principal, RequestError, SERVED, dispatch, simulated_broker};
use crate::metrics::Counters;
use crate::protocol::ApiKey;
use crate::protocol::frame::{SIZE_BYTES, request_frame};
use crate::protocol::messages::{self as m, Request};
use crate::test_requests;

const TOPIC: &str = "orders";
const GROUP: &str = "billing";

/// A topic in a request, with default values for its other fields.
macro_rules! topics {
    ($module:ident::$topic:ident { $name:ident $(, $field:ident: $value:expr)* }) => {
        vec![m::$module::$topic { $name: TOPIC.into() $(, $field: $value)*, ..Default::default() }]
    };
}

/// Denies everything once `denies` is set, or only operations on the cluster with `denies_cluster`. Records the permissions
/// that were checked.
#[derive(Clone, Default)]
struct TestAuthorizer {
    denies: Rc<Cell<bool>>,
    denies_cluster: Rc<Cell<bool>>,
    checked: Rc<RefCell<BTreeSet<Permission>>>,
}

impl Authorizer for TestAuthorizer {
    fn is_allowed(&self, client: &Peer, operation: Operation, resource: Resource<'_>) -> bool {
        assert!(["ANONYMOUS", "alice", "bob"].contains(&client.principal().name.as_str()));
        self.checked.borrow_mut().insert((operation, resource.resource_type()));
        let is_denied_cluster = self.denies_cluster.get() && resource == Resource::Cluster;
        !self.denies.get() && !is_denied_cluster
    }
}

/// A client whose permissions can change.
struct Client {
    client: simulated_broker::Client,
    authorizer: TestAuthorizer,
}

impl std::ops::Deref for Client {
    type Target = simulated_broker::Client;

    fn deref(&self) -> &Self::Target {
        &self.client
    }
}

/// Runs `test` on a simulated broker with one shard.
fn with_client<F>(test: impl FnOnce(Client) -> F + 'static)
where
    F: Future<Output = ()> + 'static,
{
    let authorizer = TestAuthorizer::default();
    let used = Some(Box::new(authorizer.clone()) as Box<dyn Authorizer>);
    let test = |client| test(Client { client, authorizer });
    simulated_broker::run_with_defaults(used, test);
}

fn metadata(topics: Option<&[&str]>) -> m::MetadataRequest {
    let topic = |name: &&str| m::metadata::MetadataRequestTopic {
        name: Some(Str::from(*name)),
        ..Default::default()
    };
    let topics = topics.map(|topics| topics.iter().map(topic).collect());
    m::MetadataRequest { topics, ..Default::default() }
}

fn produce() -> m::ProduceRequest {
    test_requests::produce(TOPIC, -1, 0, [(0, bytes::Bytes::new())])
}

#[test]
fn denied_requests_have_the_errors_of_kafka() {
    with_client(|client| async move {
        let created = client.create_topic(TOPIC).await;
        assert_eq!(created.topics[0].error_code, 0);
        let topic_id = created.topics[0].topic_id;
        let all = client.send(&metadata(None)).await;
        assert!(all.topics.iter().any(|topic| topic.name.as_deref() == Some(TOPIC)));

        client.authorizer.denies.set(true);
        let denied = ErrorCode::TopicAuthorizationFailed.code();

        let created = client.create_topic(TOPIC).await;
        assert_eq!(created.topics[0].error_code, denied);
        assert!(created.topics[0].error_message.is_some() && created.topics[0].topic_id.is_zero());

        let produced = client.send_version(&produce(), 12).await;
        assert_eq!(produced.responses[0].partition_responses[0].error_code, denied);

        let replica_state = m::fetch::FetchRequestReplicaState { replica_id: 2, replica_epoch: 5 };
        let replica_fetch = m::FetchRequest { replica_state, ..Default::default() };
        let fetched = client.send(&replica_fetch).await;
        assert_eq!(fetched, m::FetchResponse::default());
        let incremental = m::FetchRequest { session_id: 7, session_epoch: 1, ..replica_fetch };
        let fetched = client.send(&incremental).await;
        assert_eq!(fetched.error_code, ErrorCode::FetchSessionIdNotFound.code());

        // A list of all topics omits the topic, and a request for it does not reveal whether it exists.
        assert_eq!(client.send(&metadata(None)).await.topics, []);
        let named = client.send(&metadata(Some(&[TOPIC, "unknown"]))).await;
        let named = named.topics.iter().map(|topic| (topic.error_code, topic.topic_id));
        assert_eq!(named.collect::<Vec<_>>(), [(denied, Uuid::ZERO); 2]);
        let topic = m::metadata::MetadataRequestTopic { topic_id, name: None };
        let by_id = m::MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
        let by_id = client.send(&by_id).await.topics.remove(0);
        assert_eq!((by_id.error_code, by_id.name, by_id.topic_id), (denied, None, topic_id));
        client.authorizer.denies.set(false);
        assert_eq!(
            client.send(&metadata(None)).await.topics.len(),
            1,
            "no other topic was created"
        );
    });
}

#[test]
fn authorized_operations_are_those_of_the_authorizer() {
    with_client(|client| async move {
        client.create_topic(TOPIC).await;
        let request = m::MetadataRequest {
            include_cluster_authorized_operations: true,
            include_topic_authorized_operations: true,
            ..metadata(None)
        };
        let response = client.send_version(&request, 10).await;
        assert_eq!(response.cluster_authorized_operations, 8096);
        assert_eq!(response.topics[0].topic_authorized_operations, 3576);
        client.authorizer.denies.set(true);
        let response = client.send_version(&request, 10).await;
        assert_eq!(response.cluster_authorized_operations, 0);
    });
}

/// Sends a request with different permissions, and returns all permissions that were checked.
async fn checked_permissions<R: Request>(client: &Client, request: R) -> BTreeSet<Permission> {
    // The highest version with topic names instead of ids, and with the authorized operations of the cluster.
    let version = match R::API {
        ApiKey::Produce | ApiKey::Fetch => 12,
        ApiKey::Metadata => 10,
        ApiKey::OffsetCommit | ApiKey::OffsetFetch => 9,
        ApiKey::DeleteTopics | ApiKey::TxnOffsetCommit => 5,
        ApiKey::AddPartitionsToTxn => 3,
        api => api.spec().max,
    };
    client.authorizer.checked.borrow_mut().clear();
    for (denies_cluster, denies) in [(true, false), (false, false), (false, true)] {
        client.authorizer.denies_cluster.set(denies_cluster);
        client.authorizer.denies.set(denies);
        client.send_version(&request, version).await;
    }
    client.authorizer.denies.set(false);
    client.authorizer.checked.take()
}

/// Commits an offset, which creates the group. Waits until the coordinator has loaded.
async fn create_group(client: &Client) {
    let find =
        m::FindCoordinatorRequest { coordinator_keys: vec![GROUP.into()], ..Default::default() };
    assert_eq!(client.send(&find).await.coordinators[0].error_code, 0);
    let partitions = vec![m::offset_commit::OffsetCommitRequestPartition::default()];
    let topics = topics!(offset_commit::OffsetCommitRequestTopic { name, partitions: partitions });
    let commit = m::OffsetCommitRequest { group_id: GROUP.into(), topics, ..Default::default() };
    for _ in 0..1000 {
        if client.send_version(&commit, 9).await.topics[0].partitions[0].error_code == 0 {
            return;
        }
        let env = client.broker.client.env();
        env.sleep_until(env.now().plus_ms(10)).await;
    }
    panic!("the coordinator does not load");
}

fn configs(resource_type: i8) -> m::describe_configs::DescribeConfigsRequestResource {
    m::describe_configs::DescribeConfigsRequestResource {
        resource_type,
        resource_name: TOPIC.into(),
        ..Default::default()
    }
}

fn logins() -> m::describe_configs::DescribeConfigsRequestResource {
    m::describe_configs::DescribeConfigsRequestResource {
        resource_type: 4,
        resource_name: "1".into(),
        configuration_keys: Some(vec!["millrace.logins.fresh".into()]),
    }
}

fn alter(resource_type: i8) -> m::alter_configs::AlterConfigsRequestResource {
    let config = m::alter_configs::AlterConfigsRequestConfig {
        name: DEAD_LETTER_TOPIC.into(),
        value: Some("dlq.new".into()),
    };
    m::alter_configs::AlterConfigsRequestResource {
        configs: Vec::from_iter((resource_type == 32).then_some(config)),
        resource_type,
        resource_name: TOPIC.into(),
        ..Default::default()
    }
}

fn change(
    resource_type: i8,
) -> m::incremental_alter_configs::IncrementalAlterConfigsRequestResource {
    let configs = alter(resource_type).configs.into_iter().map(|it| {
        m::incremental_alter_configs::IncrementalAlterConfigsRequestConfig {
            name: it.name,
            value: it.value,
            config_operation: 0,
        }
    });
    m::incremental_alter_configs::IncrementalAlterConfigsRequestResource {
        configs: configs.collect(),
        resource_type,
        resource_name: TOPIC.into(),
        ..Default::default()
    }
}

/// The permissions that each API has checked.
type CheckedPermissions = BTreeMap<ApiKey, BTreeSet<Permission>>;

/// Sends requests with [`checked_permissions`].
macro_rules! check {
    (($client:expr, $seen:expr) $($request:ident { $($field:ident: $value:expr),* })*) => {
        $(
            let request = m::$request { $($field: $value,)* ..Default::default() };
            let checked = checked_permissions($client, request).await;
            $seen.entry(<m::$request as Request>::API).or_default().extend(checked);
        )*
    };
}

/// Joins a consumer group, so that it has partitions to describe.
async fn check_consumer_groups(client: &Client, seen: &mut CheckedPermissions) {
    client.create_topic(TOPIC).await;
    check! {
        (client, seen)
        ConsumerGroupHeartbeatRequest {
            group_id: "consumers".into(),
            member_id: "a".into(),
            rebalance_timeout_ms: 1,
            subscribed_topic_names: Some(vec![TOPIC.into()]),
            topic_partitions: Some(Vec::new())
        }
        ConsumerGroupDescribeRequest { group_ids: vec!["consumers".into()] }
        StreamsGroupHeartbeatRequest {
            group_id: "streams".into(),
            member_id: "a".into(),
            rebalance_timeout_ms: 1,
            topology: Some(simulated_broker::counting_topology(TOPIC)),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new())
        }
        StreamsGroupDescribeRequest { group_ids: vec!["streams".into()] }
        ShareGroupHeartbeatRequest {
            group_id: "queue".into(),
            member_id: "a".into(),
            subscribed_topic_names: Some(vec![TOPIC.into()])
        }
        ShareGroupDescribeRequest { group_ids: vec!["queue".into()] }
        DescribeShareGroupOffsetsRequest {
            groups: vec![m::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup { group_id: "queue".into(), topics: None }]
        }
        AlterShareGroupOffsetsRequest {
            topics: topics!(alter_share_group_offsets::AlterShareGroupOffsetsRequestTopic { topic_name })
        }
        DeleteShareGroupOffsetsRequest {
            topics: topics!(delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic { topic_name })
        }
    }
}

/// Joins a share group, and waits until its member has a partition.
async fn check_share_groups(client: &Client, seen: &mut CheckedPermissions) {
    let (group, member) = (|| Str::from("queue"), || Str::from("a"));
    for _ in 0..2 {
        check! {
            (client, seen)
            ShareGroupHeartbeatRequest { group_id: group(), member_id: member(), subscribed_topic_names: Some(vec![TOPIC.into()]) }
        }
        client.sleep_ms(3_000).await;
    }
    let topic_id = client.broker.image().topics.by_name(TOPIC).unwrap().id;
    let topics = |acknowledgement_batches| {
        let partition = m::share_fetch::ShareFetchRequestPartition {
            partition_index: 0,
            acknowledgement_batches,
        };
        vec![m::share_fetch::ShareFetchRequestTopic { topic_id, partitions: vec![partition] }]
    };
    let accepted = m::share_fetch::ShareFetchRequestAcknowledgementBatch {
        acknowledge_types: vec![1],
        ..Default::default()
    };
    let offsets = m::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup {
        group_id: group(),
        topics: None,
    };
    check! {
        (client, seen)
        ShareGroupDescribeRequest { group_ids: vec![group()] }
        ShareFetchRequest { group_id: Some(group()), member_id: Some(member()), max_records: 1, topics: topics(Vec::new()) }
        ShareAcknowledgeRequest { group_id: Some(group()), member_id: Some(member()), share_session_epoch: 1, topics: topics(vec![accepted]) }
        InitializeShareGroupStateRequest {}
        ReadShareGroupStateRequest {}
        WriteShareGroupStateRequest {}
        DeleteShareGroupStateRequest {}
        ReadShareGroupStateSummaryRequest {}
        DescribeShareGroupOffsetsRequest { groups: vec![offsets] }
        AlterShareGroupOffsetsRequest {
            group_id: group(),
            topics: topics!(alter_share_group_offsets::AlterShareGroupOffsetsRequestTopic { topic_name })
        }
        DeleteShareGroupOffsetsRequest {
            group_id: group(),
            topics: topics!(delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic { topic_name })
        }
    }
}

/// Sends requests about features that a single node does not have.
async fn check_absent_features(client: &Client, seen: &mut CheckedPermissions) {
    check! {
        (client, seen)
        DescribeAclsRequest {}
        CreateAclsRequest {}
        DeleteAclsRequest {}
        AlterReplicaLogDirsRequest { dirs: vec![Default::default()] }
        AlterPartitionReassignmentsRequest {}
        DescribeClientQuotasRequest {}
        AlterClientQuotasRequest {}
        DescribeUserScramCredentialsRequest {}
        AlterUserScramCredentialsRequest {}
        SaslHandshakeRequest {}
        SaslAuthenticateRequest {}
        UnregisterBrokerRequest { broker_id: 9 }
        AddRaftVoterRequest {}
        RemoveRaftVoterRequest {}
        UnregisterControllerRequest { controller_id: 9 }
    }
}

/// Sends requests about the delegation token of another user.
async fn check_delegation_tokens(client: &Client, seen: &mut CheckedPermissions) {
    let host = millrace_config::HostEnvironment { cores: 1, host_name: None };
    let config =
        millrace_config::load(b"delegation.token.secret.key=a", &[], &host).unwrap().config;
    let mut broker =
        Broker::new(client.broker.client.clone(), Arc::new(config), "cluster", Counters::new(0));
    broker.node.authorizer = Some(Box::new(client.authorizer.clone()));
    let broker = Rc::new(broker);
    let [alice, bob] = ["alice", "bob"].map(|name| {
        let peer = Rc::new(Peer::new(None, "SSL".into(), Some(Principal { name: name.into() })));
        Client {
            client: simulated_broker::Client { broker: Rc::clone(&broker), peer },
            authorizer: client.authorizer.clone(),
        }
    });
    assert_eq!(alice.send(&m::CreateDelegationTokenRequest::default()).await.error_code, 0);
    client.authorizer.denies.set(true);
    assert_eq!(bob.send(&m::DescribeDelegationTokenRequest { owners: None }).await.tokens, []);
    seen.insert(ApiKey::DescribeDelegationToken, client.authorizer.checked.take());
    client.authorizer.denies.set(false);
    let owner_principal_name = Some("alice".into());
    bob.send(&m::CreateDelegationTokenRequest { owner_principal_name, ..Default::default() }).await;
    seen.insert(ApiKey::CreateDelegationToken, client.authorizer.checked.take());
    check! {
        (&bob, seen)
        RenewDelegationTokenRequest {}
        ExpireDelegationTokenRequest {}
    }
}

/// Sends the requests for transaction coordinators.
async fn check_transaction_coordinator(client: &Client, seen: &mut CheckedPermissions) {
    let id = || Str::from("payments");
    check! {
        (client, seen)
        FindCoordinatorRequest { key_type: 1, coordinator_keys: vec![id()] }
        InitProducerIdRequest { transactional_id: Some(id()), transaction_timeout_ms: 60_000 }
        EndTxnRequest { transactional_id: id(), producer_id: -1 }
        AddOffsetsToTxnRequest { transactional_id: id(), producer_id: -1 }
    }
    let describe = m::DescribeTransactionsRequest { transactional_ids: vec![id()] };
    let producer = client.send(&describe).await.transaction_states.remove(0);
    check! {
        (client, seen)
        AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id(),
            v3_and_below_producer_id: producer.producer_id,
            v3_and_below_producer_epoch: producer.producer_epoch,
            v3_and_below_topics: topics!(add_partitions_to_txn::AddPartitionsToTxnRequestTopic { name, partitions: vec![0] })
        }
        DescribeTransactionsRequest { transactional_ids: vec![id()] }
        ListTransactionsRequest {}
    }
    client.send(&m::AddPartitionsToTxnRequest::default()).await;
    seen.entry(ApiKey::AddPartitionsToTxn).or_default().extend(client.authorizer.checked.take());
}

/// Sends the requests for share coordinators.
async fn check_share_coordinator(client: &Client, seen: &mut CheckedPermissions) {
    check! {
        (client, seen)
        FindCoordinatorRequest { key_type: 2, coordinator_keys: vec![GROUP.into()] }
        InitializeShareGroupStateRequest {}
        ReadShareGroupStateRequest {}
        WriteShareGroupStateRequest {}
        DeleteShareGroupStateRequest {}
        ReadShareGroupStateSummaryRequest {}
    }
}

/// Sends the requests that write to partitions in transactions.
async fn check_transactional_writes(client: &Client, seen: &mut CheckedPermissions) {
    use millrace_formats::record::builder::{BatchOptions, single_record};
    let options = BatchOptions { producer_id: 1, transactional: true, ..Default::default() };
    let mut topic_data = produce().topic_data;
    topic_data[0].partition_data[0].records =
        Some(single_record(options, 0, None, None).unwrap().into());
    check! {
        (client, seen)
        ProduceRequest { transactional_id: Some("copier".into()), topic_data: topic_data, acks: -1 }
        WriteTxnMarkersRequest {}
        TxnOffsetCommitRequest { topics: topics!(txn_offset_commit::TxnOffsetCommitRequestTopic { name }) }
    }
}

#[test]
fn handlers_check_the_permissions_that_their_apis_declare() {
    with_client(|client| async move {
        client.create_topic(TOPIC).await;
        create_group(&client).await;
        let mut seen = CheckedPermissions::new();
        check_transaction_coordinator(&client, &mut seen).await;
        let group = || Str::from(GROUP);
        let new_topic = test_requests::create_topic("new", 1, 1).topics;
        let offsets = m::offset_fetch::OffsetFetchRequestGroup {
            group_id: group(),
            topics: Some(topics!(offset_fetch::OffsetFetchRequestGroupTopic { name })),
            ..Default::default()
        };
        let missing = metadata(Some(&["missing"])).topics;
        check! {
            (&client, seen)
            ProduceRequest { acks: -1, topic_data: produce().topic_data }
            FetchRequest { topics: topics!(fetch::FetchRequestTopic { topic, partitions: vec![Default::default()] }) }
            FetchRequest { replica_id: 2 }
            ListOffsetsRequest { topics: topics!(list_offsets::ListOffsetsRequestTopic { name }) }
            MetadataRequest { topics: missing, include_cluster_authorized_operations: true }
            OffsetCommitRequest { group_id: group(), topics: topics!(offset_commit::OffsetCommitRequestTopic { name }) }
            FindCoordinatorRequest { coordinator_keys: vec![group()] }
            JoinGroupRequest { group_id: group() }
            HeartbeatRequest { group_id: group() }
            LeaveGroupRequest { group_id: group() }
            SyncGroupRequest {
                group_id: group(),
                protocol_type: Some(group()),
                protocol_name: Some(group())
            }
            DescribeGroupsRequest { groups: vec![group()] }
            ListGroupsRequest {}
            ApiVersionsRequest {}
            CreateTopicsRequest { topics: new_topic }
            DeleteRecordsRequest { topics: topics!(delete_records::DeleteRecordsRequestTopic { name }) }
            InitProducerIdRequest {}
            OffsetForLeaderEpochRequest {
                topics: topics!(offset_for_leader_epoch::OffsetForLeaderEpochRequestTopic { topic })
            }
            DescribeConfigsRequest { resources: vec![configs(2), configs(4), configs(32)] }
            DescribeConfigsRequest { resources: vec![logins()] }
            AlterConfigsRequest { resources: vec![alter(2), alter(4), alter(32)] }
            DescribeLogDirsRequest {}
            CreatePartitionsRequest { topics: topics!(create_partitions::CreatePartitionsRequestTopic { name }) }
            ElectLeadersRequest {}
            IncrementalAlterConfigsRequest { resources: vec![change(2), change(4), change(32)] }
            ListPartitionReassignmentsRequest {}
            OffsetDeleteRequest { group_id: group(), topics: topics!(offset_delete::OffsetDeleteRequestTopic { name }) }
            DescribeQuorumRequest {}
            UpdateFeaturesRequest {}
            DescribeClusterRequest { include_cluster_authorized_operations: true, endpoint_type: 1 }
            DescribeProducersRequest {
                topics: topics!(describe_producers::DescribeProducersRequestTopic { name })
            }
            ListConfigResourcesRequest {}
            DescribeTopicPartitionsRequest {
                topics: topics!(describe_topic_partitions::DescribeTopicPartitionsRequestTopic { name })
            }
            OffsetFetchRequest { groups: vec![offsets] }
            DeleteGroupsRequest { groups_names: vec![group()] }
            DeleteTopicsRequest { topic_names: vec![TOPIC.into()] }
        }
        check_absent_features(&client, &mut seen).await;
        check_delegation_tokens(&client, &mut seen).await;
        check_consumer_groups(&client, &mut seen).await;
        check_share_groups(&client, &mut seen).await;
        check_transactional_writes(&client, &mut seen).await;
        check_share_coordinator(&client, &mut seen).await;
        assert_eq!(seen.keys().copied().collect::<Vec<_>>(), SERVED);
        seen.into_iter().for_each(assert_declared);
    });
}

fn assert_declared((api, checked): (ApiKey, BTreeSet<Permission>)) {
    let declared: BTreeSet<_> = permissions(api).iter().copied().collect();
    // The authorized operations in some responses require checks of all operations.
    let is_equal = match api {
        ApiKey::Metadata | ApiKey::DescribeCluster | ApiKey::DescribeTopicPartitions => {
            declared.is_subset(&checked)
        }
        _ => declared == checked,
    };
    assert!(is_equal, "{api} declares {declared:?} and checks {checked:?}");
}

#[test]
fn broker_that_cannot_enforce_acls_closes_connections() {
    simulated_broker::run_with_defaults(None, |client| async move {
        let suspension = &client.broker.client.signals().suspension;
        assert!(!suspension.replace(true));
        let frame = request_frame(&m::FetchRequest::default(), 12, 7, None).unwrap().into_bytes();
        let result = dispatch(&client.service(), &client.peer, frame.slice(SIZE_BYTES..), Nanos(0));
        assert_eq!(result.err(), Some(RequestError::Suspended));
        assert!(suspension.replace(false));
        assert_eq!(client.create_topic(TOPIC).await.topics[0].error_code, 0);
    });
}

#[test]
fn broker_of_a_cluster_validates_its_settings_only_for_those_who_may_change_them() {
    with_client(|Client { client, authorizer }| async move {
        let client = client.forwarding(Some(Box::new(authorizer.clone())));
        let mut resource = change(4);
        resource.resource_name = "1".into();
        resource.configs.push(m::incremental_alter_configs::IncrementalAlterConfigsRequestConfig {
            name: "max.connections".into(),
            value: Some("many".into()),
            ..Default::default()
        });
        let request =
            m::IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let invalid = client.send(&request).await.responses.remove(0).error_message;
        assert!(invalid.is_some_and(|message| message.contains("many")));
        authorizer.denies_cluster.set(true);
        let denied = client.send(&request).await.responses.remove(0);
        assert_eq!(denied.error_code, ErrorCode::ClusterAuthorizationFailed.code());
    });
}
