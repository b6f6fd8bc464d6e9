// The list of topics.

import type { Topic } from "../api/topics";
import { Card, Checkbox, type Column, Empty, format, Page, pageUrl, Row, ServerTable, TopicLink, useParam } from "../ui";
import { TopicBadges } from "./topic";
import { CreateTopicButton } from "./topic/dialogs";

const name = (topic: Topic) => <Row><TopicLink name={topic.name} /><TopicBadges topic={topic} /></Row>;

const COLUMNS: Column<Topic>[] = [
  { label: "Topic", sort: "name", value: (topic) => topic.name, render: name },
  { label: "Partitions", sort: "partitions", value: (topic) => topic.partitions, format: format.count, wide: true },
  { label: "Replicas", sort: "replication_factor", value: (topic) => topic.replication_factor, format: format.count, wide: true },
  { label: "Records", sort: "records", value: (topic) => topic.records, format: format.count, wide: true },
  { label: "Size", sort: "size_bytes", value: (topic) => topic.size_bytes, format: format.bytes },
  { label: "Produced", sort: "bytes_in", value: (topic) => topic.traffic.bytes_in, format: format.byteRate },
  { label: "Consumed", sort: "bytes_out", value: (topic) => topic.traffic.bytes_out, format: format.byteRate, wide: true },
  { label: "Groups", sort: "groups", value: (topic) => topic.groups, format: format.count, wide: true },
  { label: "Largest lag", sort: "lag", value: (topic) => topic.lag, format: format.count, wide: true },
];

export function TopicsPage() {
  const [internal, setInternal] = useParam("internal", "false");
  const withInternal = internal === "true";
  return (
    <Page title="Topics" description="What is stored, how fast it grows, and which groups read it." actions={<CreateTopicButton />}>
      <Card>
        <ServerTable
          label="Topics"
          path="topics"
          params={{ internal: withInternal }}
          sort="name"
          columns={COLUMNS}
          rowKey={(topic) => topic.name}
          actions={<Checkbox label="Internal topics" checked={withInternal} onChange={(checked) => setInternal(String(checked))} />}
          empty={
            <Empty title="No topics yet">
              Topics that you may describe appear here. The <a href={pageUrl("")}>overview</a> shows how to send the first record.
            </Empty>
          }
        />
      </Card>
    </Page>
  );
}
