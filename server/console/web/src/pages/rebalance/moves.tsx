// A table of moves, planned or in progress.

import type { Move } from "../../api/rebalance";
import { type Column, format, Muted, Table, TopicLink } from "../../ui";

const COLUMNS: Column<Move>[] = [
  { label: "Topic", value: (it) => it.topic, render: (it) => <TopicLink name={it.topic} /> },
  { label: "Partition", value: (it) => it.partition },
  { label: "From brokers", value: (it) => it.from.join(", "), wide: true },
  { label: "To brokers", value: (it) => it.to.join(", ") },
  { label: "Size", value: (it) => it.bytes, format: format.bytes, wide: true },
];

export function MoveTable({ label, moves, total, more = [] }: { label: string; moves: Move[]; total: number; more?: Column<Move>[] }) {
  return (
    <>
      <Table label={label} rows={moves} columns={[...COLUMNS, ...more]} empty={null} />
      {total > moves.length && <Muted>These are the first {format.count(moves.length)} of {format.count(total)}.</Muted>}
    </>
  );
}
