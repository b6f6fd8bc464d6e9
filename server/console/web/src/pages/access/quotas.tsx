// The quotas of users, client ids and addresses.

import { useState } from "preact/hooks";
import type { Entity, Quota } from "../../api/access";
import { Card, ChangeButton, ChangeDialog, type Column, Empty, format, Input, Muted, Row, Select, ServerTable, visible } from "../../ui";

const PARTS = [["user", "user"], ["client_id", "client id"], ["ip", "address"]] as const;
const SCOPES = [["user", "A user"], ["client_id", "A client id"], ["user,client_id", "A user's client id"], ["ip", "An address"]] as const;
const LIMITS = [
  { key: "producer_byte_rate", label: "Produce", unit: "bytes per second", show: format.byteRate },
  { key: "consumer_byte_rate", label: "Fetch", unit: "bytes per second", show: format.byteRate },
  { key: "request_percentage", label: "Request time", unit: "percent of one thread", show: (value: number) => `${value}%` },
  { key: "controller_mutation_rate", label: "Partition changes", unit: "per second", show: format.rate },
  { key: "connection_creation_rate", label: "New connections", unit: "per second", show: format.rate, isOfAddress: true },
];

function subject(entity: Entity): string {
  const describe = (label: string, name: string | null) => (name === null ? [] : name ? `${label} ${name}` : `each ${label} by default`);
  return PARTS.flatMap(([part, label]) => describe(label, entity[part])).join(", ");
}

const COLUMNS: Column<Quota>[] = [
  { label: "Applies to", sort: "user", wrap: true, value: subject },
  ...LIMITS.map(({ key, label, show }) => ({ label, format: show, value: (quota: Quota) => quota.values[key] ?? null })),
  {
    label: "",
    render: (quota) => (
      <Row>
        <ChangeButton label="Edit" kind="quiet" dialog={(close) => <QuotaDialog quota={quota} close={close} />} />
        <ChangeButton label="Delete" kind="quiet" dialog={(close) => <DeleteDialog quota={quota} close={close} />} />
      </Row>
    ),
  },
];

export function Quotas() {
  return (
    <Card>
      <ServerTable<Quota>
        label="Quotas"
        path="access/quotas"
        columns={COLUMNS}
        sort="user"
        rowKey={({ user, client_id, ip }) => JSON.stringify([user, client_id, ip])}
        actions={<ChangeButton label="Add quota" kind="primary" dialog={(close) => <QuotaDialog close={close} />} />}
        empty={<Empty title="No quotas">A quota slows down clients that exceed a rate, so that they cannot crowd out others.</Empty>}
      />
    </Card>
  );
}

function QuotaDialog({ quota, close }: { quota?: Quota; close: () => void }) {
  const [entity, setEntity] = useState<Entity>(quota ?? { user: "", client_id: null, ip: null });
  const [typed, setTyped] = useState<Record<string, string>>({});
  const limits = LIMITS.filter(({ isOfAddress = false }) => isOfAddress === (entity.ip !== null));
  const saved = (key: string) => String(quota?.values[key] ?? "");
  const text = (key: string) => typed[key] ?? saved(key);
  const changed = limits.filter(({ key }) => text(key) !== saved(key));
  const values = Object.fromEntries(changed.map(({ key }) => [key, text(key) ? Number(text(key)) : null]));
  return (
    <ChangeDialog
      title={quota ? `Edit the quota of ${visible(subject(quota))}` : "Add a quota"}
      action={quota ? "Save" : "Add quota"}
      done="The quota was saved"
      path="access/quotas/set"
      body={changed.length ? { ...entity, values } : null}
      preview={() => <Muted>Each broker applies these limits separately to {visible(subject(entity))}.</Muted>}
      onClose={close}
    >
      {!quota && <EntityFields entity={entity} onChange={setEntity} />}
      {limits.map(({ key, label, unit, show }) => (
        <Input
          key={key}
          label={`${label} (${unit})`}
          type="number"
          min={0}
          placeholder="Not set"
          hint={text(key) && show === format.byteRate && show(Number(text(key)))}
          value={text(key)}
          onChange={(value) => setTyped({ ...typed, [key]: value })}
        />
      ))}
    </ChangeDialog>
  );
}

function EntityFields({ entity, onChange }: { entity: Entity; onChange: (entity: Entity) => void }) {
  const parts = PARTS.filter(([part]) => entity[part] !== null);
  function setScope(scope: string) {
    const name = (part: keyof Entity) => (scope.split(",").includes(part) ? (entity[part] ?? "") : null);
    onChange({ user: name("user"), client_id: name("client_id"), ip: name("ip") });
  }
  return (
    <>
      <Select label="Applies to" options={SCOPES} value={parts.map(([part]) => part).join()} onChange={setScope} />
      {parts.map(([part, label]) => (
        <Input
          key={part}
          label={`Which ${label}`}
          placeholder={`Each ${label} that has no quota of its own`}
          value={entity[part] ?? ""}
          onChange={(name) => onChange({ ...entity, [part]: name })}
        />
      ))}
    </>
  );
}

function DeleteDialog({ quota, close }: { quota: Quota; close: () => void }) {
  const texts = { title: `Delete the quota of ${visible(subject(quota))}`, action: "Delete quota", done: "The quota was deleted" };
  const values = Object.fromEntries(Object.keys(quota.values).map((key) => [key, null]));
  return <ChangeDialog {...texts} path="access/quotas/set" body={{ ...quota, values }} onClose={close} />;
}
