//! Limits and intervals of the server. The engine has its own `limits.rs`.

use millrace_base::Limit;
use millrace_base::limits::CHUNK_BYTES;

/// Maximum number of Produce requests in flight per connection.
pub const PIPELINED_REQUESTS_MAX: usize = 64;

/// Total size of a connection's requests in flight from which on it reads no more requests. Bytes.
pub const PIPELINED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Size of a send operation from which on no more responses are added to it. Bytes.
pub const SEND_BYTES: usize = 1024 * 1024;
/// The lists of a Produce or Fetch request are reused if they have room for at most this many partitions.
pub const REUSED_PARTITIONS_MAX: usize = 64;
/// The same for all unused lists of a shard's Fetch requests together.
pub const SPARE_FETCH_PARTITIONS_MAX: usize = 512;

/// A frame with at least this many missing bytes is received directly into its own buffer. Bytes.
pub const DIRECT_RECEIVE_BYTES: usize = 16 * 1024;

/// How much of a frame that is probably large is received before its own buffer is allocated. Bytes.
pub const LARGE_FRAME_START_BYTES: u32 = 512;

/// How much is received of an unknown frame while a container has many connections. Bytes.
pub const CROWDED_RECEIVE_BYTES: usize = 2 * 1024;

/// How much is received at a time from a client that is not authenticated. Larger frames and TLS handshakes need a reservation. Bytes.
pub const HANDSHAKE_RECEIVE_BYTES: u32 = 8 * 1024;

/// The memory of a listener on a shard for clients that are not authenticated. It has this much for each of large TLS handshakes, frames
/// up to [`TOKEN_FRAME_BYTES`], and larger frames. Bytes.
pub const HANDSHAKE_MEMORY_BYTES: usize = 4 << 20;

/// A frame of this size has room for the largest OAuth token. Bytes.
pub const TOKEN_FRAME_BYTES: usize = 72 * 1024;

/// The memory of a shard for large requests of other brokers while clients hold all memory for requests. It suffices for fetches of
/// 30,000 partitions. Bytes.
pub const BROKER_REQUEST_RESERVE_BYTES: usize = 1 << 20;

/// The memory of a controller for requests in flight, unless `queued.max.request.bytes` is set. Bytes.
pub const CONTROLLER_REQUEST_BYTES: usize = 64 << 20;

/// Its memory for the metadata log and for changes of in-sync replicas while other requests hold all of that. Bytes.
pub const CONTROLLER_REQUEST_RESERVE_BYTES: usize = 32 << 20;

/// The time between two re-authentications of a connection, as in Kafka. Milliseconds.
pub const REAUTHENTICATION_INTERVAL_MS_MIN: u64 = 1000;

/// Initial buffer size for a large frame. Bytes.
pub const FRAME_INITIAL_BYTES: usize = 64 * 1024;

/// The buffer of a large frame may be this many times larger than the part that has been received.
pub const FRAME_GROWTH_FACTOR: usize = 4;

/// Maximum size of a receive operation. It bounds how much a slow client has to send to show progress. Bytes.
pub const RECEIVE_BYTES: usize = 1024 * 1024;

/// The connection of a frame that waits for memory is closed if no waiting frame has got any for this long. Milliseconds.
pub const MEMORY_WAIT_MS: u64 = 10_000;

/// How long a client may pause in the middle of a request while others wait for its memory. It allows for several retransmissions.
/// Milliseconds.
pub const SENDER_STALL_TIMEOUT_MS: u64 = 3_000;

/// Part of the request memory for the beginnings of large frames. Frames that have arrived completely get the same amount again.
pub const FRAME_MEMORY_DIVISOR: usize = 8;

/// The slot of a shard in a shared budget admits its equal share, and at least a batch of the default size. Bytes.
pub const SLOT_BYTES_MIN: usize = (1024 + 256) * 1024;

/// Part of a shared budget that all shards together take ahead of their needs.
pub const MEMORY_ADVANCE_DIVISOR: usize = 32;

/// The most that one shard takes ahead of its needs. Bytes.
pub const MEMORY_ADVANCE_BYTES_MAX: usize = 256 * 1024;

/// Part of `millrace.memory.bytes` for records in fetch responses that have not been sent yet.
pub const RESPONSE_MEMORY_DIVISOR: u64 = 8;

/// A client is taken to have read a response this long after it was sent, if it has acknowledged the bytes. Milliseconds.
pub const SETTLED_MS: u64 = 1_000;

