// The table of records, and what it says about how far it has read.

import { useMemo, useState } from "preact/hooks";
import type { RecordPage, TopicRecord } from "../../api/records";
import { Badge, Button, Callout, Card, type Column, Empty, Failure, format, Icon, Loading, Muted, Prose, Row, Text } from "../../ui";
import { Grid } from "../../ui/grid";
import { useStore } from "../../ui/store";
import { exportRecords } from "./export";
import { type Feed, type FeedState, LIVE_ROWS_MAX } from "./feed";
import { idOf, ListedRecord, timeOf, TransactionBadge } from "./record";
import { type PartName, type Source, useContent } from "./source";

interface ListProps {
  feed: Feed;
  source: Source;
  isLive: boolean;
  reload: () => void;
}

export function RecordList(props: ListProps) {
  const { feed, source, isLive } = props;
  const state = useStore(feed);
  const { rows, page, live, error } = state;
  const [isExporting, setExporting] = useState(false);
  const table = useMemo(() => <RecordTable rows={rows} source={source} hasAll={!feed.query.search} />, [rows[0], rows.at(-1), source]);
  const failure = error && <Failure error={error} retry={isLive && page ? undefined : () => void feed.more()} />;
  if (!page) return failure ?? <Loading />;

  async function save(type: "CSV" | "JSON") {
    setExporting(true);
    await exportRecords(source, rows, type).finally(() => setExporting(false));
  }
  const exports = (["CSV", "JSON"] as const).map((type) => (
    <Button kind="quiet" disabled={isExporting} onClick={() => save(type)}><Icon name="download" />Export {type}</Button>
  ));
  const title = `${format.plural(rows.length, "record")}, ${feed.query.from === "newest" ? "newest" : "oldest"} first`;
  return (
    <>
      {failure}
      {((isLive && live) || page).failures.map(({ partitions, message }) => (
        <Callout tone="warning" title={`Cannot read ${partitionList(partitions)}`}><Prose text={message} /></Callout>
      ))}
      {state.deletedOffsets > 0 && <Callout>Deleted before they were read: {format.plural(state.deletedOffsets, "offset")}.</Callout>}
      {isLive && <LiveStatus behind={live?.remaining_offsets ?? 0} reload={props.reload} />}
      {rows.length ? <Card title={title} actions={exports}>{table}</Card> : <Card><Nothing {...props} page={page} /></Card>}
      {!isLive && <Progress feed={feed} state={state} page={page} />}
    </>
  );
}

function partitionList(partitions: number[]): string {
  const others = partitions.length > 10 ? ` and ${format.count(partitions.length - 10)} more` : "";
  return `partition${partitions.length > 1 ? "s" : ""} ${partitions.slice(0, 10).join(", ")}${others}`;
}

function LiveStatus({ behind, reload }: { behind: number; reload: () => void }) {
  if (!behind) return <p><Badge tone="good">Live</Badge> <Muted>New records appear at the top. The last {LIVE_ROWS_MAX} stay.</Muted></p>;
  return (
    <Callout title={`${format.plural(behind, "offset")} behind`} actions={<Button onClick={reload}>Skip to the newest</Button>}>
      Records arrive faster than they are shown. Search, or choose fewer partitions.
    </Callout>
  );
}

function Nothing({ feed: { query }, isLive, page }: ListProps & { page: RecordPage }) {
  const isComplete = !page.remaining_offsets && !page.failures.length;
  if (isLive) return <Empty title="Waiting for records" />;
  if (query.search) {
    return (
      <Empty title={<>No record matches “<Text value={query.search} />”{!isComplete && " so far"}</>}>
        Upper and lower case differ. In Avro and Protobuf, a search for text finds strings, but not numbers or fields.
      </Empty>
    );
  }
  if (!isComplete) return <Empty title="No records so far" />;
  if (query.at !== undefined) return <Empty title={`No records at or after this ${query.from}`}>Choose an earlier start.</Empty>;
  return <Empty title="No records">Nothing was written here, or all of it was deleted. Follow live to see records as they arrive.</Empty>;
}

