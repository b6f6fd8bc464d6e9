// The balance of the brokers, and the moves that change it.

export interface Load {
  replicas: number;
  /** The partitions of which the broker is the preferred leader. */
  leaders: number;
  bytes: number;
}

export interface Broker {
  id: number;
  rack: string | null;
  is_fenced: boolean;
  load: Load;
}

/** The latest rebalance that was started on this node. */
export interface Run {
  state: "running" | "done" | "cancelled" | "failed";
  drain: number | null;
  started_ms: number;
  ended_ms: number | null;
  moves_done: number;
  moves_total: number;
  bytes_done: number;
  bytes_total: number;
  notes: string[];
}

/** GET rebalance */
export interface Balance {
  notices: string[];
  /** Without it, all sizes are 0. */
  may_watch: boolean;
  may_move: boolean;
  brokers: Broker[];
  run: Run | null;
}

export interface Move {
  topic: string;
  partition: number;
  from: number[];
  to: number[];
  bytes: number;
  copied_bytes: number;
  waits_for: number[];
}

/** GET rebalance/moves */
export interface Moves {
  items: Move[];
  total: number;
  /** The bytes per second that a rebalance has set and has not removed yet. */
  throttle: number | null;
}

/** The body of POST rebalance/plan and POST rebalance/start. */
export interface Options {
  drain: number | null;
  allow_single_rack: boolean;
  allow_full_disk: boolean;
  throttle?: number;
  max_moves?: number;
}

/** Their response. */
export interface Plan {
  command: string;
  brokers: { id: number; before: Load; after: Load }[];
  moves: Move[];
  moves_total: number;
  bytes: number;
  in_progress: number;
}
