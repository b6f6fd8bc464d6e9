// The requests that ACLs have denied and that quotas have slowed.

import type { Denial, Throttle } from "../../api/diagnostics";
import { Callout, Card, type Column, Empty, format, pageUrl, ServerTable, Text } from "../../ui";
import { CLIENT, ClientFacts, clientKey, HOST, LAST_SEEN, period, USER } from "./columns";

function resource({ seen: { resource_type: type, resource_name: name } }: Denial): string {
  if (type === "Cluster") return "The cluster";
  if (type === "Topic" && !name) return "A topic that is hidden from you";
  return `${type === "TransactionalId" ? "Transactional id" : type} ${name}`;
}

const DENIAL_COLUMNS: Column<Denial>[] = [
  USER,
  { ...CLIENT, wide: true },
  HOST,
  { label: "Operation", sort: "operation", value: (row) => row.seen.operation },
  { label: "Resource", sort: "resource_name", value: resource },
  { label: "Reason", value: (row) => (row.seen.acl ? "Denied by an ACL" : "Not allowed"), wide: true },
  { label: "Times", sort: "count", value: (row) => row.seen.count, format: format.count, wide: true },
  LAST_SEEN,
];

function denialDetails(row: Denial) {
  const { acl, client, operation, request } = row.seen;
  const link = <a href={pageUrl("access", { tab: "acls" })}>Show ACLs</a>;
  return (
    <>
      {acl ? (
        <Callout tone="warning" title="An ACL denies this, whatever others allow" actions={link}>
          It denies {acl.operation} on {acl.is_prefixed && "names that begin with "}<Text mono value={acl.resource_name} /> to{" "}
          <Text mono value={acl.principal} /> from {acl.host === "*" ? "any host" : <Text mono value={acl.host} />}.
        </Callout>
      ) : (
        <Callout tone="warning" title="The ACLs do not allow this" actions={link}>
          <Text mono value={client.principal} /> needs an ACL that allows {operation} on this resource from <Text mono value={client.host} />.
        </Callout>
      )}
      <ClientFacts row={row} more={[period(row.seen), ["Latest request", request]]} />
    </>
  );
}

export function Denials() {
  return (
    <Card title="Denials" description="Requests that the ACLs have refused in the last day.">
      <ServerTable
        label="Denials"
        path="diagnostics/denials"
        sort="last_seen_ms"
        descending
        columns={DENIAL_COLUMNS}
        rowKey={(row) => clientKey(row, row.seen.operation, resource(row))}
        expand={denialDetails}
        empty={<Empty title="Nothing was denied">A client that lacks a permission appears here, with the rule that stopped it.</Empty>}
      />
    </Card>
  );
}

function limit({ seen }: Throttle): string {
  if (seen.limit === null || seen.quota.endsWith("byte_rate")) return format.byteRate(seen.limit);
  return seen.quota === "request_percentage" ? format.percent(seen.limit / 100) : format.rate(seen.limit);
}

const THROTTLE_COLUMNS: Column<Throttle>[] = [
  { ...USER, wide: true },
  CLIENT,
  { label: "Quota", sort: "quota", value: (row) => row.seen.quota },
  { label: "Set for", sort: "entity", value: (row) => row.seen.entity || null, wide: true },
  { label: "Limit", value: (row) => row.seen.limit, format: format.count, render: limit, wide: true },
  { label: "Times", sort: "count", value: (row) => row.seen.count, format: format.count, wide: true },
  { label: "Total delay", sort: "throttled_ms", value: (row) => row.seen.throttled_ms, format: format.millis },
  LAST_SEEN,
];

function throttleDetails(row: Throttle) {
  const { entity, throttled_ms, count } = row.seen;
  const title = `The broker paused this client for ${format.millis(throttled_ms / count)} on average`;
  return (
    <>
      <Callout tone="warning" title={title} actions={<a href={pageUrl("access", { tab: "quotas" })}>Show quotas</a>}>
        {entity && <>The quota for <Text mono value={entity} /> allows {limit(row)} on each broker. </>}
        Raise the quota, or let the clients that share it do less.
      </Callout>
      <ClientFacts row={row} more={[period(row.seen)]} />
    </>
  );
}

export function Throttles() {
  return (
    <Card title="Throttles" description="Clients that have exceeded a quota in the last day.">
      <ServerTable
        label="Throttles"
        path="diagnostics/throttles"
        sort="last_seen_ms"
        descending
        columns={THROTTLE_COLUMNS}
        rowKey={(row) => clientKey(row, row.seen.quota)}
        expand={throttleDetails}
        empty={<Empty title="No client was throttled">A client that exceeds a quota appears here, with the quota and the delay.</Empty>}
      />
    </Card>
  );
}
