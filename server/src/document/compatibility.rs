//! Generates `docs/reference/apis.md`: the supported APIs and versions, and the differences from Kafka 4.3. The supported APIs come from
//! the table that requests are dispatched with.

use crate::api::SERVED;
use crate::protocol::ApiKey;

/// An API of Kafka 4.4 brokers.
#[derive(Debug, Clone, Copy)]
pub struct KafkaApi {
    /// The API key.
    pub key: i16,
    /// The name.
    pub name: &'static str,
    /// The lowest and the highest stable version.
    pub versions: (i16, i16),
    /// For supported APIs the differences from Kafka, if there are any; for others the reason why they are missing.
    pub note: &'static str,
}

const ACLS: &str =
    "the code 0 (`UNKNOWN`) is treated like any undefined code; Kafka closes the connection";
const NO_TOKENS: &str =
    "the response is that of a plaintext listener, where tokens are not allowed";
const QUORUM: &str =
    "a single node is its only voter, and the controllers of a cluster serve it themselves";
const SHARE: &str = "share groups are not implemented yet";
const STREAMS: &str =
    "streams groups (KIP-1071) are not implemented yet; applications use the classic protocol";
const TELEMETRY: &str =
    "as in Kafka without a telemetry reporter, which does not announce these APIs either";

macro_rules! kafka_apis {
    ($($key:literal $name:ident $min:literal $max:literal $note:expr;)*) => {
        /// The APIs and versions that `kafka-broker-api-versions` shows for Kafka 4.4.0, without the versions of Produce that Kafka
        /// announces but does not support.
        pub const KAFKA: &[KafkaApi] = &[$(
            KafkaApi { key: $key, name: stringify!($name), versions: ($min, $max), note: $note },
        )*];
    };
}

