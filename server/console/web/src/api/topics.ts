// Topics. Lists can be sorted by the name of any field with a number or text, also within `traffic` and `lag`.

import type { ReadingGroup, Sampled, Traffic, Values } from "./overview";

export interface Topic {
  name: string;
  is_internal: boolean;
  is_tiered: boolean;
  partitions: number;
  replication_factor: number;
  under_replicated: number;
  offline: number;
  /** The offsets between start and end, which include markers and compacted records. */
  records: number | null;
  /** Of one replica. */
  size_bytes: number | null;
  traffic: Traffic;
  groups: number;
  /** The largest lag of a group, in records. */
  lag: number | null;
}

/** GET topics?internal=true */
export interface TopicList extends Sampled {
  items: Topic[];
  total: number;
}

/** GET topics/detail?name= */
export interface TopicDetail extends Sampled {
  topic: Topic;
  id: string;
  /** Of all replicas. */
  disk_bytes: number | null;
  /** In tiered storage. */
  remote_bytes: number | null;
  pending_upload_bytes: number | null;
  /** With their lag in this topic. */
  groups: ReadingGroup[];
}

export interface Partition {
  partition: number;
  leader: number | null;
  replicas: number[];
  in_sync: number[];
  start_offset: number | null;
  end_offset: number | null;
  last_stable_offset: number | null;
  size_bytes: number | null;
  /** These two are null without tiered storage. */
  local_start_offset: number | null;
  remote_bytes: number | null;
  records_in: number | null;
}

/** GET topics/partitions?name= */
export interface PartitionList extends Sampled {
  items: Partition[];
  total: number;
}

/** GET topics/history?name=&range_s= */
export interface TopicHistory {
  times_ms: number[];
  notices: string[];
  bytes_in: Values;
  bytes_out: Values;
  records_in: Values;
  size_bytes: Values;
}

export interface Setting {
  name: string;
  value: string | null;
  source: "topic" | "broker" | "cluster" | "file" | "default";
  /** The value without the topic's own setting. */
  inherited: string | null;
  is_read_only: boolean;
  documentation: string | null;
}

/** GET topics/settings?name=, with the topic's own settings first */
export interface SettingList {
  items: Setting[];
  total: number;
}

/** POST topics/create. The defaults are those of the broker. */
export interface CreateTopic {
  name: string;
  partitions?: number;
  replication_factor?: number;
  settings?: Record<string, string>;
}

/** POST topics/configure. `null` removes the topic's own setting. */
export interface ConfigureTopic {
  name: string;
  settings: Record<string, string | null>;
}

/** POST topics/add-partitions */
export interface AddPartitions {
  name: string;
  /** The new total. */
  partitions: number;
}

/** POST topics/delete */
export interface DeleteTopic {
  name: string;
}
