// Creating, growing and deleting a topic.

import { useState } from "preact/hooks";
import type { AddPartitions, CreateTopic, DeleteTopic, Topic } from "../../api/topics";
import {
  Callout, ChangeButton, ChangeDialog, Disclosure, format, Input, navigate, pageUrl, Row, Select, Text, TextArea, topicUrl,
} from "../../ui";

const DAY_MS = 86_400_000;
const RETENTIONS: [string, string][] = [
  ["", "As long as the broker's default"],
  ...[1, 7, 30].map((days): [string, string] => [`retention.ms=${days * DAY_MS}`, `For ${format.plural(days, "day")}`]),
  ["retention.ms=-1", "Forever"],
  ["cleanup.policy=compact", "The latest of each key (compacted)"],
];

const optionalNumber = (text: string) => (text ? Number(text) : undefined);
const nameAndValue = (line: string) => [line.slice(0, line.indexOf("=")).trim(), line.slice(line.indexOf("=") + 1).trim()] as const;

export function CreateTopicButton() {
  return <ChangeButton label="Create topic" kind="primary" dialog={(close) => <CreateTopicDialog close={close} />} />;
}

function CreateTopicDialog({ close }: { close: () => void }) {
  const [name, setName] = useState("");
  const [partitions, setPartitions] = useState("");
  const [replicas, setReplicas] = useState("");
  const [retention, setRetention] = useState("");
  const [more, setMore] = useState("");
  const lines = [retention, ...more.split("\n")].filter((line) => line.trim());
  const incomplete = lines.find((line) => !line.includes("="));
  const body: CreateTopic = {
    name: name.trim(),
    partitions: optionalNumber(partitions),
    replication_factor: optionalNumber(replicas),
    settings: Object.fromEntries(lines.map(nameAndValue)),
  };
  return (
    <ChangeDialog
      title="Create a topic"
      action="Create"
      path="topics/create"
      body={body.name && !incomplete ? body : null}
      onClose={close}
      done={`Created ${body.name}`}
      onDone={() => navigate(topicUrl(body.name))}
    >
      <Input label="Name" value={name} onChange={setName} required hint="Letters, digits, dots, underscores and hyphens." />
      <Row>
        <Input label="Partitions" type="number" min={1} value={partitions} onChange={setPartitions} placeholder="Default" />
        <Input label="Replication factor" type="number" min={1} value={replicas} onChange={setReplicas} placeholder="Default" />
      </Row>
      <Select label="Keep records" value={retention} onChange={setRetention} options={RETENTIONS} />
      <Disclosure summary="More settings">
        <TextArea label="Settings" value={more} onChange={setMore} placeholder="min.insync.replicas=2" hint="One on each line." />
      </Disclosure>
      {incomplete && <Callout tone="neutral">The setting <Text mono value={incomplete} /> needs “=” and a value.</Callout>}
    </ChangeDialog>
  );
}

export function AddPartitionsDialog({ topic, close }: { topic: Topic; close: () => void }) {
  const [total, setTotal] = useState(String(topic.partitions + 1));
  const body: AddPartitions = { name: topic.name, partitions: Number(total) };
  const done = `${topic.name} has ${total} partitions`;
  const hint = `The topic has ${format.plural(topic.partitions, "partition")} now.`;
  return (
    <ChangeDialog title="Add partitions" action="Add" path="topics/add-partitions" body={total ? body : null} onClose={close} done={done}>
      <Input label="New total" type="number" min={topic.partitions + 1} value={total} onChange={setTotal} hint={hint} />
    </ChangeDialog>
  );
}

export function DeleteTopicDialog({ name, close }: { name: string; close: () => void }) {
  return (
    <ChangeDialog
      title={`Delete ${name}`}
      action="Delete"
      path="topics/delete"
      body={{ name } satisfies DeleteTopic}
      onClose={close}
      done={`Deleted ${name}`}
      onDone={() => navigate(pageUrl("topics"))}
    />
  );
}
