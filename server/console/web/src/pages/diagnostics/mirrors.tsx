// How far mirrored partitions are behind their sources.

import type { MirroredPartition } from "../../api/diagnostics";
import { Callout, Card, type Column, Empty, Facts, format, ServerTable } from "../../ui";

const COLUMNS: Column<MirroredPartition>[] = [
  { label: "Topic", sort: "topic", value: (row) => row.topic },
  { label: "Partition", sort: "partition", value: (row) => row.partition, format: String },
  { label: "Mirror", sort: "mirror", value: (row) => row.mirror, wide: true },
  { label: "State", sort: "state", value: (row) => row.state },
  { label: "Lag in records", sort: "lag", value: (row) => row.lag, format: format.count },
  { label: "Lag in time", sort: "lag_ms", value: (row) => row.lag_ms, format: format.millis, wide: true },
];

function details({ source_offset, destination_offset, problem }: MirroredPartition) {
  return (
    <>
      <Facts items={[["End of the source", format.count(source_offset)], ["End of the copy", format.count(destination_offset)]]} />
      {problem && <Callout tone="warning" title="The partition is not being copied">{problem}</Callout>}
    </>
  );
}

export function Mirrors() {
  return (
    <Card title="Mirrored partitions" description="The lag is what a failover would lose. After a stop, it is what only the source has.">
      <ServerTable
        label="Mirrored partitions"
        path="diagnostics/mirrors"
        sort="topic"
        columns={COLUMNS}
        rowKey={({ topic, partition }) => `${topic} ${partition}`}
        expand={details}
        empty={<Empty title="No mirrored topics">The command cluster-mirrors copies topics of another cluster with their offsets.</Empty>}
      />
    </Card>
  );
}
