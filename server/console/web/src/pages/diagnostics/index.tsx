// Why requests fail, wait or are slow.

import { Page, Tabs } from "../../ui";
import { Mirrors } from "./mirrors";
import { Denials, Throttles } from "./refusals";
import { Shards } from "./shards";
import { SlowRequests } from "./slow";
import { Transactions } from "./transactions";

const TABS = [
  { id: "slow", label: "Slowest requests", render: () => <SlowRequests /> },
  { id: "denials", label: "Denials", render: () => <Denials /> },
  { id: "throttles", label: "Throttles", render: () => <Throttles /> },
  { id: "transactions", label: "Open transactions", render: () => <Transactions /> },
  { id: "mirrors", label: "Mirrors", render: () => <Mirrors /> },
  { id: "shards", label: "Shards", render: () => <Shards /> },
];

export function DiagnosticsPage() {
  return <Page title="Diagnostics" description="Why requests are slow, denied or held back, and who sends them."><Tabs tabs={TABS} /></Page>;
}
