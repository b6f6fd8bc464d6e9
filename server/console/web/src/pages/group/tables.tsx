// The partitions and the members of a group.

import type { Group, GroupPartition, Member } from "../../api/groups";
import { Badge, Card, type Column, Empty, Facts, format, Muted, ServerTable, Text, TopicLink, topicUrl } from "../../ui";
import { Assigned, runs } from "./names";

const stuckBadge = () => <> <Badge tone="bad">Stuck</Badge></>;

function Owner({ owner, owners, lag }: GroupPartition) {
  if (!owner) return <Text value={null} />;
  return <><Text value={owner.client_id} />{owners > 1 && ` and ${owners - 1} more`}{lag.stuck_partitions > lag.held_partitions && stuckBadge()}</>;
}

function NextRecord({ topic, partition, offset, lag }: GroupPartition) {
  if (!lag.records) return <>{format.count(offset)}</>;
  const href = topicUrl(topic, { tab: "records", from: "offset", at: offset, partitions: partition });
  return <a href={href} title="Show the records from this offset on">{format.count(offset)}</a>;
}

const PARTITIONS: Column<GroupPartition>[] = [
  { label: "Topic", sort: "topic", value: (row) => row.topic, render: (row) => <TopicLink name={row.topic} /> },
  { label: "Partition", sort: "partition", value: (row) => row.partition, format: String },
  { label: "Consumer", sort: "client_id", value: (row) => row.owner?.client_id ?? null, render: Owner },
  { label: "Host", sort: "host", value: (row) => row.owner?.host ?? null, wide: true },
  { label: "Offset", value: (row) => row.offset, format: format.count, render: NextRecord, wide: true },
  { label: "End offset", value: (row) => row.end_offset, format: format.count, wide: true },
  { label: "Lag", sort: "lag_records", value: (row) => row.lag.records, format: format.count },
  { label: "Behind by", sort: "lag_seconds", value: (row) => row.lag.seconds, format: format.seconds, wide: true },
];

export function Partitions({ name }: { name: string }) {
  return (
    <Card>
      <ServerTable<GroupPartition>
        label="Partitions" path="groups/partitions" params={{ name }} columns={PARTITIONS} sort="lag_records" descending
        rowKey={(row) => `${row.topic}-${row.partition}`}
        empty={<Empty title="No partitions">The group has no offsets and no assignments in topics that you may describe.</Empty>}
      />
    </Card>
  );
}

const MEMBERS: Column<Member>[] = [
  {
    label: "Client id",
    sort: "client_id",
    value: (row) => row.member.client_id,
    render: (row) => <><Text value={row.member.client_id} />{row.stuck.length > 0 && stuckBadge()}</>,
  },
  { label: "Host", sort: "host", value: (row) => row.member.host, wide: true },
  {
    label: "Assignment",
    value: (row) => row.assignment.map(({ topic, partitions }) => `${topic}:${partitions.join()}`).join(" "),
    render: (row) => (row.assignment.length ? <Assigned topics={row.assignment} /> : <Muted>No partitions</Muted>),
    wrap: true,
    wide: true,
  },
  { label: "Lag", sort: "lag_records", value: (row) => row.lag_records, format: format.count },
];

const TASKS: Column<Member> = {
  label: "Tasks",
  value: (row) => row.tasks.map((it) => `${it.role} ${it.partitions.map((index) => `${it.subtopology}_${index}`).join(", ")}`).join("; "),
  wrap: true,
};

function MemberFacts({ member, epoch, assignment }: Member) {
  return (
    <Facts
      items={[
        ["Member id", <Text mono value={member.member_id} />],
        ["Instance id", <Text mono value={member.instance_id} />],
        ["Host", <Text value={member.host} />],
        ["Epoch", format.count(epoch)],
        ["Partitions", assignment.map(({ topic, partitions }) => <p><TopicLink name={topic} />: {runs(partitions)}</p>)],
      ]}
    />
  );
}

export function Members({ group: { name, kind } }: { group: Group }) {
  return (
    <Card>
      <ServerTable<Member>
        label="Members" path="groups/members" params={{ name }} sort="lag_records" descending
        columns={kind === "streams" ? MEMBERS.toSpliced(-1, 0, TASKS) : MEMBERS} rowKey={(row) => row.member.member_id} expand={MemberFacts}
        empty={<Empty title="No members">No consumer has joined. Consumers that choose their own partitions only commit offsets.</Empty>}
      />
    </Card>
  );
}
