// Users, ACLs and quotas.

import { Page, Tabs } from "../../ui";
import { Acls } from "./acls";
import { Quotas } from "./quotas";
import { Users } from "./users";

const TABS = [
  { id: "users", label: "Users", render: () => <Users /> },
  { id: "acls", label: "ACLs", render: () => <Acls /> },
  { id: "quotas", label: "Quotas", render: () => <Quotas /> },
];

export function AccessPage() {
  return <Page title="Access" description="Who can log in, what they may do, and how fast."><Tabs tabs={TABS} /></Page>;
}
