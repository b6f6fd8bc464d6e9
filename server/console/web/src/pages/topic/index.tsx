// One topic.

import type { Topic, TopicDetail, TopicHistory } from "../../api/topics";
import {
  Badge, Card, ChangeButton, Chart, Columns, Empty, Failure, format, Loaded, Notices, Page, pageUrl, RangePicker, Stat, Stats, Table, Tabs,
  Text, useParam, useQuery, useRange,
} from "../../ui";
import { ClientsTable } from "../clients";
import { GROUP_COLUMNS } from "../group/status";
import { Records } from "../records";
import { DeleteTopicDialog } from "./dialogs";
import { Partitions } from "./partitions";
import { Settings } from "./settings";

export function TopicBadges({ topic }: { topic: Topic }) {
  return (
    <>
      {topic.is_internal && <Badge>internal</Badge>}
      {topic.is_tiered && <Badge>tiered</Badge>}
      {topic.offline > 0 && <Badge tone="bad">{format.count(topic.offline)} offline</Badge>}
      {topic.under_replicated > 0 && <Badge tone="warning">{format.count(topic.under_replicated)} under-replicated</Badge>}
    </>
  );
}

export function TopicPage({ name }: { name: string }) {
  const query = useQuery<TopicDetail>("topics/detail", { name });
  const [tab] = useParam("tab");
  const topic = query.data?.topic;
  const remove = <ChangeButton label="Delete topic" kind="danger" dialog={(close) => <DeleteTopicDialog name={name} close={close} />} />;
  return (
    <Page
      title={name}
      parent={{ label: "Topics", href: pageUrl("topics") }}
      badge={topic && <TopicBadges topic={topic} />}
      description={topic && (
        <>
          {format.plural(topic.partitions, "partition")} · {format.plural(topic.replication_factor, "replica")} ·
          ID&nbsp;<Text mono value={query.data?.id} />
        </>
      )}
      actions={topic && <>{!tab && <RangePicker />}{!topic.is_internal && remove}</>}
    >
      <Loaded query={query}>
        {(detail) => (
          <Tabs
            tabs={[
              { id: "summary", label: "Summary", render: () => <Summary {...detail} /> },
              { id: "records", label: "Records", render: () => <Records topic={name} /> },
              { id: "partitions", label: "Partitions", render: () => <Partitions topic={detail.topic} /> },
              { id: "clients", label: "Clients", render: () => <ClientsTable topic={name} /> },
              { id: "settings", label: "Settings", render: () => <Settings topic={name} /> },
            ]}
          />
        )}
      </Loaded>
    </Page>
  );
}

function Summary({ topic, disk_bytes, remote_bytes, pending_upload_bytes, groups, notices }: TopicDetail) {
  const { data, error, reload } = useQuery<TopicHistory>("topics/history", { name: topic.name, range_s: useRange() });
  const { bytes_in, bytes_out, records_in } = topic.traffic;
  const traffic = [{ label: "Produced", values: data?.bytes_in }, { label: "Consumed", values: data?.bytes_out }];
  const size = topic.is_tiered ? "Local size" : "Size";
  const noGroups = <Empty title="No group reads this topic">The Clients tab also lists consumers that have no group.</Empty>;
  return (
    <>
      <Notices notices={[...new Set(notices.concat(data?.notices ?? []))]} />
      <Stats>
        <Stat label="Produced" value={format.byteRate(bytes_in)} hint={`${format.compact(records_in)} records/s`} />
        <Stat label="Consumed" value={format.byteRate(bytes_out)} hint={format.plural(topic.groups, "group")} />
        <Stat label={size} value={format.bytes(topic.size_bytes)} hint={`${format.bytes(disk_bytes)} with all replicas`} />
        {topic.is_tiered && (
          <Stat label="Remote size" value={format.bytes(remote_bytes)} hint={`${format.bytes(pending_upload_bytes)} to upload`} />
        )}
        <Stat label="Records" value={format.count(topic.records)} hint="estimated from offsets" />
      </Stats>
      {error && !data ? <Failure error={error} retry={reload} /> : (
        <Columns>
          <Chart title="Traffic" times={data?.times_ms} series={traffic} format={format.byteRate} />
          <Chart title={size} times={data?.times_ms} series={[{ label: "One replica", values: data?.size_bytes }]} format={format.bytes} />
        </Columns>
      )}
      <Card title="Groups that read this topic">
        <Table label="Groups" rows={groups} columns={GROUP_COLUMNS} rowKey={(group) => group.name} empty={noGroups} />
      </Card>
    </>
  );
}
