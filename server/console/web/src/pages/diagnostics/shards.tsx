// The shards that brokers use, and why partitions have moved between them.

import type { Shard, ShardMove } from "../../api/diagnostics";
import { Badge, Card, type Column, Empty, format, Meter, Muted, Row, ServerTable } from "../../ui";
import { timeColumn } from "./columns";

/** From this load on, a shard gives work away. */
const SATURATED = 0.85;
const REASONS: Record<string, string | undefined> = {
  saturated: "the old shard was saturated",
  uneven: "the old shard was busier than the others",
  packed: "fewer shards are enough",
  shuffled: "millrace.shards.shuffle.ms is set",
};

const state = ({ partitions }: Shard) => (partitions > 0 ? "Active" : "Unused");

const SHARD_COLUMNS: Column<Shard>[] = [
  { label: "Broker", sort: "broker", value: (row) => row.broker, format: String },
  { label: "Shard", sort: "shard", value: (row) => row.shard, format: String },
  { label: "State", value: state, render: (row) => (row.partitions > 0 ? <Badge tone="good">{state(row)}</Badge> : <Muted>{state(row)}</Muted>) },
  {
    label: "Load",
    sort: "load",
    value: (row) => row.load,
    render: ({ load }) => <Row><Meter label="Load" value={load} max={1} tone={load < SATURATED ? "info" : "warning"} />{format.percent(load)}</Row>,
  },
  { label: "Partitions", sort: "partitions", value: (row) => row.partitions, format: format.count },
  { label: "Connections", sort: "connections", value: (row) => row.connections, format: format.count, wide: true },
  { label: "Log directory", sort: "log_dir", value: (row) => row.log_dir, wide: true },
];

const MOVE_COLUMNS: Column<ShardMove>[] = [
  timeColumn<ShardMove>("When", "time_ms", (row) => row.time_ms),
  { label: "Broker", sort: "broker", value: (row) => row.broker, format: String },
  { label: "Shards", value: ({ from, to }) => `${from} → ${to}` },
  { label: "Partitions", sort: "partitions", value: (row) => row.partitions, format: format.count, wide: true },
  { label: "Reason", sort: "reason", value: ({ reason }) => `${reason}: ${REASONS[reason] ?? "unknown"}` },
  { label: "Load before", sort: "load", value: (row) => row.load, format: format.percent, wide: true },
  { label: "Longest pause", sort: "pause_us", value: (row) => row.pause_us / 1000, format: format.millis, wide: true },
];

export function Shards() {
  return (
    <>
      <Card title="Shards" description="A broker keeps its partitions on as few shards as its load needs. The load is a part of a core.">
        <ServerTable
          label="Shards"
          path="diagnostics/shards"
          sort="partitions"
          descending
          columns={SHARD_COLUMNS}
          rowKey={({ broker, shard }) => `${broker} ${shard}`}
        />
      </Card>
      <Card title="Moves between shards" description="The last 256 of each broker. Calls for a partition wait during its pause.">
        <ServerTable
          label="Moves"
          path="diagnostics/shard-moves"
          prefix="moves-"
          sort="time_ms"
          descending
          columns={MOVE_COLUMNS}
          rowKey={({ broker, time_ms, from, to }) => `${broker} ${time_ms} ${from} ${to}`}
          empty={<Empty title="No partition has moved">Partitions move when a shard is saturated, or when fewer shards are enough.</Empty>}
        />
      </Card>
    </>
  );
}
