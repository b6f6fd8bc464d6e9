// The records that are on the screen. Further pages are added below them, and live records above.

import { ApiError, post } from "../../api/client";
import type { RecordPage, RecordQuery, TopicRecord } from "../../api/records";
import { pause } from "../../ui";
import { Store } from "../../ui/store";

const PAGE_ROWS = 50;
const ROWS_MAX = 1000;
export const LIVE_ROWS_MAX = 200;
const POLL_MS = 1000;

export interface FeedState {
  rows: TopicRecord[];
  /** The last responses for each end of the list. */
  page?: RecordPage;
  live?: RecordPage;
  scannedOffsets: number;
  scannedBytes: number;
  deletedOffsets: number;
  /** The end of the list that has lost rows. Adding to it would leave a hole. */
  trimmed?: "top" | "bottom";
  isLoading?: boolean;
  error?: ApiError;
}

export class Feed extends Store<FeedState> {
  readonly query: RecordQuery;
  private loading = new AbortController();

  constructor(query: RecordQuery) {
    super({ rows: [], scannedOffsets: 0, scannedBytes: 0, deletedOffsets: 0 });
    this.query = query;
  }

  /** Loads the next page. With `persists`, it goes beyond the bounds of one request until it has a page or is stopped. */
  async more(persists = false): Promise<void> {
    this.loading.abort();
    const { signal } = (this.loading = new AbortController());
    this.update({ isLoading: true });
    for (let limit = PAGE_ROWS; limit > 0; ) {
      const page = await this.read(this.value.page?.cursor, limit, signal);
      if (!page) break;
      const rows = [...this.value.rows, ...page.items];
      this.update({ page, rows: rows.slice(-ROWS_MAX), ...(rows.length > ROWS_MAX && { trimmed: "top" }) });
      limit = persists && page.unfinished_partitions ? limit - page.items.length : 0;
    }
    if (!signal.aborted) this.stop();
  }

  stop(): void {
    this.loading.abort();
    this.update({ isLoading: false });
  }

  /** Polls for new records until the signal fires. */
  async follow(signal: AbortSignal): Promise<void> {
    while (!signal.aborted && this.value.error?.isTemporary !== false) {
      await pause(POLL_MS, signal);
      const cursor = this.value.live?.cursor ?? this.value.page?.follow_cursor;
      const live = cursor && (await this.read(cursor, LIVE_ROWS_MAX, signal));
      if (!live) continue;
      const rows = [...live.items.toReversed(), ...this.value.rows];
      this.update({ live, rows: rows.slice(0, LIVE_ROWS_MAX), ...(rows.length > LIVE_ROWS_MAX && { trimmed: "bottom" }) });
    }
  }

  private update(changes: Partial<FeedState>): void {
    this.set({ ...this.value, ...changes });
  }

  private async read(cursor: string | undefined, limit: number, signal: AbortSignal): Promise<RecordPage | undefined> {
    try {
      const page = await post<RecordPage>("records", { ...this.query, cursor, limit }, signal);
      signal.throwIfAborted();
      this.update({
        scannedOffsets: this.value.scannedOffsets + page.scanned_offsets,
        scannedBytes: this.value.scannedBytes + page.scanned_bytes,
        deletedOffsets: this.value.deletedOffsets + page.deleted_offsets,
        error: undefined,
      });
      return page;
    } catch (cause) {
      if (!signal.aborted) this.update({ error: ApiError.from(cause) });
      return undefined;
    }
  }
}