kafka_apis! {
    0 Produce 3 13 "the response is sent when the batch is on disk, also with `acks=1`";
    1 Fetch 4 18 "there is no tiered storage";
    2 ListOffsets 1 11 "there is no tiered storage";
    3 Metadata 0 13 "";
    8 OffsetCommit 2 10 "";
    9 OffsetFetch 1 10 "all offsets of a group are returned once, however often they are requested";
    10 FindCoordinator 0 6 "groups and transactions; if a request creates their internal topic, the response waits for it";
    11 JoinGroup 0 9 "";
    12 Heartbeat 0 4 "";
    13 LeaveGroup 0 5 "";
    14 SyncGroup 0 5 "";
    15 DescribeGroups 0 6 "a group that is named twice is described once";
    16 ListGroups 0 5 "";
    17 SaslHandshake 0 1 "there is no Kerberos; other requests before the end of an authentication close the connection without a response";
    18 ApiVersions 0 5 "";
    19 CreateTopics 2 7 "no `create.topic.policy.class.name`";
    20 DeleteTopics 1 6 "";
    21 DeleteRecords 0 2 "";
    22 InitProducerId 0 5 "a fenced producer cannot abort the transaction of its successor";
    23 OffsetForLeaderEpoch 2 4 "";
    24 AddPartitionsToTxn 0 5 "waits briefly for the markers of the previous transaction";
    25 AddOffsetsToTxn 0 4 "";
    26 EndTxn 0 5 "";
    27 WriteTxnMarkers 1 2 "a negative producer id or epoch is rejected";
    28 TxnOffsetCommit 0 6 "";
    29 DescribeAcls 1 3 ACLS;
    30 CreateAcls 1 3 ACLS;
    31 DeleteAcls 1 3 ACLS;
    32 DescribeConfigs 1 4 "loggers have no settings";
    33 AlterConfigs 0 2 "not loggers";
    34 AlterReplicaLogDirs 1 2 "";
    35 DescribeLogDirs 1 5 "";
    36 SaslAuthenticate 0 2 "SCRAM answers an unknown user with a made-up salt, and rejects it at the next step";
    37 CreatePartitions 0 3 "not for `__consumer_offsets` in a cluster";
    38 CreateDelegationToken 1 3 NO_TOKENS;
    39 RenewDelegationToken 1 2 NO_TOKENS;
    40 ExpireDelegationToken 1 2 NO_TOKENS;
    41 DescribeDelegationToken 1 3 NO_TOKENS;
    42 DeleteGroups 0 3 "";
    43 ElectLeaders 0 2 "";
    44 IncrementalAlterConfigs 0 1 "not loggers";
    45 AlterPartitionReassignments 0 1 "";
    46 ListPartitionReassignments 0 0 "";
    47 OffsetDelete 0 0 "";
    48 DescribeClientQuotas 0 1 "";
    49 AlterClientQuotas 0 1 "a single node accepts addresses, but no host names";
    50 DescribeUserScramCredentials 0 0 "";
    51 AlterUserScramCredentials 0 0 "";
    55 DescribeQuorum 0 2 "the response contains no controller listeners";
    57 UpdateFeatures 0 2 "a single node cannot raise `kraft.version`";
    60 DescribeCluster 0 2 "";
    61 DescribeProducers 0 0 "";
    64 UnregisterBroker 0 0 "the running broker cannot unregister itself";
    65 DescribeTransactions 0 0 "an id that is named twice is described once";
    66 ListTransactions 0 2 "";
    68 ConsumerGroupHeartbeat 0 1 "the heartbeat interval is shorter during a rebalance";
    69 ConsumerGroupDescribe 0 1 "a group that is named twice is described once";
    71 GetTelemetrySubscriptions 0 0 TELEMETRY;
    72 PushTelemetry 0 0 TELEMETRY;
    74 ListConfigResources 0 1 "";
    75 DescribeTopicPartitions 0 0 "";
    76 ShareGroupHeartbeat 1 1 SHARE;
    77 ShareGroupDescribe 1 1 SHARE;
    78 ShareFetch 1 2 SHARE;
    79 ShareAcknowledge 1 2 SHARE;
    80 AddRaftVoter 0 1 QUORUM;
    81 RemoveRaftVoter 0 0 QUORUM;
    83 InitializeShareGroupState 0 0 SHARE;
    84 ReadShareGroupState 0 0 SHARE;
    85 WriteShareGroupState 0 1 SHARE;
    86 DeleteShareGroupState 0 0 SHARE;
    87 ReadShareGroupStateSummary 0 1 SHARE;
    88 StreamsGroupHeartbeat 0 1 STREAMS;
    89 StreamsGroupDescribe 0 1 STREAMS;
    90 DescribeShareGroupOffsets 0 1 SHARE;
    91 AlterShareGroupOffsets 0 0 SHARE;
    92 DeleteShareGroupOffsets 0 0 SHARE;
    93 StreamsGroupTopologyDescriptionUpdate 0 0 STREAMS;
    94 UnregisterController 0 0 "in a cluster, only with controllers of Kafka 4.4";
}

const INTRODUCTION: &str = "# Compatibility

<!-- Generated by `document::compatibility::markdown()`. After changing the tables, run
     `UPDATE_DOCS=1 tools/test unit server documentation` -->

millrace implements the protocol of Apache Kafka 4.4 for unmodified clients. The ApiVersions response contains exactly the APIs in
the first table.

- The broker closes a connection after a request with an unsupported API or version, as Kafka does. The exception is
  ApiVersions, which returns `UNSUPPORTED_VERSION` and the supported versions (KIP-511).
- Produce is announced from version 0, as in Kafka, because older versions of librdkafka need that for compression
  (KAFKA-18659). Versions 0 to 2 are not supported.
- The oldest supported clients are the same as for Kafka 4.x (KIP-896): Java clients 2.1, librdkafka 1.8.2, sarama 1.29.1
  and kafkajs 1.15.
- [Quotas](../operate/quotas.md) allow shorter bursts than in Kafka by default. Without `authorizer.class.name`, every client has full access.
";

