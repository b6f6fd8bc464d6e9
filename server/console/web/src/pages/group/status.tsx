// How a group is doing, for every page that lists groups.

import type { Lag, ReadingGroup } from "../../api/overview";
import { Badge, type Column, format, GroupLink, type Tone } from "../../ui";

/** A healthy consumer is behind by its commit interval. */
const USUAL_LAG_S = 15;
const TONES: Record<string, Tone> = { Stable: "good", Empty: "neutral", Dead: "neutral", NotReady: "bad" };

const isStuck = ({ members, lag }: ReadingGroup) => members > 0 && lag.stuck_partitions > 0;

export function GroupState({ group }: { group: ReadingGroup }) {
  const { state } = group;
  const words = state.replace(/\B[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);
  if (isStuck(group)) return <Badge tone="bad">Stuck{state !== "Stable" && `, ${words.toLowerCase()}`}</Badge>;
  if (group.lacks_commits && state === "Stable") return <Badge tone="neutral">No commits</Badge>;
  return <Badge tone={TONES[state] ?? "warning"}>{words}</Badge>;
}

export function catchUp(lag: Lag): string {
  const { records, seconds, catch_up_s, consumed_per_s, stuck_partitions } = lag;
  if (lag.beyond_end_partitions) return "Beyond the end";
  if (lag.unknown_partitions) return format.UNKNOWN;
  if (records === 0) return "Caught up";
  if (consumed_per_s && !stuck_partitions && seconds !== null && seconds < USUAL_LAG_S) return "Keeping up";
  if (catch_up_s !== null) return `In ${format.seconds(catch_up_s)}`;
  if (consumed_per_s === null) return format.UNKNOWN;
  if (!consumed_per_s) return "No progress";
  return stuck_partitions ? "Partly stuck" : "Not gaining";
}

export const GROUP_COLUMNS: Column<ReadingGroup>[] = [
  { label: "Group", sort: "name", value: (row) => row.name, render: (row) => <GroupLink name={row.name} /> },
  { label: "Kind", sort: "kind", value: (row) => row.kind, wide: true },
  { label: "State", sort: "state", value: (row) => (isStuck(row) ? "Stuck" : row.state), render: (row) => <GroupState group={row} /> },
  { label: "Members", sort: "members", value: (row) => row.members, format: format.count, wide: true },
  { label: "Lag", sort: "lag_records", value: (row) => row.lag.records, format: format.count },
  { label: "Behind by", sort: "lag_seconds", value: (row) => row.lag.seconds, format: format.seconds, wide: true },
  { label: "Catches up", value: (row) => row.lag.catch_up_s, render: (row) => catchUp(row.lag), wide: true },
];
