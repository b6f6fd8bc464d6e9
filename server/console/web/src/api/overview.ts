// The overview. `null` means unknown, or not permitted. Rates are per second.

export type Values = (number | null)[];

/** What every response from the sampler's memory says about itself. */
export interface Sampled {
  sampled_ms: number;
  /** Sentences that say what is missing, such as a broker that does not respond. */
  notices: string[];
}

export interface Traffic {
  bytes_in: number | null;
  bytes_out: number | null;
  records_in: number | null;
}

export interface Lag {
  records: number | null;
  /** The age of the oldest unread record. */
  seconds: number | null;
  consumed_per_s: number | null;
  produced_per_s: number | null;
  /** 0 without lag, and `null` if the lag does not shrink. */
  catch_up_s: number | null;
  /** Partitions with unread records whose offset does not move. */
  stuck_partitions: number;
  stuck_since_ms: number | null;
  held_partitions: number;
  beyond_end_partitions: number;
  unknown_partitions: number;
}

export interface ReadingGroup {
  /** Only in lists. */
  lacks_commits?: boolean;
  name: string;
  kind: string;
  state: string;
  members: number;
  lag: Lag;
}

export interface Broker {
  id: number;
  address: string;
  rack: string | null;
  /** A silent broker belongs to the cluster, but sends no report. */
  state: "up" | "silent" | "fenced";
  leaders: number;
  replicas: number;
  traffic: Traffic;
  version: string | null;
  started_ms: number | null;
  connections: number | null;
  produce_p99_ms: number | null;
}

export interface Disk {
  broker: number;
  path: string;
  is_online: boolean;
  total_bytes: number | null;
  free_bytes: number | null;
  /** The trend is unknown until there are a few minutes of history. */
  trend: "unknown" | "steady" | "filling";
  full_in_s: number | null;
}

/** GET overview */
export interface Overview extends Sampled {
  cluster_id: string;
  /** Without it, there are no disks, no quorum and no latencies. */
  may_describe_cluster: boolean;
  /** No topic that the user may describe has ever had a record. */
  is_empty: boolean;
  first_record_command: string;
  topics: number;
  partitions: number;
  under_replicated: number;
  offline: number;
  groups: number;
  size_bytes: number | null;
  traffic: Traffic;
  produce_p99_ms: number | null;
  brokers: Broker[];
  disks: Disk[];
  lagging_groups: ReadingGroup[];
}

/** GET overview/history?range_s=&broker= (one broker needs `may_describe_cluster`) */
export interface OverviewHistory {
  times_ms: number[];
  notices: string[];
  bytes_in: Values;
  bytes_out: Values;
  records_in: Values;
  produce_p50_ms: Values;
  produce_p99_ms: Values;
  fetch_p50_ms: Values;
  fetch_p99_ms: Values;
  connections: Values;
}

/** GET overview/disk-history?broker=&path=&range_s= */
export interface DiskHistory {
  times_ms: number[];
  notices: string[];
  used_bytes: Values;
}

/** GET overview/quorum, which waits for the controllers and needs `may_describe_cluster`. */
export interface Quorum {
  leader: number;
  epoch: number;
  high_watermark: number;
  nodes: {
    id: number;
    role: "leader" | "follower" | "observer";
    lag: number | null;
    last_fetch_ms: number | null;
  }[];
}
