// Resets the offsets of a group to exactly those of the preview.

import { useState } from "preact/hooks";
import type { Group, OffsetChange, Reset } from "../../api/groups";
import { Callout, ChangeDialog, type Column, Columns, format, Input, Select, Stat, Stats, Table } from "../../ui";

const TARGETS = [
  ["earliest", "The earliest record"],
  ["latest", "The end (skip all records)"],
  ["time", "A time"],
  ["offset", "An offset"],
  ["shift", "The current offset plus a shift"],
] as const;

const VALUES: Record<string, { label: string; type: string; hint: string }> = {
  time: { label: "Time", type: "datetime-local", hint: "In your time zone. Reading starts at the first record from then on." },
  offset: { label: "Offset", type: "number", hint: "The next record to read in each selected partition." },
  shift: { label: "Shift", type: "number", hint: "1 skips one record in each partition, and -100 goes back by 100." },
};

const signed = (change: number) => (change > 0 ? "+" : "") + format.count(change);

const COLUMNS: Column<OffsetChange>[] = [
  { label: "Topic", value: (row) => row.topic },
  { label: "Partition", value: (row) => row.partition, format: String },
  { label: "Current", value: (row) => row.old, format: format.count },
  { label: "New", value: (row) => row.new, format: format.count },
  { label: "Change", value: (row) => (row.old === null ? null : row.new - row.old), format: signed, wide: true },
];

function Preview({ offsets, skipped, read_again, adjusted }: Reset) {
  return (
    <>
      <Stats>
        <Stat label="Records skipped" value={format.count(skipped)} tone={skipped ? "warning" : undefined} />
        <Stat label="Records read again" value={format.count(read_again)} />
      </Stats>
      {adjusted > 0 && <Callout>The target is out of range in {format.plural(adjusted, "partition")}. The nearest end is used.</Callout>}
      <Table label="New offsets" rows={offsets} columns={COLUMNS} />
    </>
  );
}

export function ResetDialog({ group, close }: { group: Group; close: () => void }) {
  const [to, setTo] = useState<string>("earliest");
  const [texts, setTexts] = useState<Record<string, string>>({});
  const [topic, setTopic] = useState("");
  const [list, setList] = useState("");
  const [field, text] = [VALUES[to], texts[to] ?? ""];
  const value = field && (to === "time" ? Date.parse(text) : Number(text || NaN));
  const partitions = topic && list.trim() ? list.split(/[\s,]+/).filter(Boolean).map(Number) : undefined;
  const isComplete = [value ?? 0, ...(partitions ?? [])].every(Number.isSafeInteger);
  return (
    <ChangeDialog<Reset>
      wide title="Reset offsets" action="Reset offsets" path="groups/reset" onClose={close} done="Offsets were reset"
      body={isComplete ? { name: group.name, to, value, topic: topic || undefined, partitions } : null}
      preview={Preview} pin={({ offsets }) => ({ offsets })}
    >
      <Columns>
        <Select label="Reset to" value={to} onChange={setTo} options={TARGETS} />
        {field && <Input {...field} value={text} onChange={(typed) => setTexts({ ...texts, [to]: typed })} />}
      </Columns>
      <Columns>
        <Input label="Topic" value={topic} onChange={setTopic} placeholder="All topics of the group" suggestions={group.topics} />
        {topic && <Input label="Partitions" value={list} onChange={setList} placeholder="All" hint="Numbers with commas, such as 0, 2." />}
      </Columns>
    </ChangeDialog>
  );
}
