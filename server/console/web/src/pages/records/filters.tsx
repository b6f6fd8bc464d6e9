// The form that selects records. What it has submitted is in the URL.

import type { ComponentChildren } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import type { RecordQuery } from "../../api/records";
import { NUMBER_FORMATS } from "../../decode/numbers";
import { Button, Form, format, Input, Select, setParams, useParam, useSession } from "../../ui";

const STARTS = [["", "Newest"], ["oldest", "Oldest"], ["offset", "An offset"], ["time", "A time"]] as const;
const PLACES = [
  ["", "Anywhere"], ["exact_key", "Whole key"], ["key", "Key"], ["integer_key", "Integer key"], ["json_key", "JSON key"],
  ["value", "Value"], ["json_value", "JSON value"], ["header", "Headers"],
] as const;
const EXAMPLES = new Map([
  ["header", "Text, or name=value"], ["integer_key", "42"], ["json_key", "id = 42"], ["json_value", "user.id = 42 and total > 9"],
]);
const FORMATS = [["", "Detected"], ...NUMBER_FORMATS.map((it) => [it, it] as const), ["Hex", "Hex"]] as const;
const PARTITIONS_MAX = 100_000;

type Filters = Record<"from" | "at" | "partitions" | "search" | "in", string>;

export function useFilters(): Filters {
  const [from, at, partitions] = [useParam("from")[0], useParam("at")[0], useParam("partitions")[0]];
  return { from, at, partitions, search: useParam("search")[0], in: useParam("in")[0] };
}

/** Returns a sentence if the filters are not valid. */
export function queryOf(topic: string, filters: Filters): RecordQuery | string {
  const partitions: number[] = [];
  for (const range of filters.partitions.split(/[,\s]+/).filter(Boolean)) {
    const [, first, last = first] = /^(\d{1,9})(?:-(\d{1,9}))?$/.exec(range) ?? [];
    const count = Number(last) - Number(first) + 1;
    if (!(count > 0 && partitions.length + count <= PARTITIONS_MAX)) return "Write partitions as numbers and ranges, such as 0, 4-7.";
    for (let index = 0; index < count; index++) partitions.push(Number(first) + index);
  }
  if (!/^\d{0,15}$/.test(filters.at)) return "Start at a whole offset of at least 0, or at a time after 1970.";
  const at = filters.at ? Number(filters.at) : undefined;
  return { topic, partitions, from: filters.from || "newest", at, search: filters.search || undefined, search_in: filters.in || undefined };
}

/** The URL has milliseconds, so that a link means the same in every time zone. */
const localTime = (ms: number) => format.dateTime(ms).replace(" ", "T");

function FormatSelect({ label, param }: { label: string; param: string }) {
  const [value, setValue] = useParam(param);
  return <Select<string> label={label} options={FORMATS} value={value} onChange={setValue} />;
}

export function FilterForm({ onSubmit, children }: { onSubmit: () => void; children: ComponentChildren }) {
  const filters = useFilters();
  const { hides_contents } = useSession();
  const [edits, setEdits] = useState<Partial<Filters>>({});
  // An ordinary effect runs after the next frame, and would discard what was typed until then.
  useLayoutEffect(() => setEdits({}), [JSON.stringify(filters)]);
  const draft = { ...filters, ...(filters.from === "time" && { at: localTime(Number(filters.at)) }), ...edits };
  const field = (name: keyof Filters) => ({ value: draft[name], onChange: (text: string) => setEdits((it) => ({ ...it, [name]: text })) });

  function submit(next: Filters) {
    setParams({ ...next, ...(next.from === "time" && { at: new Date(next.at).getTime() }), ...(next.from && { follow: null }) });
    onSubmit();
  }
  function start(from: string) {
    submit({ ...draft, from, at: from === "time" ? localTime(Date.now() - 3_600_000) : from === "offset" ? "0" : "" });
  }

  return (
    <Form onSubmit={() => submit(draft)}>
      <Select<string> label="Start from" options={STARTS} value={draft.from} onChange={start} />
      {draft.from === "offset" && <Input label="Offset" type="number" min={0} required {...field("at")} />}
      {draft.from === "time" && <Input label="Local time" type="datetime-local" required {...field("at")} />}
      <Input label="Partitions" placeholder="All, or 0, 4-7" {...field("partitions")} />
      {!hides_contents && (
        <>
          <Input label="Search" type="search" placeholder={EXAMPLES.get(draft.in) ?? "Text"} {...field("search")} />
          <Select<string> label="In" options={PLACES} {...field("in")} />
          <FormatSelect label="Keys as" param="key_as" />
          <FormatSelect label="Values as" param="value_as" />
        </>
      )}
      <Button submit kind="primary">Show</Button>
      {children}
    </Form>
  );
}