/// The part of the default of `max.connections` by which brokers and admin tools may exceed it.
pub const CONNECTION_RESERVE_DIVISOR: u32 = 16;

/// A connection of that reserve is closed once it is idle after this time, unless it is that of a broker. Milliseconds.
pub const RESERVE_CONNECTION_MS: u64 = 10_000;

/// The same for one that has sent nothing. Milliseconds.
pub const SILENT_RESERVE_CONNECTION_MS: u64 = 1_000;

/// Part of `millrace.memory.bytes` for cached indexes of sealed segments. Read-ahead gets the same amount again, and recent records get
/// the rest.
pub const CACHE_MEMORY_DIVISOR: u64 = 16;

/// Sockets may refer to this part of the read cache, which the kernel cannot take back meanwhile.
pub const SPLICED_CACHE_DIVISOR: u64 = 16;
/// So much of the cache does not count for that, because a small container has no room for it. Bytes.
pub const UNSPLICED_CACHE_BYTES: u64 = 1 << 30;
/// They refer to at most this part of `millrace.memory.bytes`, because the cache may be set above the limit of a container.
pub const SPLICED_MEMORY_DIVISOR: u64 = 4;

/// Maximum part of the free response memory that a single fetch reserves. It leaves memory for others, and limits how much a client
/// occupies that does not read its responses.
pub const FETCH_MEMORY_DIVISOR: usize = 6;

/// What a fetch may reserve even if little memory is free. Bytes.
pub const FETCH_BYTES_MIN: Limit<usize> = Limit::new(2 * CHUNK_BYTES.usual, 2 * CHUNK_BYTES.small);

/// By how much a fetch over several shards may exceed its limit with records in memory, before it drops the surplus. Bytes.
pub const FETCH_SURPLUS_BYTES: usize = 1024 * 1024;

/// Part of the response memory for clients that have not read any response completely yet. The rest is for clients that have.
pub const UNPROVEN_READER_MEMORY_DIVISOR: usize = 4;

/// The longest wait of a fetch for a download, which is not cancelled with it, or for a free share session. Milliseconds.
pub const DELAYED_FETCH_MS_MAX: u64 = 1_000;

/// How long a new high watermark waits for records with which it can be sent to a follower that consumers read from. Milliseconds.
pub const HIGH_WATERMARK_DELAY_MS: u64 = 2;

/// Part of the response memory for followers, if the broker belongs to a cluster.
pub const FOLLOWER_MEMORY_DIVISOR: usize = 4;

/// Part of the response memory that may be in use before memory counts as scarce. If stalled clients hold more than that, they are
/// disconnected after the first check without progress.
pub const STALLED_MEMORY_DIVISOR: usize = 8;

/// How long a client may leave a response unread, or a large handshake incomplete, while others wait for its memory. It is longer than a
/// usual garbage collection pause. Milliseconds.
pub const STALL_TIMEOUT_MS: u64 = 1_000;

/// How long a receive of bytes that have already arrived may take, for a handshake that has used up its time. Milliseconds.
pub const HANDSHAKE_LAST_POLL_MS: u64 = 5;

/// A client that reads less than this within [`STALL_TIMEOUT_MS`] counts as stalled. Even slow links are faster. Bytes.
pub const STALL_PROGRESS_BYTES_MIN: u64 = 32 * 1024;

/// How often to check how much of a response a client has read. Milliseconds.
pub const STALL_CHECK_INTERVAL_MS: u64 = 250;

/// While memory is scarce, how often to check whether a client has read its last response, or has sent all of a request. Milliseconds.
pub const ACK_POLL_INTERVAL_MS: u64 = 20;

/// How long to stop accepting connections when the process has no file descriptors left. Milliseconds.
pub const ACCEPT_PAUSE_MS: u64 = 100;

/// Part of the descriptors for connections that only the listener between brokers may use, if there are other listeners.
pub const BROKER_DESCRIPTORS_DIVISOR: u32 = 8;

/// The most descriptors that this part has. Each shard of another broker needs at least one.
pub const BROKER_DESCRIPTORS_MAX: u32 = 16_384;

/// How often the watchdog checks the shards. Milliseconds.
pub const WATCHDOG_INTERVAL_MS: u64 = 1_000;

/// How often to log the counters while there is traffic. Milliseconds.
pub const METRICS_LOG_INTERVAL_MS: u64 = 60_000;

