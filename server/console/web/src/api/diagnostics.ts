// What only brokers know about their clients. Each route is a list, and each type here one of its rows.

/** What is unknown is empty. */
export interface Client {
  principal: string;
  host: string;
  client_id: string;
  software_name: string;
  software_version: string;
}

export interface Observed<T = unknown> {
  brokers: number[];
  seen: T & { client: Client };
}

export interface Period {
  first_seen_ms: number;
  last_seen_ms: number;
}

/** GET diagnostics/clients?topic= */
export type TopicClient = Observed<Period & {
  topic: string;
  role: "producer" | "consumer" | "share_consumer";
  requests: number;
  records: number;
  bytes: number;
  /** 0 for consumers. */
  batches: number;
  bytes_per_s: number;
  compression: string[];
  acks: number | null;
  errors: { name: string; count: number }[];
}>;

/** GET diagnostics/denials */
export type Denial = Observed<Period & {
  request: string;
  operation: string;
  resource_type: string;
  /** Empty for a topic that the user may not describe. */
  resource_name: string;
  /** `null` if no ACL allows the operation, or if the user may not see ACLs. */
  acl: { principal: string; host: string; operation: string; resource_name: string; is_prefixed: boolean } | null;
  count: number;
}>;

/** GET diagnostics/throttles */
export type Throttle = Observed<Period & {
  quota: string;
  /** Empty if the user may not see quotas. */
  entity: string;
  limit: number | null;
  count: number;
  throttled_ms: number;
}>;

/** GET diagnostics/slow-requests */
export type SlowRequest = Observed<{
  request: string;
  topic: string;
  bytes: number;
  time_ms: number;
  total_us: number;
  stages: { name: string; duration_us: number }[];
}>;

/** GET diagnostics/transactions */
export interface Transaction {
  seen: {
    topic: string;
    partition: number;
    producer_id: number;
    producer_epoch: number;
    first_offset: number;
    high_watermark: number;
    started_ms: number | null;
  };
  transactional_id: string | null;
  state: string | null;
  held_back: number;
  check_command: string | null;
  abort_command: string;
}

/** GET diagnostics/mirrors */
export interface MirroredPartition {
  mirror: string;
  topic: string;
  partition: number;
  state: string;
  source_offset: number | null;
  destination_offset: number | null;
  lag: number | null;
  lag_ms: number | null;
  problem: string | null;
}

/** GET diagnostics/shards */
export interface Shard {
  broker: number;
  shard: number;
  log_dir: string;
  /** The shard is active if it has any. */
  partitions: number;
  connections: number;
  /** The part of a core that it has used in the last quarter of a second. */
  load: number;
}

/** GET diagnostics/shard-moves */
export interface ShardMove {
  broker: number;
  time_ms: number;
  from: number;
  to: number;
  partitions: number;
  reason: string;
  /** That of the old shard before the move. */
  load: number;
  /** The longest that calls for one of the partitions have waited. */
  pause_us: number;
}
