// The groups of every kind, those with the most lag first.

import type { ReadingGroup } from "../api/overview";
import { Card, Checkbox, Empty, Page, ServerTable, useParam } from "../ui";
import { GROUP_COLUMNS } from "./group/status";

export function GroupsPage() {
  const [flag, setFlag] = useParam("stuck");
  const stuck = flag === "true";
  const empty = stuck
    ? <Empty title="No group is stuck">A group is stuck if it has members, but makes no progress in a partition with unread records.</Empty>
    : <Empty title="No groups">A group appears here when a consumer with a <code>group.id</code> starts, if you may describe it.</Empty>;
  return (
    <Page title="Groups" description="How far consumers are behind, and whether they catch up.">
      <Card>
        <ServerTable<ReadingGroup>
          label="Groups" path="groups" params={{ stuck }} columns={GROUP_COLUMNS} sort="lag_records" descending
          rowKey={(row) => row.name} empty={empty}
          actions={<Checkbox label="Only stuck groups" checked={stuck} onChange={(checked) => setFlag(checked ? "true" : "")} />}
        />
      </Card>
    </Page>
  );
}