/// Maximum number of lines that one place in the code may log as warnings or errors per [`REPEATED_WARNINGS_INTERVAL_MS`]. Further ones
/// are only counted.
pub const REPEATED_WARNINGS_MAX: u32 = 20;

/// See [`REPEATED_WARNINGS_MAX`]. Milliseconds.
pub const REPEATED_WARNINGS_INTERVAL_MS: u64 = 10_000;

/// How many of the slowest requests to keep for each second.
pub const SLOW_REQUESTS_PER_SECOND: usize = 32;

/// For how many seconds to keep the slowest requests.
pub const SLOW_SECONDS: usize = 60;

/// Maximum length of the client id that is kept with a slow request. Bytes.
pub const SLOW_CLIENT_ID_BYTES: usize = 64;

/// Maximum number of slow requests in a response of the admin port.
pub const SLOW_REQUESTS_REPORTED_MAX: usize = 2_048;

/// The longest duration that histograms can distinguish. Nanoseconds.
pub const STAGE_NS_MAX: u64 = 120_000_000_000;

/// Maximum number of concurrent connections to the admin port. Further ones replace the oldest.
pub const ADMIN_CONNECTIONS_MAX: usize = 32;

/// How many of them are never replaced, because their clients may read the metrics. The rest is left for probes.
pub const ADMIN_PROTECTED_CONNECTIONS_MAX: usize = ADMIN_CONNECTIONS_MAX / 2;

/// How long a new connection to the admin port is safe from being replaced. Milliseconds.
pub const ADMIN_GRACE_MS: u64 = 250;

/// The same while many connections wait to be accepted, because a probe may be the last of them. Milliseconds.
pub const ADMIN_FLOOD_GRACE_MS: u64 = 10;

/// Maximum size of the request line and headers of a request to the admin port. Bytes.
pub const ADMIN_HEADER_BYTES_MAX: usize = 8 * 1024;

/// How long the admin port waits for the headers of a request. Milliseconds.
pub const ADMIN_HEADER_TIMEOUT_MS: u64 = 5_000;

/// Maximum duration of a connection to the admin port. Milliseconds.
pub const ADMIN_CONNECTION_TIMEOUT_MS: u64 = 300_000;

/// How long the admin port waits for the report of a shard. Milliseconds.
pub const ADMIN_SHARD_TIMEOUT_MS: u64 = 2_000;

/// Maximum number of queued requests from the admin port to a shard. Others are rejected.
pub const ADMIN_QUEUE_MAX: usize = 8;

/// Maximum size of a response from another node. It limits `replica.fetch.response.max.bytes`. Bytes.
pub const NODE_RESPONSE_BYTES_MAX: usize = 512 * 1024 * 1024;

/// Memory for a response from another node is allocated in steps of at least this size, as the response arrives. Bytes.
pub const NODE_RESPONSE_STEP_BYTES: usize = 512 * 1024;

/// How long a host name may take to resolve. The C library waits 5 s for each name server that is down. Milliseconds.
pub const RESOLVE_TIMEOUT_MS: u64 = 12_000;

/// Delay before a request to the active controller is sent again. Milliseconds.
pub const CONTROLLER_RETRY_MS: u64 = 50;

/// The same after the first failure. The delay doubles with each further one. Milliseconds.
pub const CONTROLLER_RETRY_MS_MIN: u64 = 10;

/// How long the leader of the quorum may wait for new metadata before it replies. Milliseconds.
pub const METADATA_FETCH_WAIT_MS: i32 = 500;

/// Delay before a registration or a heartbeat that failed is tried again. Milliseconds.
pub const REGISTRATION_RETRY_MS: u64 = 500;

/// For how long writes may fail because the disk is full before other brokers take over. Milliseconds.
pub const FULL_DISK_MS_MAX: u64 = 1_000;

/// How long no write may fail until a disk that was full counts as usable. Milliseconds.
pub const FULL_DISK_RECOVERY_MS: u64 = 10_000;

/// Interval of heartbeats while the broker waits for the controller. Milliseconds.
pub const STARTING_HEARTBEAT_INTERVAL_MS: u64 = 20;

/// How often to check whether a heartbeat has to be sent early. Milliseconds.
pub const HEARTBEAT_CHECK_INTERVAL_MS: u64 = 100;

/// The number of logs that one heartbeat describes. The next one follows at once.
pub const HEARTBEAT_LOGS_MAX: usize = 2_000;

