//! What a broker tells the console about itself, and about the metadata of its cluster.
//!
//! Brokers of different versions exchange these types. Add fields only at the end of a struct, and never remove one.

mod encoding;

use millrace_formats::types::Uuid;
use serde::Serialize;

pub use encoding::Malformed;
use encoding::encoded;

/// A question to one broker. Each fills the field of [`Answer`] that has its name.
#[derive(Debug, Clone, PartialEq)]
pub enum Query {
    /// Counters, disks, replicas and groups.
    Report,
    /// Timestamps and markers of offsets in partitions that the broker leads.
    Unread(Vec<UnreadOffsets>),
    /// Who writes to and reads from this topic, or all topics.
    Clients(Option<String>),
    /// What the authorizer has denied.
    Denials,
    /// What quotas have slowed.
    Throttles,
    /// The slowest Produce and Fetch requests of the last minutes.
    SlowRequests,
    /// The open transactions in partitions that the broker leads.
    Transactions,
    /// The shards, and the latest moves between them.
    Shards,
}

encoded! {
    /// The answer to a [`Query`]. Each shard has its own rows, so a client can have several.
    pub struct Answer {
        pub report: Report,
        /// In the order of the query.
        pub unread: Vec<Unread>,
        pub clients: Vec<TopicClient>,
        pub denials: Vec<Denial>,
        pub throttles: Vec<Throttle>,
        pub slow_requests: Vec<SlowRequest>,
        pub transactions: Vec<OpenTransaction>,
        /// Whether rows or groups are missing because of a limit.
        pub is_truncated: bool,
        pub shards: Vec<Shard>,
        pub shard_moves: Vec<ShardMove>,
    }

    /// The state of a broker. Counters begin at its start.
    pub struct Report {
        pub version: String,
        /// Changes only when the broker restarts.
        pub started_ms: i64,
        /// From a monotonic clock.
        pub uptime_ms: u64,
        /// Why the broker is not fully healthy, in the words of `/readyz`.
        pub problem: Option<String>,
        /// Whether its console is on. If not, it knows neither its clients nor the incoming traffic.
        pub is_recording: bool,
        pub connections: u64,
        /// The buckets that are not empty, in ascending order.
        pub produce_latency: Vec<Bucket>,
        /// Without the time that requests have asked to wait for records.
        pub fetch_latency: Vec<Bucket>,
        pub disks: Vec<Disk>,
        /// Ordered by ID.
        pub topics: Vec<TopicReport>,
        /// The groups that the broker coordinates.
        pub groups: Vec<GroupReport>,
        /// The coordinator of these groups can be another broker. A group and topic can occur several times.
        pub share_offsets: Vec<ShareOffsets>,
        pub certificates: Vec<Certificate>,
        /// Whether `groups` may lack those of a coordinator that is loading.
        pub is_loading_groups: bool,
        /// What is wrong with tiered storage.
        pub tiering_problem: Option<String>,
    }

    /// When the key store or the trust store of a listener expires, whichever is first.
    pub struct Certificate {
        pub listener: String,
        pub expires_ms: i64,
    }

    /// A bucket of a histogram. All brokers use the same bounds.
    #[derive(Copy)]
    pub struct Bucket {
        pub upper_ns: u64,
        pub count: u64,
    }

    /// The file system of a log directory or of a write-ahead log.
    pub struct Disk {
        pub path: String,
        pub is_online: bool,
        pub total_bytes: Option<u64>,
        pub free_bytes: Option<u64>,
    }

    /// A topic on one broker. Its traffic is that of clients, without replication.
    pub struct TopicReport {
        pub id: Uuid,
        pub bytes_in: u64,
        pub records_in: u64,
        pub bytes_out: u64,
        /// The open replicas, in no particular order.
        pub replicas: Vec<Replica>,
    }

    /// The log of a partition on one broker.
    #[derive(Copy)]
    pub struct Replica {
        pub partition: i32,
        pub is_leader: bool,
        pub leader_epoch: i32,
        pub size_bytes: u64,
        pub start_offset: i64,
        pub high_watermark: i64,
        pub last_stable_offset: i64,
        /// Only the leader of a tiered partition has it.
        pub remote: Option<RemoteTier>,
    }

    /// The part of a log that is in tiered storage.
    #[derive(Copy)]
    pub struct RemoteTier {
        pub local_start_offset: i64,
        pub size_bytes: u64,
        /// Of the segments that are due for upload.
        pub pending_bytes: u64,
    }

    /// A group on its coordinator.
    pub struct GroupReport {
        pub name: String,
        /// `classic`, `consumer`, `streams` or `share`.
        pub kind: String,
        pub state: String,
        pub members: u32,
        pub offsets: Vec<TopicOffsets>,
        /// The oldest is first.
        pub rebalances: Vec<Rebalance>,
        /// The partition of `__consumer_offsets` that stores it.
        pub partition: i32,
    }

    /// Why a group has rebalanced.
    pub struct Rebalance {
        /// Increases until the coordinator is loaded again.
        pub sequence: u64,
        pub time_ms: i64,
        pub epoch: i32,
        /// Such as `session_expired`.
        pub cause: String,
        pub member: Option<Participant>,
        pub client_reason: Option<String>,
    }

    /// The member that has caused a rebalance.
    pub struct Participant {
        pub member_id: String,
        pub instance_id: Option<String>,
        pub client_id: String,
        pub client_host: String,
    }

    /// The offsets of a group in one topic.
    pub struct TopicOffsets {
        pub topic: String,
        /// Each partition with its offset.
        pub partitions: Vec<(i32, i64)>,
    }

    /// Where a share group would be in a topic if it had finished its records in order.
    pub struct ShareOffsets {
        pub group: String,
        pub offsets: TopicOffsets,
    }

    /// The offsets from `start` to before `end`, which a group has not read.
    #[derive(Copy)]
    pub struct UnreadOffsets {
        pub topic: Uuid,
        pub partition: i32,
        /// Not before the start of the log.
        pub start: i64,
        pub end: i64,
    }

    /// What the leader knows about [`UnreadOffsets`].
    #[derive(Copy)]
    pub struct Unread {
        /// An estimate of when the first record was written.
        pub timestamp_ms: Option<i64>,
        /// How many of the offsets are transaction markers.
        pub markers: u64,
    }

    /// Who has sent a request. Long text is truncated, and what is unknown is empty.
    #[derive(Eq, PartialOrd, Ord, Serialize)]
    pub struct Client {
        /// Such as `User:alice`.
        pub principal: String,
        pub host: String,
        pub client_id: String,
        pub software_name: String,
        pub software_version: String,
    }

    /// What a client has done with a topic since `first_seen_ms`.
    #[derive(Serialize)]
    pub struct TopicClient {
        pub client: Client,
        pub topic: String,
        /// `producer`, `consumer` or `share_consumer`.
        pub role: String,
        pub requests: u64,
        pub records: u64,
        pub bytes: u64,
        /// 0 for consumers.
        pub batches: u64,
        /// Over the last 10 to 20 seconds.
        pub bytes_per_s: u64,
        /// The codecs of a producer's batches.
        pub compression: Vec<String>,
        /// Of a producer's latest request.
        pub acks: Option<i32>,
        pub errors: Vec<ErrorCount>,
        pub first_seen_ms: i64,
        pub last_seen_ms: i64,
    }

    /// How often partitions have returned an error.
    #[derive(Serialize)]
    pub struct ErrorCount {
        /// Such as `MESSAGE_TOO_LARGE`.
        pub name: String,
        pub count: u64,
    }

    /// An operation that a client was denied.
    #[derive(Serialize)]
    pub struct Denial {
        /// Unlike `first_seen_ms`, this is exactly the same in every answer.
        #[serde(skip)]
        pub id: u64,
        pub client: Client,
        /// The API of the latest request.
        pub request: String,
        /// Such as `Write`.
        pub operation: String,
        /// `Topic`, `Group`, `TransactionalId` or `Cluster`.
        pub resource_type: String,
        pub resource_name: String,
        /// The ACL that denied the latest request. Without one, no ACL allowed it.
        pub acl: Option<DenyingAcl>,
        pub count: u64,
        pub first_seen_ms: i64,
        pub last_seen_ms: i64,
    }

    /// An ACL with the permission Deny, for the type of resource of its [`Denial`].
    #[derive(Serialize)]
    pub struct DenyingAcl {
        pub principal: String,
        pub host: String,
        /// That of the denial, or `All`.
        pub operation: String,
        pub resource_name: String,
        pub is_prefixed: bool,
    }

    /// A quota that a client has exceeded.
    #[derive(Serialize)]
    pub struct Throttle {
        /// Unlike `first_seen_ms`, this is exactly the same in every answer.
        #[serde(skip)]
        pub id: u64,
        pub client: Client,
        /// Such as `producer_byte_rate`.
        pub quota: String,
        /// Such as `user=alice, client-id=<default>` or `ip=10.0.0.1`. Empty if it is unknown.
        pub entity: String,
        pub limit: Option<f64>,
        pub count: u64,
        /// The sum of the pauses.
        pub throttled_ms: u64,
        pub first_seen_ms: i64,
        pub last_seen_ms: i64,
    }

    /// The slowest recent request of a client for a topic.
    #[derive(Serialize)]
    pub struct SlowRequest {
        pub client: Client,
        /// `Produce` or `Fetch`.
        pub request: String,
        /// The topic with the most bytes of records.
        pub topic: String,
        /// Of the records of that topic.
        pub bytes: u64,
        pub time_ms: i64,
        pub total_us: u64,
        pub stages: Vec<Stage>,
    }

    /// A stage of a request, with the name that it has in the metrics.
    #[derive(Serialize)]
    pub struct Stage {
        pub name: String,
        pub duration_us: u64,
    }

    /// A transaction that holds back the `read_committed` consumers of a partition.
    #[derive(Serialize)]
    pub struct OpenTransaction {
        pub topic: String,
        pub partition: i32,
        pub producer_id: i64,
        pub producer_epoch: i32,
        pub first_offset: i64,
        pub high_watermark: i64,
        /// Only known for the oldest transaction of the partition.
        pub started_ms: Option<i64>,
    }

    /// A shard of a broker. It is active if it has partitions.
    #[derive(Serialize)]
    pub struct Shard {
        pub shard: u32,
        pub log_dir: String,
        pub partitions: u64,
        pub connections: u64,
        /// The part of a core that it has used lately.
        pub load: f64,
    }

    /// Partitions that have moved to another shard for one reason.
    #[derive(Serialize)]
    pub struct ShardMove {
        pub time_ms: i64,
        pub from: u32,
        pub to: u32,
        pub partitions: u64,
        /// Such as `saturated`.
        pub reason: String,
        /// That of their old shard.
        pub load: f64,
        /// The longest of their pauses.
        pub pause_us: u64,
    }
}

/// The metadata of the cluster, as this node has it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Kafka's")]
pub struct Topology {
    pub cluster_id: String,
    /// This node.
    pub node_id: i32,
    /// Ordered by id.
    pub brokers: Vec<Broker>,
    /// Ordered by name.
    pub topics: Vec<Topic>,
}

/// A registered broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Kafka's")]
pub struct Broker {
    pub id: i32,
    /// The advertised `host:port` of a listener for clients.
    pub address: String,
    pub rack: Option<String>,
    pub is_fenced: bool,
}

/// A topic in the metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Kafka's")]
pub struct Topic {
    pub name: String,
    pub id: Uuid,
    pub is_internal: bool,
    /// Ordered by index.
    pub partitions: Vec<Partition>,
}

/// A partition in the metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Kafka's")]
pub struct Partition {
    pub index: i32,
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub in_sync: Vec<i32>,
    /// Replicas that a reassignment adds do not count as missing.
    pub is_under_replicated: bool,
}
