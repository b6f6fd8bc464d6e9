// How evenly the brokers are loaded, and the moves that even them out.

import type { Balance, Broker } from "../../api/rebalance";
import { Badge, Callout, Card, type Column, Empty, format, Loaded, Meter, Notices, Page, Prose, Table, useQuery } from "../../ui";
import { PlanCard } from "./plan";
import { Progress } from "./progress";

export function RebalancePage() {
  const query = useQuery<Balance>("rebalance");
  return (
    <Page title="Rebalance" description="Spread partitions evenly over the brokers, or drain a broker, while clients keep working.">
      <Loaded query={query}>{(balance) => (balance.brokers.length > 1 ? <Cluster balance={balance} /> : <SingleBroker />)}</Loaded>
    </Page>
  );
}

function SingleBroker() {
  return (
    <Card>
      <Empty title="One broker has nothing to balance">
        <Prose text="Once the cluster has more brokers, this page moves partitions to them. See `docs/operate/cluster.md` to set one up." />
      </Empty>
    </Card>
  );
}

function Cluster({ balance }: { balance: Balance }) {
  const { brokers, may_watch, run } = balance;
  const largest = Math.max(...brokers.map((it) => it.load.bytes));
  const counts: Column<Broker>[] = [
    { label: "Broker", value: (it) => it.id, render: (it) => <>{it.id} {it.is_fenced && <Badge tone="bad">Down</Badge>}</> },
    { label: "Rack", value: (it) => it.rack, wide: true },
    { label: "Replicas", value: (it) => it.load.replicas, format: format.count },
    { label: "Leaders", value: (it) => it.load.leaders, format: format.count },
  ];
  const sizes: Column<Broker>[] = [
    { label: "Size", value: (it) => it.load.bytes, format: format.bytes },
    { label: "Relative size", render: (it) => <Meter value={it.load.bytes} max={largest} label={`Size of broker ${it.id}`} />, wide: true },
  ];
  return (
    <>
      <Notices notices={balance.notices} />
      {may_watch && <Progress balance={balance} />}
      <Card title="Brokers" description="Leaders are preferred leaders. A replica that is moving counts on both brokers.">
        <Table label="Brokers" rows={brokers} columns={may_watch ? [...counts, ...sizes] : counts} empty={null} />
      </Card>
      {may_watch && run?.state !== "running" && <PlanCard balance={balance} />}
      {!may_watch && (
        <Callout tone="info" title="Only your topics are counted">Plans and moves need the permission Describe on the cluster.</Callout>
      )}
    </>
  );
}