const SERVED_INTRODUCTION: &str = "
## Supported APIs

Where the supported versions differ from those of Kafka 4.4, the table shows both.

| key | API | versions | differences from Kafka |
|--|--|--|--|
";

const MISSING_INTRODUCTION: &str = "
## Unsupported APIs

| key | API | Kafka 4.4 | reason |
|--|--|--|--|
";

const BEHAVIOUR: &str = "
## Differences in behaviour

- **Acknowledged records are on disk.** With `acks=1` and `acks=all`, the broker flushes a batch to disk before it responds
  (see `millrace.durability`). With `acks=0` there is no response, as in Kafka.
- **Topic changes are complete when the response arrives.** A single node responds to CreateTopics, CreatePartitions, DeleteTopics
  and configuration changes once they are durable and in effect on every shard. A client therefore never gets
  `UNKNOWN_TOPIC_OR_PARTITION` for a topic that it has just created. `timeout_ms` has no effect on these requests. As in Kafka, a
  metadata request that creates a topic automatically does not wait for it.
- **A single node creates topics with one replica** if the default is higher, among them the internal ones. Kafka does not create them.
- **Brokers of a cluster** differ in a few more ways, which [cluster](../operate/cluster.md) lists.
- **Batches that no consumer could read are rejected.** Kafka stores compressed batches whose records have wrong lengths. Where
  Kafka answers an invalid batch with `UNKNOWN_SERVER_ERROR`, the error code and the message say what is wrong.
- **A batch has at most 100 MiB**, whatever `max.message.bytes` says, and at most 128 MiB after decompression. Larger ones are
  rejected. Followers do not copy a batch of more than 100 MiB from a Kafka leader, and a partition that contains one may not open:
  leave it on Kafka until the batch is deleted.
- **Groups stay in their partitions when `__consumer_offsets` grows**, so the new partitions stay unused. A Kafka broker that restarts
  spreads groups over all partitions, and loses their offsets. In a cluster, millrace therefore rejects requests to add partitions to it.
- **Idempotent producers can repeat any of their last five batches**, also after a restart of the broker. After a restart, Kafka may
  remember only the last one, and answer `OUT_OF_ORDER_SEQUENCE_NUMBER` to the others.
- **A producer starts with sequence number 0** in a partition that has never had records, as in Kafka's trunk (KAFKA-15591). Kafka 4.4
  accepts any number, so that a batch can overtake another one.
- **Transactions** differ in a few ways, which [transactions](../use/transactions.md) lists.
- **Committed offsets are deleted with their topic**, as in Kafka 4.x.
- **Idempotent producers are forgotten when they are idle**: when neither their newest timestamp nor their last write is younger
  than `producer.id.expiration.ms`. Kafka looks only at timestamps, and so forgets producers that copy old records.
- **Partitions move to another log directory** while they are in use. At the end of a move, requests for the partition fail for a moment with
  `NOT_LEADER_OR_FOLLOWER`, which clients retry; Kafka only delays them. A move that a restart interrupts begins again from the start.
- **Log compaction** keeps the same records as Kafka's log cleaner. Each shard cleans one log at a time. Tombstones of a log
  without new records are removed when `delete.retention.ms` is over; Kafka keeps them until there are new records.
- **Consumer groups** use the classic protocol or [the consumer protocol](../use/groups.md) (KIP-848). Members of the latter send
  heartbeats more often during a rebalance, and cannot use assignors that are Java classes.
- **Log directories**: the metadata log is always in the first of `log.dirs`; there is no `metadata.log.dir`. If
  the log directory of a partition is missing at start-up, the partition stays offline until the directory is back or the topic is
  deleted; it is not recreated elsewhere. On a single node, a partition in a failed directory keeps its
  leader, and clients get `KAFKA_STORAGE_ERROR`.
";

/// `tools/interop/differential/compare.py` reads this table from the manual.
const RESPONSES: &str = "
## Differences in responses

