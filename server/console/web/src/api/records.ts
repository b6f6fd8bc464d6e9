/** A key, a value, or the name or the value of a header. */
export interface Part {
  size: number;
  /** Has fewer than `size` bytes if it is truncated, and is null if the console hides contents. */
  base64: string | null;
}

/** The response of GET records/detail. */
export interface TopicRecord {
  partition: number;
  offset: number;
  timestamp_ms: number | null;
  is_append_time: boolean;
  compression: string | null;
  producer_id: number | null;
  transaction: "committed" | "aborted" | "open" | "unknown" | null;
  key: Part | null;
  value: Part | null;
  headers: { name: Part; value: Part | null }[];
  header_count: number;
  is_truncated: boolean;
  /** Set if this stands for a batch that cannot be read. */
  problem: string | null;
}

/** The body of POST records. */
export interface RecordQuery {
  topic: string;
  partitions?: number[];
  from: string;
  at?: number;
  search?: string;
  search_in?: string;
  cursor?: string;
  limit?: number;
}

export interface RecordPage {
  items: TopicRecord[];
  cursor: string;
  follow_cursor: string;
  remaining_offsets: number;
  scanned_offsets: number;
  scanned_bytes: number;
  deleted_offsets: number;
  unfinished_partitions: number;
  failures: { partitions: number[]; message: string }[];
  scan_bytes_max: number;
  scan_ms_max: number;
}

/** The response of GET records/schema. */
export interface Schema {
  id: number;
  format: string;
  /** The schema, followed by those that it refers to. */
  texts: string[];
}

/** The response of POST records/send. */
export interface Sent {
  partition: number | null;
  offset: number | null;
  notices: string[];
}
