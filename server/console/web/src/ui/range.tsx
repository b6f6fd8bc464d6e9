// The time range that all charts share.

import { Segments } from "./forms";
import { useParam } from "./router";

const DEFAULT = { id: "15m", label: "15 min", seconds: 900 };
const RANGES = [
  { id: "5m", label: "5 min", seconds: 300 },
  DEFAULT,
  { id: "1h", label: "1 h", seconds: 3600 },
  { id: "6h", label: "6 h", seconds: 21_600 },
];
const rangeOf = (id: string) => RANGES.find((range) => range.id === id) ?? DEFAULT;

/** In seconds. */
export function useRange(): number {
  return rangeOf(useParam("range")[0]).seconds;
}

export function RangePicker() {
  const [id, setId] = useParam("range", DEFAULT.id);
  return <Segments label="Time range" value={rangeOf(id).id} onChange={setId} options={RANGES.map((range) => [range.id, range.label])} />;
}
