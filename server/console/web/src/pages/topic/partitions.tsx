// The partitions of a topic and their replicas.

import type { Partition, Topic } from "../../api/topics";
import { Badge, Card, ChangeButton, type Column, format, pageUrl, Row, ServerTable, topicUrl } from "../../ui";
import { AddPartitionsDialog } from "./dialogs";

function replicaBadges({ replicas, in_sync }: Partition) {
  return <Row>{replicas.map((id) => (in_sync.includes(id) ? <Badge>{id}</Badge> : <Badge tone="warning">{id} out of sync</Badge>))}</Row>;
}

function endOffset({ end_offset, last_stable_offset }: Partition) {
  const held = end_offset === null || last_stable_offset === null ? 0 : end_offset - last_stable_offset;
  return (
    <Row>
      {held > 0 && <a href={pageUrl("diagnostics", { tab: "transactions" })}>{format.count(held)} held by a transaction</a>}
      {format.count(end_offset)}
    </Row>
  );
}

const COLUMNS: Column<Partition>[] = [
  { label: "Partition", sort: "partition", value: (row) => row.partition },
  { label: "Leader", sort: "leader", value: (row) => row.leader, render: (row) => row.leader ?? <Badge tone="bad">offline</Badge> },
  { label: "Replicas", value: (row) => row.replicas.join(" "), render: replicaBadges },
  { label: "Start offset", sort: "start_offset", value: (row) => row.start_offset, format: format.count, wide: true },
  { label: "End offset", sort: "end_offset", value: (row) => row.end_offset, format: format.count, render: endOffset },
  { label: "Size", sort: "size_bytes", value: (row) => row.size_bytes, format: format.bytes },
  { label: "Records/s", sort: "records_in", value: (row) => row.records_in, format: format.compact, wide: true },
];

const TIER_COLUMNS: Column<Partition>[] = [
  { label: "Local start", sort: "local_start_offset", value: (row) => row.local_start_offset, format: format.count, wide: true },
  { label: "Remote size", sort: "remote_bytes", value: (row) => row.remote_bytes, format: format.bytes },
];

export function Partitions({ topic }: { topic: Topic }) {
  const browse = (row: Partition) => <a href={topicUrl(topic.name, { tab: "records", partitions: row.partition })}>Browse</a>;
  const add = <ChangeButton label="Add partitions" dialog={(close) => <AddPartitionsDialog topic={topic} close={close} />} />;
  return (
    <Card>
      <ServerTable
        label="Partitions"
        path="topics/partitions"
        params={{ name: topic.name }}
        sort="partition"
        columns={[...COLUMNS, ...(topic.is_tiered ? TIER_COLUMNS : []), { label: "", render: browse, wide: true }]}
        rowKey={(row) => row.partition}
        actions={!topic.is_internal && add}
      />
    </Card>
  );
}
