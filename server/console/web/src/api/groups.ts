// Groups of every kind. All routes but the list take the group's `name`. GET groups lists `ReadingGroup`.

import type { Lag, ReadingGroup, Sampled, Values } from "./overview";

export interface Identity {
  member_id: string;
  instance_id: string | null;
  client_id: string;
  host: string;
}

export interface AssignedTopic {
  topic: string;
  partitions: number[];
}

/** An item of GET groups/members */
export interface Member {
  member: Identity;
  epoch: number | null;
  assignment: AssignedTopic[];
  tasks: { role: string; subtopology: string; partitions: number[] }[];
  lag_records: number | null;
  stuck: AssignedTopic[];
  stuck_records: number;
  stuck_since_ms: number | null;
}

/** An item of GET groups/partitions */
export interface GroupPartition {
  topic: string;
  partition: number;
  offset: number | null;
  end_offset: number | null;
  lag: Lag;
  owner: Identity | null;
  owners: number;
}

/** GET groups/detail */
export interface Group extends ReadingGroup, Sampled {
  epoch: number | null;
  assignor: string;
  coordinator: number | null;
  topics: string[];
  stuck_members: Member[];
  stuck_member_count: number;
  unassigned_partitions: number;
  uncommitted_partitions: number;
  first_uncommitted: GroupPartition | null;
}

/** GET groups/history?range_s= */
export interface GroupHistory {
  times_ms: number[];
  notices: string[];
  lag_records: Values;
  lag_seconds: Values;
  consumed_per_s: Values;
  produced_per_s: Values;
}

/** An item of GET groups/rebalances */
export interface Rebalance {
  time_ms: number;
  epoch: number;
  cause: string;
  member: Identity | null;
  client_reason: string | null;
}

export interface OffsetChange {
  topic: string;
  partition: number;
  old: number | null;
  new: number;
}

/** POST groups/reset */
export interface Reset {
  offsets: OffsetChange[];
  skipped: number;
  read_again: number;
  adjusted: number;
}