A check sends requests of every API to clusters of Kafka and of millrace in several states, and compares whole responses
([how](../internals/testing.md)). It accepts exactly the differences in this table. The requests have the names that the check gives them, and
`*` matches any text. Records are compared up to the end of their leader epoch, because a read from disk ends there.

| APIs | requests | fields | difference and reason |
|--|--|--|--|
| `*` | `*` | `*ErrorMessage` | Error messages have their own wording. Clients act on the codes. |
| `ApiVersions` | `*` | `ApiKeys[*]`, `ApiKeys[18].MaxVersion`, `ApiKeys[28].MaxVersion`, `ApiKeys[42].MaxVersion`, `SupportedFeatures*` | Unsupported APIs are not announced. Versions of APIs and features go up to those of Kafka 4.4. |
| `Fetch`, `ListOffsets` | `partition named twice` | `* again]` | Each entry of the request gets an answer. Kafka merges them. |
| `Fetch`, `ListOffsets` | `undefined isolation level` | `*` | It counts as `read_uncommitted`. Kafka fails with `UNKNOWN_SERVER_ERROR`. |
| `ListOffsets` | `earliest*, replica id -2` | `*LeaderEpoch` | A follower with an empty log returns the current leader epoch. Kafka returns -1, because it has no epoch with records. |
| `Fetch` | `limit within a batch` | `*Records` | Only whole batches are returned. Clients discard the partial batch that Kafka adds. |
| `Fetch` | `replica id -3` | `*` | It is served like a consumer. Kafka uses this id internally for moves between log directories, and returns uncommitted records. |
| `Fetch` | `replica id 2`, `replica id 9*` | `*` | Followers need version 13 (Kafka 3.1), because their sessions use topic ids. They also get the leader's endpoint, and their offset is checked before their id. |
| `Fetch` | `newer epoch`, `older epoch` | `*ErrorCode` | Before version 11, a follower returns `NOT_LEADER_OR_FOLLOWER` without checking the epoch. Clients retry after either error. |
| `Produce` | `*` | `*LogStartOffset` | It is -1 after an error. Clients use it only after `UNKNOWN_PRODUCER_ID`, which is never returned. |
| `Produce` | `timeout` | `*BaseOffset` | It is -1, because the records may never be committed. |
| `Produce` | `repeated sequence` | `*LogAppendTimeMs` | It is -1 with `CreateTime`, as in the first response. Kafka returns the timestamp of the batch. |
| `Produce` | `empty records`, `incomplete batch`, `two batches`, `undefined codec` | `*ErrorCode`, `*CurrentLeader*`, `NodeEndpoints*` | Only the leader validates batches. An undefined codec is `UNSUPPORTED_COMPRESSION_TYPE` instead of `UNKNOWN_SERVER_ERROR`. |
| `Metadata` | `topic id and name` | `Brokers*`, `ClusterId`, `ControllerId` | The response to an invalid request still describes the cluster. |
| `JoinGroup`, `SyncGroup`, `Heartbeat`, `LeaveGroup`, `OffsetDelete` | `empty id*`, `short session`, `long session` | `ErrorCode`, `MemberId` | Only the coordinator validates group ids and session timeouts. Other brokers return `NOT_COORDINATOR`. |
| `DescribeGroups`, `DeleteGroups`, `OffsetCommit`, `OffsetDelete` | `group of the deleted topic*`, `old topic id*` | `*` | A group that never had members disappears with its last offset. Kafka keeps it until its next check for expired offsets. |
| `DescribeConfigs` | `broker` | `*[listeners].Synonyms*`, `*[node.id].Synonyms*` | The defaults differ: the broker starts without settings, and listens on loopback. |
| `DescribeConfigs` | `documentation` | `*Documentation` | The descriptions are those of [settings](settings.md). |
| `DescribeConfigs`, `IncrementalAlterConfigs` | `logger` | `*` | Loggers have no settings. |
| `DescribeConfigs` | `all brokers` | `*[millrace.offsets.topic.partitions.*` | The cluster records the number of partitions by which groups are assigned to coordinators. |
| `AlterConfigs`, `IncrementalAlterConfigs` | `null value`, `undefined type` | `*ErrorCode` | The controllers decide: a null value removes the setting, and an undefined type is `UNSUPPORTED_VERSION`. Kafka's brokers return `INVALID_REQUEST` first. |
| `FindCoordinator` | `share group` | `*ErrorCode` | There are no coordinators of share groups, so the error is `UNSUPPORTED_VERSION`. |
| `ConsumerGroupHeartbeat` | `revocation`, `revoked`, `still owns the partitions`, `unreleased partitions`, `other subscription` | `HeartbeatIntervalMs` | It is shorter during a rebalance, so that partitions move sooner ([groups](../use/groups.md)). |
| `ConsumerGroupDescribe` | `empty`, `after a static member` | `*AssignmentEpoch` | It equals the group epoch in an empty group, as in Kafka 4.4. |
| `DescribeConfigs` | `group with settings` | `*[errors.deadletterqueue.*]`, `*[streams.assignor.name]`, `*[streams.rack.aware.assignment.tags]` | Kafka 4.4 has added these settings. |
";

