// The clients that write to and read from topics.

import type { TopicClient } from "../api/diagnostics";
import { Badge, Callout, Card, type Column, Empty, format, Muted, Page, ServerTable } from "../ui";
import { CLIENT, ClientFacts, clientKey, type Fact, HOST, LAST_SEEN, period, software, TOPIC, USER } from "./diagnostics/columns";

const ROLES = { producer: "Producer", consumer: "Consumer", share_consumer: "Share consumer" };

const REMEDIES: Record<string, string | undefined> = {
  MESSAGE_TOO_LARGE: "A batch exceeds max.message.bytes of the topic. Raise that, or send smaller batches.",
  NOT_ENOUGH_REPLICAS: "Fewer replicas than min.insync.replicas are in sync. The overview shows whether a broker is down.",
  NOT_LEADER_OR_FOLLOWER: "The partition has another leader. A few of these are normal, and clients retry by themselves.",
  OFFSET_OUT_OF_RANGE: "The log does not have the offset. Retention may have deleted records before the consumer read them.",
  INVALID_RECORD: "The broker rejected a record, for example one without a key in a compacted topic.",
  TOPIC_AUTHORIZATION_FAILED: "The ACLs do not allow this. Diagnostics lists the denial.",
};

/** A producer that sends more batches per second than this, with about one record each, wastes processor time. */
const UNBATCHED_PER_S = 100;

const errorCount = ({ seen }: TopicClient) => seen.errors.reduce((sum, error) => sum + error.count, 0);
const batchBytes = ({ seen }: TopicClient) => (seen.batches ? Math.round(seen.bytes / seen.batches) : null);
const errors = (row: TopicClient) => (errorCount(row) ? <Badge tone="bad">{format.count(errorCount(row))}</Badge> : <Muted>0</Muted>);

const columns = (isOneTopic: boolean): Column<TopicClient>[] => [
  CLIENT,
  { ...USER, wide: true },
  isOneTopic ? HOST : TOPIC,
  { label: "Role", sort: "role", value: (row) => ROLES[row.seen.role], wide: !isOneTopic },
  { label: "Software", sort: "software_name", value: (row) => software(row.seen.client)?.replace(/-rdkafka-.*/, ""), wide: true },
  { label: "Traffic", sort: "bytes_per_s", value: (row) => row.seen.bytes_per_s, format: format.byteRate },
  { label: "Batch", sort: "batch_bytes", value: batchBytes, format: format.bytes, wide: true },
  { label: "Codec", sort: "compression", value: (row) => row.seen.compression.join(", ") || null, wide: true },
  { label: "Errors", sort: "errors", value: errorCount, format: format.count, render: errors },
  LAST_SEEN,
];

function details(row: TopicClient) {
  const { seen } = row;
  const total = `${format.plural(seen.records, "record")} with ${format.bytes(seen.bytes)} in ${format.plural(seen.requests, "request")}`;
  const facts: Fact[] = [period(seen), [seen.role === "producer" ? "Written" : "Read", total]];
  const batch = batchBytes(row);
  if (batch) {
    facts.push(["Average batch", `${format.plural(Math.round(seen.records / seen.batches), "record")} with ${format.bytes(batch)}`]);
    facts.push(["Compression", seen.compression.join(", ")]);
  }
  if (seen.acks !== null) facts.push(["Acknowledgements", `acks=${seen.acks < 0 ? "all" : seen.acks}`]);
  const isUnbatched = batch !== null && seen.records < 2 * seen.batches && seen.bytes_per_s / batch > UNBATCHED_PER_S;
  return (
    <>
      {seen.errors.map(({ name, count }) => (
        <Callout key={name} tone="bad" title={`${name}, ${format.plural(count, "time")}`}>{REMEDIES[name]}</Callout>
      ))}
      {isUnbatched && (
        <Callout tone="info" title="This producer sends its records one by one">
          A few milliseconds of <code>linger.ms</code> would save processor time on both sides, and compress better.
        </Callout>
      )}
      <ClientFacts row={row} more={facts} />
    </>
  );
}

export function ClientsTable({ topic }: { topic?: string }) {
  return (
    <Card>
      <ServerTable
        label="Clients"
        path="diagnostics/clients"
        params={{ topic }}
        sort="bytes_per_s"
        descending
        columns={columns(topic !== undefined)}
        rowKey={(row) => clientKey(row, row.seen.topic, row.seen.role)}
        expand={details}
        empty={<Empty title="No recent clients">Producers and consumers of topics that you may read appear here for an hour.</Empty>}
      />
    </Card>
  );
}

export function ClientsPage() {
  return <Page title="Clients" description="Who has written to and read from each topic in the last hour."><ClientsTable /></Page>;
}
