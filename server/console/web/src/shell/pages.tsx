// The table of pages.

import type { ComponentChildren } from "preact";
import { AccessPage } from "../pages/access";
import { ClientsPage } from "../pages/clients";
import { DiagnosticsPage } from "../pages/diagnostics";
import { GroupPage } from "../pages/group";
import { GroupsPage } from "../pages/groups";
import { OverviewPage } from "../pages/overview";
import { RebalancePage } from "../pages/rebalance";
import { TopicPage } from "../pages/topic";
import { TopicsPage } from "../pages/topics";
import { Card, Empty, type IconName, Page, pageUrl } from "../ui";

export const SECTIONS: { path: string; label: string; icon: IconName; page: () => ComponentChildren }[] = [
  { path: "", label: "Overview", icon: "overview", page: () => <OverviewPage /> },
  { path: "topics", label: "Topics", icon: "topics", page: () => <TopicsPage /> },
  { path: "groups", label: "Groups", icon: "groups", page: () => <GroupsPage /> },
  { path: "clients", label: "Clients", icon: "clients", page: () => <ClientsPage /> },
  { path: "diagnostics", label: "Diagnostics", icon: "search", page: () => <DiagnosticsPage /> },
  { path: "access", label: "Access", icon: "lock", page: () => <AccessPage /> },
  { path: "rebalance", label: "Rebalance", icon: "rebalance", page: () => <RebalancePage /> },
];

/** The page at `path`, and the path of the section that it belongs to. */
export function route(path: string, name: string): { section: string; page: ComponentChildren } {
  const topic = /^topics\/([\w.-]+)$/.exec(path)?.[1];
  if (topic) return { section: "topics", page: <TopicPage name={topic} /> };
  if (path === "group") return { section: "groups", page: <GroupPage name={name} /> };
  return { section: path, page: SECTIONS.find((section) => section.path === path)?.page() ?? <NotFound /> };
}

function NotFound() {
  return (
    <Page title="Page not found">
      <Card><Empty title="There is no page at this address">Check the link, or go to the <a href={pageUrl("")}>overview</a>.</Empty></Card>
    </Page>
  );
}
