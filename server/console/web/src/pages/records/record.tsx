// One record with all its parts.

import { useMemo, useState } from "preact/hooks";
import type { Part, TopicRecord } from "../../api/records";
import { hexDump } from "../../decode/bytes";
import { type Content, contentOf, schemaId } from "../../decode/content";
import * as json from "../../decode/json";
import { asNumber, NUMBER_FORMATS } from "../../decode/numbers";
import { Badge, Button, Callout, CopyButton, Dialog, download, Facts, Failure, format, Icon, Loaded, Muted, Prose, Row } from "../../ui";
import { Segments, Table, Text, topicUrl, useQuery, useSession, visibleLines } from "../../ui";
import { type PartName, type Source, useContent, useSource } from "./source";

/** A browser takes seconds to lay out much more. */
const SHOWN_CHARACTERS = 200_000;
const SHOWN_HEX_BYTES = 32_768;
/** Larger records are loaded only on request. */
const EAGER_BYTES = 1 << 20;

const TRANSACTIONS = {
  committed: ["good", "Committed", ""],
  aborted: ["bad", "Aborted", "Consumers with read_committed skip this record."],
  open: ["warning", "Open transaction", "Consumers with read_committed wait until it ends."],
  unknown: ["neutral", "Outcome unknown", "The broker tells it once the oldest open transaction of the partition ends."],
} as const;

interface RecordProps {
  source: Source;
  record: TopicRecord;
}

export const idOf = ({ partition, offset }: TopicRecord) => `${partition}-${offset}`;
const sizeOf = ({ key, value }: TopicRecord) => (key?.size ?? 0) + (value?.size ?? 0);

export function timeOf({ timestamp_ms: ms }: TopicRecord): string {
  return format.dateTime(ms).replace(/:\d\d$/, `$&.${String((ms ?? 0) % 1000).padStart(3, "0")}`);
}

export function TransactionBadge({ record: { transaction } }: { record: TopicRecord }) {
  return transaction && <Badge tone={TRANSACTIONS[transaction][0]}>{TRANSACTIONS[transaction][1]}</Badge>;
}

/** The record that a link names. */
export function RecordDialog({ topic, id, close }: { topic: string; id: string; close: () => void }) {
  const source = useSource(topic);
  const [partition, offset] = id.split("-");
  const query = useQuery<TopicRecord>("records/detail", { topic, partition, offset }, 0);
  return (
    <Dialog wide title={`A record of ${topic}`} onClose={close}>
      <Loaded query={query}>{(record) => <RecordView source={source} record={record} />}</Loaded>
    </Dialog>
  );
}

/** Reads a record of the list again if it is truncated, or if its transaction may have ended. */
export function ListedRecord({ source, record }: RecordProps) {
  const isStale = record.is_truncated || record.transaction === "open" || record.transaction === "unknown";
  const [isWanted, setWanted] = useState(sizeOf(record) <= EAGER_BYTES);
  const { data, error, reload } = useQuery<TopicRecord>(isStale && isWanted ? "records/detail" : null, source.place(record), 0);
  const load = <Button disabled={isWanted} onClick={() => setWanted(true)}>Load the whole record</Button>;
  return (
    <>
      {error && <Failure error={error} retry={reload} />}
      {record.is_truncated && !data && !error && <Callout actions={load}>This is only the beginning of the record.</Callout>}
      <RecordView source={source} record={data ?? record} />
    </>
  );
}

function RecordView({ source, record }: RecordProps) {
  if (record.problem) return <Callout tone="bad"><Prose text={record.problem} /></Callout>;
  const { partition, offset, transaction, headers, header_count } = record;
  const tab = { tab: "records", key_as: source.formats.key, value_as: source.formats.value };
  const link = location.origin + topicUrl(source.topic, { ...tab, record: idOf(record) });
  const text = (part: Part | null) => (part ? contentOf(part).text : null);
  return (
    <div class="stack record">
      <Facts
        items={[
          ["Position", `Partition ${partition}, offset ${offset}`],
          [record.is_append_time ? "Time of the broker" : "Time of the producer", timeOf(record)],
          ["Compression", record.compression],
          ["Producer ID", record.producer_id ?? "none"],
        ]}
      />
      {transaction && <p><TransactionBadge record={record} /> <Muted>{TRANSACTIONS[transaction][2]}</Muted></p>}
      <PartView {...{ source, record }} name="key" />
      <PartView {...{ source, record }} name="value" />
      <Table
        label="Headers"
        rows={headers}
        columns={[
          { label: "Header", render: ({ name }) => <Text mono value={text(name)} /> },
          { label: "Value", render: ({ value }) => <Text mono value={text(value)} /> },
        ]}
        expand={({ value }) => (value ? <ContentView label="Value" file="header" part={value} content={contentOf(value)} /> : "null")}
      />
      {header_count > headers.length && <Muted>Not shown: {format.plural(header_count - headers.length, "header")}.</Muted>}
      <Row>
        <CopyButton text={link} label="Copy link" />
        <a href={topicUrl(source.topic, { ...tab, from: "offset", at: offset, partitions: partition })}>Browse from here</a>
      </Row>
    </div>
  );
}

