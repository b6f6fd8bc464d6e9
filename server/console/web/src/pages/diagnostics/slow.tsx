// The slowest requests, with the time that each stage took.

import type { SlowRequest } from "../../api/diagnostics";
import { Callout, Card, type Column, Empty, format, ServerTable, Shares } from "../../ui";
import { CLIENT, ClientFacts, clientKey, timeColumn, TOPIC } from "./columns";

/** A label and a likely cause for each stage of the metrics. */
const STAGES: Record<string, [string, string] | undefined> = {
  queued: ["Queue", "The request waited for earlier requests or for memory. The broker may be short of processor time."],
  admitted: ["Validation", "The broker checked the batches and added them to the log. Large or compressed batches take longer."],
  wal_write_started: ["Previous write", "The disk was still busy with the previous write."],
  flushed: ["Flush and replication", "The disk flushed the records and, with acks=all, any other replicas fetched them."],
  read_tail: ["Read from memory", "The records were in memory. The broker may be short of processor time."],
  read_cold: ["Read from disk", "The consumer reads records that are no longer in memory."],
  responded: ["Response", "The response waited for earlier responses of its connection, or for processor time."],
};
/** A quicker request needs no explanation. */
const SLOW_US = 20_000;

const label = (stage: string) => STAGES[stage]?.[0] ?? stage;
const longest = ({ seen }: SlowRequest) => seen.stages.toSorted((a, b) => b.duration_us - a.duration_us).at(0)?.name ?? "";

const COLUMNS: Column<SlowRequest>[] = [
  CLIENT,
  { label: "Request", sort: "request", value: (row) => row.seen.request },
  { ...TOPIC, wide: true },
  { label: "Broker", value: (row) => row.brokers.join(), wide: true },
  { label: "Size", sort: "bytes", value: (row) => row.seen.bytes, format: format.bytes, wide: true },
  { label: "Duration", sort: "total_us", value: (row) => row.seen.total_us / 1000, format: format.millis },
  { label: "Longest stage", value: (row) => label(longest(row)), wide: true },
  { ...timeColumn<SlowRequest>("When", "time_ms", (row) => row.seen.time_ms), wide: true },
];

function details(row: SlowRequest) {
  const { stages, total_us, time_ms } = row.seen;
  const parts = stages.map((stage) => ({ label: label(stage.name), value: stage.duration_us / 1000 }));
  return (
    <>
      <Shares parts={parts} format={format.millis} />
      {total_us >= SLOW_US && <Callout tone="info" title={`${label(longest(row))} took longest`}>{STAGES[longest(row)]?.[1]}</Callout>}
      <ClientFacts row={row} more={[["Topic", TOPIC.render?.(row)], ["Time", format.dateTime(time_ms)]]} />
    </>
  );
}

export function SlowRequests() {
  return (
    <Card title="Slowest requests" description="Of each client and topic in the last 10 minutes. Waiting for new records does not count.">
      <ServerTable
        label="Slowest requests"
        path="diagnostics/slow-requests"
        sort="total_us"
        descending
        columns={COLUMNS}
        rowKey={(row) => clientKey(row, row.seen.topic, JSON.stringify(row.seen.stages))}
        expand={details}
        empty={<Empty title="No recent requests">Produce and Fetch requests appear here with the time that each stage took.</Empty>}
      />
    </Card>
  );
}
