// A chart over time. Its legend shows the latest values, or those at the cursor, which the arrow keys also move.

import { useEffect, useRef, useState } from "preact/hooks";
import type uPlot from "uplot";
import { clock, UNKNOWN } from "./format";
import { seriesClass } from "./meter";
import { createPlot } from "./plot";
import { useStore } from "./store";
import { visible } from "./text";
import { systemIsDark, theme } from "./theme";

export interface Series {
  label: string;
  values: (number | null)[] | undefined;
}

interface ChartProps {
  title: string;
  times: number[] | undefined;
  series: Series[];
  format: (value: number) => string;
  marks?: readonly number[];
  marksLabel?: string;
}

export function Chart({ title, times, series, format, marks = [], marksLabel }: ChartProps) {
  const [cursor, setCursor] = useState<number | null>(null);
  const hasData = times && times.length > 1 && series.some(({ values }) => values?.some((value) => value !== null));
  const shown = (value: number | null | undefined) => (value == null ? UNKNOWN : format(value));
  return (
    <section class="card chart">
      <header>
        <h2>{title}</h2>
        {cursor !== null && <span class="hint">{clock(times?.[cursor])}</span>}
      </header>
      <ul class="legend" aria-live={cursor === null ? "off" : "polite"}>
        {series.map(({ label, values }, index) => (
          <li><i class={seriesClass(index)} />{visible(label)} <b>{shown(values?.at(cursor ?? -1))}</b></li>
        ))}
        {marks.length > 0 && <li><span class="mark" />{marksLabel}</li>}
      </ul>
      {hasData ? (
        <Plot {...{ title, times, series, format, marks }} onCursor={setCursor} />
      ) : (
        <p class="plot blank">{times && times.length > 1 ? "Nothing was measured in this time range." : "Waiting for samples…"}</p>
      )}
    </section>
  );
}

function Plot({ title, times = [], series, format, marks = [], onCursor }: ChartProps & { onCursor: (index: number | null) => void }) {
  const host = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>();
  const latestMarks = useRef(marks);
  latestMarks.current = marks;
  const data: uPlot.AlignedData = [times, ...series.map(({ values }) => values ?? [])];

  useEffect(() => {
    const element = host.current;
    if (!element?.parentElement) return;
    const colors = [...element.parentElement.querySelectorAll(".legend i")].map((swatch) => getComputedStyle(swatch).backgroundColor);
    const created = (plot.current = createPlot(element, { colors, format, marks: () => latestMarks.current, onCursor }, data));
    const observer = new ResizeObserver(() => created.setSize({ width: element.clientWidth, height: element.clientHeight }));
    observer.observe(element);
    return () => {
      observer.disconnect();
      created.destroy();
    };
  }, [useStore(theme), useStore(systemIsDark), title, series.length]);
  useEffect(() => plot.current?.setData(data), [...data, marks.length]);

  function step(event: KeyboardEvent) {
    const distance = Number(event.key === "ArrowRight") - Number(event.key === "ArrowLeft");
    const ms = times[(plot.current?.cursor.idx ?? times.length - 1) + distance];
    if (distance && ms !== undefined) plot.current?.setCursor({ left: plot.current.valToPos(ms, "x"), top: 0 });
  }

  const peaks = series.map(({ label, values = [] }) => `${label} peaks at ${format(Math.max(0, ...values.map(Number)))}.`);
  const summary = `${title} from ${clock(times[0])} to ${clock(times.at(-1))}. ${peaks.join(" ")}`;
  const leave = () => plot.current?.setCursor({ left: -10, top: -10 });
  return <div class="plot" ref={host} role="img" aria-label={summary} tabIndex={0} onKeyDown={step} onBlur={leave} />;
}