function PartView({ source, record, name }: RecordProps & { name: PartName }) {
  const [part, content] = [record[name], useContent(source, record, name)];
  const label = name === "key" ? "Key" : "Value";
  const note = (text: string) => <Row><strong>{label}</strong><Muted>{text}</Muted></Row>;
  if (!part || !content) return note(record.key ? "null. In a compacted topic, this tombstone deletes its key." : "null");
  if (part.base64 === null) return note(`${format.bytes(part.size)}, hidden`);
  if (!part.size) return note("empty");
  return <ContentView {...{ label, part, content }} file={`${source.topic}-${idOf(record)}-${name}`} />;
}

/** The text of a view, and whether that is all of it. */
function shown({ text, bytes, isJson, schema, alternative }: Content, view: string): [string, boolean] {
  if (view === "Hex") return [hexDump(bytes.subarray(0, SHOWN_HEX_BYTES)), bytes.length <= SHOWN_HEX_BYTES];
  const decoded = (view === "Alternative" ? alternative?.text : asNumber(bytes, view)) ?? text;
  const all = view === "Schema" && schema ? schema.texts.map((it) => (json.isValid(it) ? json.indent(it) : it)).join("\n\n") : decoded;
  const start = all.slice(0, SHOWN_CHARACTERS);
  return [isJson && view !== "Schema" && view !== "Text" ? json.indent(start) : start, start === all];
}

function ContentView({ label, file, part, content }: { label: string; file: string; part: Part; content: Content }) {
  const { has_schema_registry } = useSession();
  const first = content.format === "Binary" ? "Hex" : content.format;
  const [id, isWhole] = [schemaId(part), content.bytes.length === part.size];
  const numbers = NUMBER_FORMATS.filter((it) => isWhole && !content.isJson && asNumber(content.bytes, it));
  const offered = [first, first === "JSON" && "Text", content.alternative && "Alternative", ...numbers, "Hex", content.schema && "Schema"];
  const views = [...new Set(offered.filter((it) => typeof it === "string"))];
  const [chosen, choose] = useState<string>();
  const view = views.find((it) => it === chosen) ?? first;
  const [text, isAll] = useMemo(() => shown(content, view), [content, view]);
  const size = (isWhole ? "" : `${format.bytes(content.bytes.length)} of `) + format.bytes(part.size);
  return (
    <section class="record-part" role="group" aria-label={label}>
      <Row>
        <strong>{label}</strong>
        <Muted>{size}{content.schema && `, schema ${id}`}</Muted>
        {views.length > 1 && <Segments label="View" value={view} onChange={choose} options={views.map((it) => [it, it] as const)} />}
        {isWhole && <CopyButton text={isAll || view === "Schema" ? text : content.text} />}
        {isWhole && <Button kind="quiet" onClick={() => download(`${file}.bin`, content.bytes)}><Icon name="download" />Download</Button>}
      </Row>
      {content.problem && <Callout tone="warning" title={`Not decoded with schema ${id}`}><Prose text={content.problem} /></Callout>}
      {content.alternative && (
        <Callout>
          Serializers number the messages after a map differently. If Java's wrote this record, it is
          a <Text mono value={content.alternative.name} />: choose Alternative.
        </Callout>
      )}
      <pre class={view === "Hex" ? "hex" : undefined} tabIndex={0}>{visibleLines(text)}</pre>
      {!isAll && <Muted>The rest is too long to show. Copy or download it.</Muted>}
      {id && !has_schema_registry && (
        <Muted>This may be encoded with schema {id}. To decode it, set <code>millrace.console.schema.registry.url</code>.</Muted>
      )}
    </section>
  );
}
