// One group: what is wrong with it, its lag over time, its members and its rebalances.

import type { Group, GroupHistory, Rebalance } from "../../api/groups";
import {
  Card, ChangeButton, ChangeDialog, Chart, Columns, format, Loaded, navigate, Notices, Page, pageUrl, RangePicker, Row, Stat, Stats, Tabs,
  Text, useQuery, useRange,
} from "../../ui";
import { starts } from "./causes";
import { Obstacles, Progress, Stability, Uncommitted } from "./findings";
import { Rebalances } from "./rebalances";
import { ResetDialog } from "./reset";
import { catchUp, GroupState } from "./status";
import { Members, Partitions } from "./tables";

export function GroupPage({ name }: { name: string }) {
  const query = useQuery<Group>("groups/detail", { name });
  const group = query.data;
  return (
    <Page
      title={name} parent={{ label: "Groups", href: pageUrl("groups") }} badge={group && <GroupState group={group} />}
      description={group && <Description group={group} />} actions={group && <Actions group={group} />}
    >
      <Loaded query={query}>{(loaded) => <Details group={loaded} />}</Loaded>
    </Page>
  );
}

function Description({ group: { kind, members, assignor, coordinator } }: { group: Group }) {
  return (
    <>
      A {kind} group with {format.plural(members, "member")}
      {assignor && <> · assignor <Text value={assignor} /></>}
      {coordinator !== null && ` · coordinated by broker ${coordinator}`}
    </>
  );
}

function Actions({ group }: { group: Group }) {
  const deletion = (close: () => void) => (
    <ChangeDialog
      title="Delete the group" action="Delete group" path="groups/delete" body={{ name: group.name }} onClose={close}
      done="The group was deleted" onDone={() => navigate(pageUrl("groups"))}
    />
  );
  return (
    <>
      <ChangeButton label="Reset offsets" dialog={(close) => <ResetDialog group={group} close={close} />} />
      <ChangeButton label="Delete" kind="danger" dialog={deletion} />
    </>
  );
}

function Details({ group }: { group: Group }) {
  const { name, kind, lag } = group;
  const rebalances = useQuery<{ items: Rebalance[] }>("groups/rebalances", { name, limit: 500 });
  const events = rebalances.data?.items ?? [];
  const hasOffsets = lag.records !== null || lag.unknown_partitions > 0;
  const timeline = () => <Card><Loaded query={rebalances}>{({ items }) => <Rebalances events={items} kind={kind} />}</Loaded></Card>;
  return (
    <>
      <Progress group={group} events={events} />
      {group.first_uncommitted && <Uncommitted first={group.first_uncommitted} count={group.uncommitted_partitions} />}
      <Obstacles group={group} />
      <Stability group={group} events={events} />
      <Notices notices={group.notices} />
      <Figures group={group} />
      <Tabs
        tabs={[
          { id: "partitions", label: "Lag", render: () => <>{hasOffsets && <History name={name} events={events} />}<Partitions name={name} /></> },
          { id: "members", label: "Members", render: () => <Members group={group} /> },
          { id: "rebalances", label: "Rebalances", render: timeline },
        ]}
      />
    </>
  );
}

function Figures({ group: { lag } }: { group: Group }) {
  const unit = lag.records === null ? "no offsets committed yet" : "unread records";
  const hint = lag.unknown_partitions ? `unknown in ${format.plural(lag.unknown_partitions, "partition")}` : unit;
  const written = lag.produced_per_s === null ? "measured by commits" : `producers write ${format.rate(lag.produced_per_s)}`;
  return (
    <Stats>
      <Stat label="Lag" value={format.count(lag.records)} hint={hint} />
      <Stat label="Behind by" value={format.seconds(lag.seconds)} hint="age of the oldest unread record" />
      <Stat label="Reading" value={format.rate(lag.consumed_per_s)} hint={written} />
      <Stat label="Catches up" value={catchUp(lag)} hint="at the current rates" />
    </Stats>
  );
}

function History({ name, events }: { name: string; events: Rebalance[] }) {
  const { data } = useQuery<GroupHistory>("groups/history", { name, range_s: useRange() });
  const shared = { times: data?.times_ms, marks: starts(events).map((event) => event.time_ms), marksLabel: "Rebalance" };
  return (
    <>
      <Notices notices={data?.notices} />
      <Row><RangePicker /></Row>
      <Columns>
        <Chart {...shared} title="Lag in records" series={[{ label: "Lag", values: data?.lag_records }]} format={format.compact} />
        <Chart {...shared} title="Lag in time" series={[{ label: "Behind by", values: data?.lag_seconds }]} format={format.seconds} />
      </Columns>
    </>
  );
}