/// Checked with the tools of Kafka 4.3.1.
const TOOLS: &str = "
## Kafka's tools

| tool | supported |
|--|--|
| `kafka-topics` | everything |
| `kafka-console-producer`, `kafka-console-consumer` | everything |
| `kafka-consumer-groups` | everything: list, describe (offsets, members, state), reset and delete offsets, delete |
| `kafka-groups` | list |
| `kafka-configs` | topics, brokers, groups and client metrics: everything; users and clients: describe |
| `kafka-get-offsets`, `kafka-delete-records`, `kafka-log-dirs` | everything |
| `kafka-leader-election`, `kafka-features`, `kafka-cluster`, `kafka-reassign-partitions` | everything |
| `kafka-metadata-quorum` | describe |
| `kafka-transactions` | `list`, `describe`, `describe-producers`, `find-hanging` and `abort` |
| `kafka-acls` | everything, with an [authorizer](../operate/security.md#authorization) |
| `kafka-delegation-tokens` | the same error as from a Kafka broker without delegation tokens |
| `kafka-client-metrics` | everything; subscriptions are stored, but the broker does not ask clients for metrics |
| `kafka-broker-api-versions`, `kafka-dump-log` and the performance tools | everything |
| `kafka-share-groups`, `kafka-streams-groups` | nothing yet |
";

/// The content of `docs/reference/apis.md`.
#[must_use]
pub fn markdown() -> String {
    let mut text = INTRODUCTION.to_owned();
    text.push_str(SERVED_INTRODUCTION);
    for api in KAFKA {
        if let Some(served) = served(api) {
            text.push_str(&served_row(api, served));
        }
    }
    text.push_str(BEHAVIOUR);
    text.push_str(RESPONSES);
    text.push_str(TOOLS);
    text.push_str(MISSING_INTRODUCTION);
    for api in KAFKA.iter().filter(|api| served(api).is_none()) {
        let (key, name, versions) = (api.key, api.name, range(api.versions));
        text.push_str(&format!("| {key} | {name} | {versions} | {} |\n", api.note));
    }
    text
}

/// The API key, if the broker supports the API.
fn served(api: &KafkaApi) -> Option<ApiKey> {
    SERVED.iter().copied().find(|served| served.code() == api.key)
}

fn served_row(api: &KafkaApi, served: ApiKey) -> String {
    let spec = served.spec();
    let ours = (spec.min, spec.max);
    let versions = if ours == api.versions {
        range(ours)
    } else {
        format!("{} (Kafka {})", range(ours), range(api.versions))
    };
    format!("| {} | {} | {versions} | {} |\n", api.key, api.name, api.note)
}

fn range((min, max): (i16, i16)) -> String {
    if min == max { min.to_string() } else { format!("{min}-{max}") }
}
