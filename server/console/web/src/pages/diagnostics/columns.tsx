// The columns and facts that the tables of clients have in common.

import type { ComponentChildren } from "preact";
import type { Client, Observed, Period } from "../../api/diagnostics";
import { type Column, Facts, Text, Time, TopicLink } from "../../ui";

export const software = (client: Client) => `${client.software_name} ${client.software_version}`.trim() || null;
export const clientKey = (row: Observed, ...more: string[]) => JSON.stringify([row.seen.client, more]);

export const CLIENT: Column<Observed> = { label: "Client id", sort: "client_id", value: (row) => row.seen.client.client_id };
export const USER: Column<Observed> = { label: "User", sort: "principal", value: (row) => row.seen.client.principal.replace(/^User:/, "") };
export const HOST: Column<Observed> = { label: "Host", sort: "host", value: (row) => row.seen.client.host, wide: true };

export const TOPIC: Column<{ seen: { topic: string } }> = {
  label: "Topic",
  sort: "topic",
  value: (row) => row.seen.topic,
  render: (row) => <TopicLink name={row.seen.topic} />,
};

export function timeColumn<T>(label: string, sort: string, ms: (row: T) => number | null): Column<T> {
  return { label, sort, value: (row) => new Date(ms(row) ?? NaN).toJSON(), render: (row) => <Time ms={ms(row)} /> };
}

export const LAST_SEEN = { ...timeColumn<Observed<Period>>("Last seen", "last_seen_ms", (row) => row.seen.last_seen_ms), wide: true };

export type Fact = [string, ComponentChildren];

export function period({ first_seen_ms, last_seen_ms }: Period): Fact {
  return ["Seen", <>first <Time ms={first_seen_ms} />, last <Time ms={last_seen_ms} /></>];
}

export function ClientFacts({ row, more }: { row: Observed; more: Fact[] }) {
  const { client } = row.seen;
  const facts: Fact[] = [
    ["Client id", <Text value={client.client_id} />],
    ["Principal", <Text value={client.principal} />],
    ["Host", <Text value={client.host} />],
    ["Software", <Text value={software(client)} />],
    [row.brokers.length > 1 ? "Brokers" : "Broker", row.brokers.join(", ")],
  ];
  return <Facts items={[...facts, ...more]} />;
}