function Progress({ feed, state, page }: { feed: Feed; state: FeedState; page: RecordPage }) {
  if (state.trimmed === "bottom") return <Muted>Older records have left the list. Choose Show to browse again.</Muted>;
  const { search, from } = feed.query;
  const isComplete = !page.remaining_offsets && !page.failures.length;
  const bounds = `${format.bytes(page.scan_bytes_max)} or ${format.seconds(page.scan_ms_max / 1000)}`;
  const sentences = [
    search && `Searched ${format.plural(state.scannedOffsets, "offset")} (${format.bytes(state.scannedBytes)} read).`,
    page.remaining_offsets && `${format.plural(page.remaining_offsets, "offset")} to go.`,
    isComplete && state.scannedOffsets && `Reached the ${from === "newest" ? "oldest" : "newest"} record.`,
    page.unfinished_partitions && `One step reads at most ${bounds}, so the next one may find records that belong between these.`,
    state.trimmed && "The first rows have left the list.",
  ];
  const toggle = () => (state.isLoading ? feed.stop() : feed.more(true));
  const action = search ? "Continue searching" : from === "newest" ? "Load older records" : "Load newer records";
  return (
    <Row>
      {!isComplete && <Button onClick={toggle}>{state.isLoading ? "Stop" : action}</Button>}
      <span class="muted" role="status">{sentences.filter(Boolean).join(" ")}</span>
    </Row>
  );
}

/** For each record, the number of offsets between it and the previous one of its partition. */
function gapsOf(rows: TopicRecord[]): Map<TopicRecord, number> {
  const sorted = rows.toSorted((a, b) => a.partition - b.partition || a.offset - b.offset);
  const gap = (row: TopicRecord, before?: TopicRecord) =>
    before?.partition === row.partition && !before.problem && !row.problem ? row.offset - before.offset - 1 : 0;
  return new Map(sorted.map((row, index) => [row, gap(row, sorted[index - 1])]));
}

function RecordTable({ rows, source, hasAll }: { rows: TopicRecord[]; source: Source; hasAll: boolean }) {
  const gaps = gapsOf(hasAll ? rows : []);
  const value = (record: TopicRecord) => (
    <div class="record-line">
      {record.transaction !== "committed" && <TransactionBadge record={record} />}
      {record.problem && <Badge tone="bad">Unreadable</Badge>}
      {record.problem ? <Text value={record.problem} /> : <Line {...{ source, record }} name="value" />}
    </div>
  );
  const offset = (record: TopicRecord) => (
    <>
      {Boolean(gaps.get(record)) && (
        <span class="record-gap muted" title="The offsets before this one were removed by compaction, or are transaction markers.">
          gap of {format.count(gaps.get(record))}
        </span>
      )}
      {record.offset}
    </>
  );
  const columns: Column<TopicRecord>[] = [
    { label: "Time", render: timeOf, wide: true },
    { label: "Partition", value: (record) => record.partition, format: String, wide: true },
    { label: "Offset", render: offset, format: String },
    { label: "Key", render: (record) => !record.problem && <div class="record-key"><Line {...{ source, record }} name="key" /></div> },
    { label: "Value", render: value },
    { label: "Headers", value: (record) => record.header_count || null, format: format.count, wide: true },
    { label: "Size", value: (record) => record.value?.size, format: format.bytes, wide: true },
  ];
  const expand = (record: TopicRecord) => <ListedRecord source={source} record={record} />;
  return <Grid label="Records" {...{ columns, rows, expand }} rowKey={idOf} order={{ sort: "", descending: false }} onOrder={() => {}} />;
}

function Line({ source, record, name }: { source: Source; record: TopicRecord; name: PartName }) {
  const content = useContent(source, record, name);
  if (!content) return name === "value" && record.key ? <Badge>Tombstone</Badge> : <Muted><i>null</i></Muted>;
  if (record[name]?.base64 === null) return <Muted><i>hidden</i></Muted>;
  if (content.schema && !content.isJson && !content.problem) return <Muted><i>Open to decode</i></Muted>;
  return (
    <>
      {content.problem && name === "value" && <Badge tone="warning">Not decoded</Badge>}
      {content.alternative && <Badge tone="warning">Ambiguous</Badge>}
      <Text mono value={content.isJson ? content.text.replace(/[\r\n]\s*/g, " ") : content.text} />
    </>
  );
}
