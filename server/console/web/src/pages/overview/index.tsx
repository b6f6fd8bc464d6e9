// The overview: first whether anything is wrong, then traffic, then the machines.

import type { Overview, OverviewHistory } from "../../api/overview";
import {
  Card, Chart, Columns, Command, Failure, format, Loaded, Notices, Page, pageUrl, RangePicker, Row, Stat, Stats, Table, Text,
  useQuery, useRange,
} from "../../ui";
import { GROUP_COLUMNS } from "../group/status";
import { CreateTopicButton } from "../topic/dialogs";
import { HealthCard } from "./health";
import { Brokers, Disks, QuorumCard } from "./nodes";

export function OverviewPage() {
  const query = useQuery<Overview>("overview");
  const description = <>Cluster <Text mono value={query.data?.cluster_id} /></>;
  return (
    <Page title="Overview" description={description} actions={<RangePicker />}>
      <HealthCard />
      <Loaded query={query}>
        {(overview) => (
          <>
            <Notices notices={overview.notices} />
            {overview.is_empty && <FirstRecord command={overview.first_record_command} />}
            <Totals overview={overview} />
            {!overview.is_empty && <Charts hasLatency={overview.may_describe_cluster} />}
            {overview.lagging_groups.length > 0 && (
              <Card title="Groups that are furthest behind" actions={<a href={pageUrl("groups")}>All groups</a>}>
                <Table label="Groups" rows={overview.lagging_groups} columns={GROUP_COLUMNS} rowKey={(group) => group.name} />
              </Card>
            )}
            <Brokers
              brokers={overview.brokers}
              expand={overview.may_describe_cluster ? ({ id }) => <Charts broker={id} hasLatency /> : undefined}
            />
            {overview.may_describe_cluster && <><Disks disks={overview.disks} /><QuorumCard /></>}
          </>
        )}
      </Loaded>
    </Page>
  );
}

function FirstRecord({ command }: { command: string }) {
  return (
    <Card
      title="Send your first record"
      description="No topic that you can see has a record yet. Charts appear here when the first one arrives."
    >
      <Command label="Run this in a terminal, or use any Kafka client" text={command} />
      <Row><CreateTopicButton /></Row>
    </Card>
  );
}

function Totals({ overview }: { overview: Overview }) {
  const { brokers, traffic, offline, under_replicated } = overview;
  const up = brokers.filter((broker) => broker.state === "up").length;
  const damage = offline ? `${format.count(offline)} offline` : under_replicated && `${format.count(under_replicated)} under-replicated`;
  return (
    <Stats>
      <Stat label="Produced" value={format.byteRate(traffic.bytes_in)} hint={`${format.compact(traffic.records_in)} records/s`} />
      <Stat label="Consumed" value={format.byteRate(traffic.bytes_out)} hint={format.plural(overview.groups, "group")} />
      <Stat label="Stored" value={format.bytes(overview.size_bytes)} hint={format.plural(overview.topics, "topic")} />
      <Stat
        label="Partitions"
        value={format.count(overview.partitions)}
        hint={damage ? `${damage}, counting internal topics` : overview.partitions > 0 && "all in sync"}
        tone={offline ? "bad" : damage ? "warning" : undefined}
      />
      <Stat label="Brokers" value={`${up} of ${brokers.length}`} hint="reporting" tone={up < brokers.length ? "warning" : undefined} />
    </Stats>
  );
}

function Charts({ broker, hasLatency }: { broker?: number; hasLatency: boolean }) {
  const { data, error, reload } = useQuery<OverviewHistory>("overview/history", { range_s: useRange(), broker });
  if (error && !data) return <Failure error={error} retry={reload} />;
  const times = data?.times_ms;
  const traffic = [{ label: "Produced", values: data?.bytes_in }, { label: "Consumed", values: data?.bytes_out }];
  const latency = (api: "produce" | "fetch") => [
    { label: "Median", values: data?.[`${api}_p50_ms`] },
    { label: "99th percentile", values: data?.[`${api}_p99_ms`] },
  ];
  return (
    <>
      <Notices notices={data?.notices} />
      <Columns>
        <Chart title="Traffic" times={times} series={traffic} format={format.byteRate} />
        {hasLatency ? (
          <>
            <Chart title="Produce latency" times={times} series={latency("produce")} format={format.millis} />
            <Chart title="Connections" times={times} series={[{ label: "Open", values: data?.connections }]} format={format.count} />
            <Chart title="Fetch latency" times={times} series={latency("fetch")} format={format.millis} />
          </>
        ) : (
          <Chart title="Records" times={times} series={[{ label: "Produced", values: data?.records_in }]} format={format.rate} />
        )}
      </Columns>
    </>
  );
}
