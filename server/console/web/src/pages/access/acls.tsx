// The ACLs, as one row for all operations of a principal on a resource.

import { useState } from "preact/hooks";
import type { Rule } from "../../api/access";
import {
  Badge, Card, ChangeButton, ChangeDialog, Checkbox, type Column, Empty, Facts, Input, Muted, Prose, Row, Select, ServerTable, Text,
  useQuery,
} from "../../ui";

const CLUSTER_NAME = "kafka-cluster";
const CONFIGS = ["DESCRIBE_CONFIGS", "ALTER_CONFIGS"];
/** The operations that brokers check on each type of resource, and the ones that clients usually need. */
const RESOURCES: Record<string, { operations: string[]; hint: string }> = {
  TOPIC: {
    operations: ["READ", "WRITE", "CREATE", "DELETE", "ALTER", "DESCRIBE", ...CONFIGS],
    hint: "Producers need Write. Consumers need Read, here and on their group.",
  },
  GROUP: { operations: ["READ", "DELETE", "DESCRIBE", ...CONFIGS], hint: "Consumers need Read. Describe shows members and lag." },
  TRANSACTIONAL_ID: { operations: ["WRITE", "DESCRIBE", "TWO_PHASE_COMMIT"], hint: "Transactional producers need Write." },
  CLUSTER: {
    operations: ["CREATE", "ALTER", "DESCRIBE", "CLUSTER_ACTION", "IDEMPOTENT_WRITE", ...CONFIGS],
    hint: "Alter includes changing ACLs. Cluster action is only for brokers.",
  },
};
const NEW_RULE: Rule = {
  principal: "", host: "*", permission_type: "ALLOW", resource_type: "TOPIC", resource_name: "", pattern_type: "LITERAL", operations: [],
};

const words = (name: string) => name.charAt(0) + name.slice(1).toLowerCase().replaceAll("_", " ");
const options = <const T extends string>(names: T[]) => names.map((name) => [name, words(name)] as const);
const permission = (rule: Rule) => <Badge tone={rule.permission_type === "DENY" ? "bad" : "good"}>{words(rule.permission_type)}</Badge>;

const COLUMNS: Column<Rule>[] = [
  { label: "Principal", sort: "principal", value: (rule) => rule.principal },
  { label: "Permission", sort: "permission_type", value: (rule) => words(rule.permission_type), render: permission },
  { label: "Operations", wrap: true, value: (rule) => rule.operations.map(words).join(", ") },
  { label: "Resource", sort: "resource_type", value: (rule) => words(rule.resource_type) },
  { label: "Name", sort: "resource_name", value: (rule) => rule.resource_name },
  { label: "Match", sort: "pattern_type", value: (rule) => words(rule.pattern_type) },
  { label: "Host", sort: "host", wide: true, value: (rule) => rule.host },
  {
    label: "",
    render: (rule) => (
      <Row>
        <ChangeButton label="Edit" kind="quiet" dialog={(close) => <EditDialog rule={rule} close={close} />} />
        <ChangeButton label="Delete" kind="quiet" dialog={(close) => <EditDialog rule={rule} close={close} deletes />} />
      </Row>
    ),
  },
];

export function Acls() {
  const { error } = useQuery("access/acls", { limit: 0 }, 0);
  if (error?.code === "no_authorizer") {
    return <Card><Empty title="ACLs are turned off"><Prose text={`${error.message} ${error.remedy ?? ""}`} /></Empty></Card>;
  }
  return (
    <Card>
      <ServerTable<Rule>
        label="ACLs"
        path="access/acls"
        columns={COLUMNS}
        sort="principal"
        rowKey={(rule) => JSON.stringify({ ...rule, operations: null })}
        actions={<ChangeButton label="Add ACL" kind="primary" dialog={(close) => <AddDialog close={close} />} />}
        empty={<Empty title="No ACLs"><Prose text="By default, only `super.users` can use a resource without ACLs." /></Empty>}
      />
    </Card>
  );
}

function AddDialog({ close }: { close: () => void }) {
  const [rule, setRule] = useState(NEW_RULE);
  const field = <K extends keyof Rule>(key: K) => ({ value: rule[key], onChange: (value: Rule[K]) => setRule({ ...rule, [key]: value }) });
  const setType = (resource_type: string) => setRule({ ...rule, resource_type, operations: [] });
  const isCluster = rule.resource_type === "CLUSTER";
  const nameLabel = rule.pattern_type === "LITERAL" ? "Name, or * for all" : "Prefix";
  const principal = rule.principal.includes(":") ? rule.principal : `User:${rule.principal}`;
  const body = { ...rule, principal, ...(isCluster && { resource_name: CLUSTER_NAME, pattern_type: "LITERAL" }) };
  const isComplete = rule.principal && body.resource_name && rule.operations.length > 0;
  const texts = { title: "Add an ACL", action: "Add ACL", done: "The ACL was added" };
  return (
    <ChangeDialog {...texts} path="access/acls/add" body={isComplete ? body : null} onClose={close} wide>
      <Row>
        <Input label="Principal" placeholder="User:alice, or * for all" required {...field("principal")} />
        <Input label="From address" required {...field("host")} />
        <Select label="Permission" options={options(["ALLOW", "DENY"])} {...field("permission_type")} />
      </Row>
      <Row>
        <Select label="Resource" options={options(Object.keys(RESOURCES))} value={rule.resource_type} onChange={setType} />
        {!isCluster && <Select label="Match" options={options(["LITERAL", "PREFIXED"])} {...field("pattern_type")} />}
        {!isCluster && <Input label={nameLabel} required {...field("resource_name")} />}
      </Row>
      <Operations rule={rule} {...field("operations")} />
    </ChangeDialog>
  );
}

function EditDialog({ rule, deletes, close }: { rule: Rule; deletes?: boolean; close: () => void }) {
  const [operations, setOperations] = useState(deletes ? [] : rule.operations);
  const texts = deletes
    ? { title: "Delete an ACL", action: "Delete ACL", done: "The ACL was deleted" }
    : { title: "Edit an ACL", action: "Save", done: "The ACL was changed" };
  const isChanged = operations.toSorted().join() !== rule.operations.toSorted().join();
  return (
    <ChangeDialog {...texts} path="access/acls/set" body={isChanged ? { ...rule, operations } : null} onClose={close}>
      <Facts
        items={[
          ["Principal", <Text value={rule.principal} />],
          ["Permission", permission(rule)],
          [words(rule.resource_type) + (rule.pattern_type === "PREFIXED" ? " prefix" : ""), <Text value={rule.resource_name} />],
          ["Host", <Text value={rule.host} />],
        ]}
      />
      {!deletes && <Operations rule={rule} value={operations} onChange={setOperations} />}
    </ChangeDialog>
  );
}

function Operations({ rule, value, onChange }: { rule: Rule; value: string[]; onChange: (operations: string[]) => void }) {
  const resource = RESOURCES[rule.resource_type];
  const names = [...new Set([...(resource?.operations ?? []), "ALL", ...rule.operations])];
  const toggle = (name: string) => (isOn: boolean) => onChange(names.filter((it) => (it === name ? isOn : value.includes(it))));
  return (
    <div class="stack" role="group" aria-label="Operations">
      <Row>{names.map((name) => <Checkbox key={name} label={words(name)} checked={value.includes(name)} onChange={toggle(name)} />)}</Row>
      <Muted>{resource?.hint}</Muted>
    </div>
  );
}
