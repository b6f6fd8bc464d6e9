// Saves the records of the list as a file.

import { get } from "../../api/client";
import type { Part, TopicRecord } from "../../api/records";
import { type Codec, contentOf } from "../../decode/content";
import { announce, download, exportCsv, format } from "../../ui";
import type { Source } from "./source";

/** Truncated records are loaded whole until their JSON adds up to this. */
const LOADED_BYTES_MAX = 32 << 20;
const COLUMNS = ["partition", "offset", "timestamp_ms", "transaction", "is_truncated", "problem"] as const;

/** Adds what the page shows. JSON stays a string, so that no reader rounds its numbers. */
function described(part: Part | null, codec?: Codec | string, chosen?: string): (Part & { format?: string; text?: string }) | null {
  if (part?.base64 == null) return part;
  const content = contentOf(part, codec, chosen);
  return { format: content.format, text: content.text, ...part };
}

export async function exportRecords(source: Source, rows: TopicRecord[], type: "CSV" | "JSON"): Promise<void> {
  const records = [];
  let loadedBytes = 0;
  for (const row of rows) {
    const loads = row.is_truncated && loadedBytes < LOADED_BYTES_MAX;
    const record = loads ? await get<TopicRecord>("records/detail", source.place(row)).catch(() => row) : row;
    if (loads) loadedBytes += JSON.stringify(record).length;
    records.push({
      ...record,
      key: described(record.key, await source.codec(record, "key"), source.formats.key),
      value: described(record.value, await source.codec(record, "value"), source.formats.value),
      headers: record.headers.map(({ name, value }) => ({ name: described(name), value: described(value) })),
    });
  }
  if (type === "JSON") {
    download(`${source.topic}.json`, JSON.stringify(records, null, 2) + "\n");
  } else {
    const lines = records.map((record) => {
      const headers = JSON.stringify(record.headers.map(({ name, value }) => [name?.text, value?.text]));
      return [...COLUMNS.map((column) => record[column]), record.key?.text, record.value?.text, headers];
    });
    exportCsv(`${source.topic}.csv`, [[...COLUMNS, "key", "value", "headers"], ...lines]);
  }
  const truncated = records.filter((record) => record.is_truncated).length;
  if (truncated) announce(`The file has only the beginning of ${format.plural(truncated, "record")}.`, "bad");
}
