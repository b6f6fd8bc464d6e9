// Brokers, their disks and the controller quorum.

import type { ComponentChildren } from "preact";
import type { Broker, Disk, DiskHistory, Quorum } from "../../api/overview";
import { Badge, Card, Chart, type Column, Facts, format, Loaded, Meter, Muted, Row, Table, Text, Time, useQuery, useRange } from "../../ui";

const DAY_S = 86_400;
const STATES = {
  up: { tone: "good", label: "Up" },
  silent: { tone: "warning", label: "No report" },
  fenced: { tone: "bad", label: "Fenced" },
} as const;

const BROKER_COLUMNS: Column<Broker>[] = [
  { label: "Broker", value: (broker) => broker.id },
  { label: "State", value: ({ state }) => state, render: ({ state }) => <Badge tone={STATES[state].tone}>{STATES[state].label}</Badge> },
  { label: "Address", value: (broker) => broker.address, wide: true },
  { label: "Leaders", value: (broker) => broker.leaders, format: format.count },
  { label: "Replicas", value: (broker) => broker.replicas, format: format.count, wide: true },
  { label: "Produced", value: (broker) => broker.traffic.bytes_in, format: format.byteRate },
  { label: "Consumed", value: (broker) => broker.traffic.bytes_out, format: format.byteRate, wide: true },
  { label: "Produce p99", value: (broker) => broker.produce_p99_ms, format: format.millis, wide: true },
  { label: "Connections", value: (broker) => broker.connections, format: format.count, wide: true },
];

export function Brokers({ brokers, expand }: { brokers: Broker[]; expand?: (broker: Broker) => ComponentChildren }) {
  const details = (broker: Broker) => (
    <>
      <Facts
        items={[
          ["Address", <Text value={broker.address} />],
          ["Rack", <Text value={broker.rack} />],
          ["Version", <Text value={broker.version} />],
          ["Started", <Time ms={broker.started_ms} />],
        ]}
      />
      {expand?.(broker)}
    </>
  );
  return (
    <Card title="Brokers">
      <Table label="Brokers" rows={brokers} columns={BROKER_COLUMNS} rowKey={({ id }) => id} expand={details} />
    </Card>
  );
}

const usedShare = ({ total_bytes, free_bytes }: Disk) => (total_bytes && free_bytes !== null ? 1 - free_bytes / total_bytes : null);

function usage(disk: Disk) {
  const share = usedShare(disk);
  if (share === null) return format.UNKNOWN;
  const tone = share > 0.95 ? "bad" : share > 0.85 ? "warning" : "info";
  return <Row><Meter label="Used" value={share} max={1} tone={tone} />{format.percent(share)} of {format.bytes(disk.total_bytes)}</Row>;
}

function forecast({ is_online, trend, full_in_s }: Disk) {
  if (!is_online) return <Badge tone="bad">Offline</Badge>;
  if (full_in_s === null) return <Muted>{trend === "steady" ? "Not filling" : "Too early to tell"}</Muted>;
  const text = `about ${format.seconds(full_in_s)}`;
  return full_in_s > 7 * DAY_S ? text : <Badge tone={full_in_s < DAY_S ? "bad" : "warning"}>{text}</Badge>;
}

const DISK_COLUMNS: Column<Disk>[] = [
  { label: "Broker", value: (disk) => disk.broker },
  { label: "Log directory", value: (disk) => disk.path, render: (disk) => <Text mono value={disk.path} />, wide: true },
  { label: "Used", value: usedShare, render: usage, wide: true },
  { label: "Free", value: (disk) => disk.free_bytes, format: format.bytes },
  { label: "Full in", value: (disk) => disk.full_in_s, render: forecast, format: format.seconds },
];

function DiskChart({ broker, path }: Disk) {
  const query = useQuery<DiskHistory>("overview/disk-history", { broker, path, range_s: useRange() });
  return (
    <Loaded query={query}>
      {(data) => <Chart title="Used" times={data.times_ms} series={[{ label: path, values: data.used_bytes }]} format={format.bytes} />}
    </Loaded>
  );
}

export function Disks({ disks }: { disks: Disk[] }) {
  return (
    <Card title="Disks">
      <Table
        label="Disks"
        rows={disks}
        columns={DISK_COLUMNS}
        rowKey={(disk) => `${disk.broker} ${disk.path}`}
        expand={(disk) => <DiskChart {...disk} />}
        empty={<Muted>No broker has reported its disks.</Muted>}
      />
    </Card>
  );
}

const QUORUM_COLUMNS: Column<Quorum["nodes"][number]>[] = [
  { label: "Node", value: (node) => node.id },
  { label: "Role", value: ({ role }) => role, render: ({ role }) => <Badge tone={role === "leader" ? "info" : "neutral"}>{role}</Badge> },
  { label: "Last fetch", render: (node) => <Time ms={node.last_fetch_ms} /> },
  { label: "Records behind", value: (node) => node.lag, format: format.count },
];

export function QuorumCard() {
  const query = useQuery<Quorum>("overview/quorum");
  const description = query.data && `Node ${query.data.leader} is the active controller in epoch ${query.data.epoch}.`;
  return (
    <Card title="Controller quorum" description={description}>
      <Loaded query={query}>{({ nodes }) => <Table label="Controller quorum" rows={nodes} columns={QUORUM_COLUMNS} />}</Loaded>
    </Card>
  );
}