/// How long a request for an unclean election waits until the running replicas have reported their logs. Milliseconds.
pub const ELECTION_REPORTS_WAIT_MS: u64 = 5_000;

/// How long the response to a client waits until this broker has applied a change by the controllers. Milliseconds.
pub const METADATA_WAIT_MS: u64 = 2_000;

/// How long a change of `cordoned.log.dirs` waits until the controllers act on it. It is half of the time that clients wait. Milliseconds.
pub const CORDON_WAIT_MS: u64 = 15_000;

/// How often to check that. Milliseconds.
pub const METADATA_CHECK_INTERVAL_MS: u64 = 5;

/// How often a broker of a cluster looks for changes of `__consumer_offsets`. Milliseconds.
pub const OFFSETS_TOPIC_CHECK_INTERVAL_MS: u64 = 100;

/// Maximum number of replicas in a request that reports their log directories, as in Kafka.
pub const ASSIGNED_REPLICAS_MAX: usize = 2_250;

/// How long a shutdown waits until other brokers lead the partitions of this one, as in Kafka. Seconds.
pub const CONTROLLED_SHUTDOWN_TIMEOUT_S: u64 = 300;

/// After how long without progress a shutdown logs what it waits for. Seconds.
pub const SHUTDOWN_STALL_NOTICE_S: u64 = 10;

/// After how long without progress the process ends without completing its shutdown. Seconds.
pub const SHUTDOWN_STALL_S_MAX: u64 = 30;

/// The same for a step of the shutdown that does progress. Seconds.
pub const SHUTDOWN_STEP_S_MAX: u64 = 600;

/// The largest request with which a controller replicates its log. Its listeners accept this size whatever `socket.request.max.bytes` is.
pub const QUORUM_REQUEST_BYTES_MAX: usize = 16 << 20;

/// How long the controlled shutdown of a node with both roles waits for a quorum, whose nodes may all be stopping. Milliseconds.
pub const SHUTDOWN_WITHOUT_QUORUM_MS: u64 = 1_500;

/// How often the main thread checks for that, and for signals while it waits for the quorum at start-up. Milliseconds.
pub const QUORUM_CHECK_INTERVAL_MS: u64 = 100;

/// Transactions of one AddPartitionsToTxn request that are passed to their coordinators at the same time.
pub const CONCURRENT_TRANSACTION_CALLS_MAX: usize = 1_024;

const _: () = assert!(DIRECT_RECEIVE_BYTES <= FRAME_INITIAL_BYTES);
const _: () = assert!(FRAME_GROWTH_FACTOR >= 2);

/// How long a replica fetcher waits after the first failure. The time doubles with each further one.
pub const REPLICA_RETRY_MS_MIN: u64 = 20;

/// An idle fetch of a follower lasts at most this part of its `replica.socket.timeout.ms` and of the leader's `replica.lag.time.max.ms`.
pub const REPLICA_IDLE_WAIT_DIVISOR: u64 = 6;

/// The responses that all replica fetchers ask for together are at most this part of the broker's memory.
pub const REPLICA_RESPONSES_MEMORY_DIVISOR: u64 = 4;

/// Each of them may ask for this much anyway. Bytes.
pub const REPLICA_RESPONSE_BYTES_MIN: u64 = 1 << 20;

/// The least time between two fetches that are interrupted because other partitions have to be fetched from the same leader.
pub const REPLICA_INTERRUPT_INTERVAL_MS: u64 = 100;

/// Maximum number of transactions or partitions in one request to another broker.
pub const QUEUED_REQUEST_ITEMS_MAX: usize = 1_000;

/// The connections on which a shard writes share state to one other broker, and those on which it reads.
/// A request has only one group, and waits for its commit.
pub const SHARE_STATE_CONNECTIONS: usize = 8;

/// Many shards divide this number among them instead.
pub const SHARE_STATE_BROKER_CONNECTIONS: usize = 64;

/// How long a share coordinator is tried, unless `share.coordinator.write.timeout.ms` is longer. Milliseconds.
pub const SHARE_STATE_TIMEOUT_MS: u64 = 5_000;

/// The first and the longest pause between these attempts. Milliseconds.
pub const SHARE_STATE_RETRY_MS: (u64, u64) = (10, 500);

/// How often to check whether a broker that does not answer still leads the partitions of a marker. Milliseconds.
pub const MARKER_LEADER_CHECK_INTERVAL_MS: u64 = 250;
