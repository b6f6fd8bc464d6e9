// The health of the cluster, as `millrace-tools health` judges it.

export interface Finding {
  /** A stable name, as in the JSON output of the command. */
  check: string;
  severity: "critical" | "warning";
  /** A sentence. Names that clients chose are only in `subjects`. */
  message: string;
  /** Sentences, with commands between backticks. */
  remedy: string;
  /** What is affected, and the page to link to. At most 10 of `subjects_total`. */
  subjects: { text: string; topic: string | null; group: string | null }[];
  subjects_total: number;
}

/** GET health */
export interface Health {
  /** `checking` until the first result: ask again in a second. */
  status: "checking" | "healthy" | "unknown" | "warning" | "critical";
  checked_ms: number | null;
  /** The most severe come first. */
  findings: Finding[];
  /** Sentences about checks that were left out, usually for lack of a permission. With any, the status is not `healthy`. */
  not_checked: string[];
  command: string;
}
