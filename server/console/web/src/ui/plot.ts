// Sets up uPlot. A canvas cannot use CSS variables, so the colours are read from the elements around it.

import uPlot from "uplot";
import * as format from "./format";

export interface PlotSource {
  colors: string[];
  format: (value: number) => string;
  marks: () => readonly number[];
  onCursor: (index: number | null) => void;
}

const FONT = "11px Inter, system-ui, sans-serif";
const SECONDS_STEPS = [0.25, 0.5, 1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1800, 3600, 7200, 21_600, 43_200];
const POWERS_OF_TWO = Array.from({ length: 60 }, (_, power) => 2 ** power);
/** The distances between ticks that give round labels in units that are not decimal. */
const STEPS = new Map<unknown, number[]>([
  [format.seconds, [...SECONDS_STEPS, ...POWERS_OF_TWO.map((days) => days * 86_400)]],
  [format.bytes, POWERS_OF_TWO],
  [format.byteRate, POWERS_OF_TWO],
]);
const translucent = (rgb: string, alpha: number) => rgb.replace(")", `, ${alpha})`);

function line(color: string, isFilled: boolean): uPlot.Series {
  function fill({ ctx, bbox }: uPlot) {
    const gradient = ctx.createLinearGradient(0, bbox.top || 0, 0, bbox.top + bbox.height || 1);
    gradient.addColorStop(0, translucent(color, 0.2));
    gradient.addColorStop(1, translucent(color, 0.02));
    return gradient;
  }
  // A sample between two gaps has no line, so it gets a dot.
  function isolated(plot: uPlot, series: number) {
    const values = Array.from<number | null | undefined>(plot.data[series] ?? []);
    return values.flatMap((value, index) => (value != null && values[index - 1] == null && values[index + 1] == null ? [index] : []));
  }
  return { stroke: color, width: 1.75, fill: isFilled ? fill : undefined, points: { show: false, filter: isolated, size: 5, fill: color } };
}

function drawMarks(plot: uPlot, marks: readonly number[], color: string): void {
  const { ctx, bbox } = plot;
  ctx.save();
  ctx.strokeStyle = color;
  ctx.lineWidth = devicePixelRatio;
  ctx.setLineDash([3 * devicePixelRatio, 3 * devicePixelRatio]);
  ctx.beginPath();
  for (const x of marks.map((ms) => Math.round(plot.valToPos(ms, "x", true)))) {
    if (x < bbox.left || x > bbox.left + bbox.width) continue;
    ctx.moveTo(x, bbox.top);
    ctx.lineTo(x, bbox.top + bbox.height);
  }
  ctx.stroke();
  ctx.restore();
}

export function createPlot(host: HTMLElement, source: PlotSource, data: uPlot.AlignedData): uPlot {
  const { color, borderTopColor } = getComputedStyle(host);
  const axis = { font: FONT, stroke: color, ticks: { show: false } };
  const timeAxis: uPlot.Axis = {
    ...axis,
    size: 24,
    space: 76,
    incrs: SECONDS_STEPS.filter((step) => step >= 1).map((step) => step * 1000),
    grid: { show: false },
    values: (_plot, ticks, _axis, _space, step) => ticks.map((ms) => format.clock(ms).slice(0, step < 60_000 ? 8 : 5)),
  };
  const valueAxis: uPlot.Axis = {
    ...axis,
    ...(STEPS.has(source.format) && { incrs: STEPS.get(source.format) }),
    size: 68,
    space: 26,
    grid: { stroke: borderTopColor, width: 1 },
    values: (_plot, ticks) => ticks.map(source.format).map((label, index, labels) => (label === labels[index + 1] ? "" : label)),
  };
  const options: uPlot.Options = {
    width: host.clientWidth,
    height: host.clientHeight,
    ms: 1,
    padding: [8, 24, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, sync: { key: "time" }, points: { size: 7 } },
    scales: { y: { range: (_plot, _min, max) => [0, Math.max(max * 1.15 || 1, source.format === format.millis ? 0 : 1)] } },
    axes: [timeAxis, valueAxis],
    series: [{}, ...source.colors.map((stroke, index) => line(stroke, index === 0))],
    hooks: { setCursor: [(plot) => source.onCursor(plot.cursor.idx ?? null)], draw: [(plot) => drawMarks(plot, source.marks(), color)] },
  };
  return new uPlot(options, data, host);
}
