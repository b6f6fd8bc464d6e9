// Helpers: DOM elements, number formatting, and the plot area.
const SVG = "http://www.w3.org/2000/svg";
const COLOURS = ["var(--a)", "var(--b)", "var(--c)", "var(--d)", "var(--e)", "var(--f)"];
const colour = (index) => COLOURS[index % COLOURS.length];

function make(name, attributes, ...children) {
  const inSvg = ["svg", "g", "line", "path", "rect", "text", "circle", "title"].includes(name);
  const node = inSvg ? document.createElementNS(SVG, name) : document.createElement(name);
  for (const [key, value] of Object.entries(attributes || {})) node.setAttribute(key, value);
  for (const child of children) node.append(child);
  return node;
}

function time(us) {
  if (us === null || us === undefined) return "–";
  if (us >= 1e6) return trim(us / 1e6) + " s";
  if (us >= 1e3) return trim(us / 1e3) + " ms";
  return trim(us) + " µs";
}
function trim(value) {
  if (value !== 0 && Math.abs(value) < 0.1) return String(Number(value.toPrecision(2)));
  const digits = Math.abs(value) >= 100 ? 0 : Math.abs(value) >= 10 ? 1 : 2;
  return String(Number(value.toFixed(digits)));
}
function bytes(value) {
  if (value === null || value === undefined) return "–";
  const units = ["B", "kB", "MB", "GB", "TB"];
  let at = 0;
  while (Math.abs(value) >= 1000 && at < units.length - 1) { value /= 1000; at += 1; }
  return trim(value) + " " + units[at];
}
function count(value) {
  if (value === null || value === undefined) return "–";
  return value >= 999.5 ? Math.round(value).toLocaleString("en") : trim(value);
}
// Uses the same number of decimals in every row.
function ratio(value) {
  return value >= 100 ? trim(value) : value.toFixed(3);
}
function plain(value, unit) {
  return value === null || value === undefined ? "–" : trim(value) + (unit ? " " + unit : "");
}

// The metrics of a comparison. Their names are paths in result.json.
const METRICS = {
  "produce.records_per_s": "produced records/s", "produce.bytes_per_s": "produced bytes/s",
  "produce.requests_per_s": "produce requests/s", "consume.bytes_per_s": "consumed bytes/s",
  "produce.latency_us.p50": "latency p50", "produce.latency_us.p99": "latency p99",
  "produce.latency_us.p999": "latency p99.9", "produce.latency_us.max": "maximum latency",
  "transactions.committed_per_s": "transactions/s", "transactions.duration_us.p50": "transaction duration p50",
  "transactions.commit_latency_us.p50": "commit latency p50", "transactions.commit_latency_us.p99": "commit latency p99",
  "end_to_end.latency_us.p50": "end-to-end latency p50", "end_to_end.latency_us.p99": "end-to-end latency p99",
  "end_to_end.latency_us.p999": "end-to-end latency p99.9", "broker.cpu_s_per_gb": "broker CPU per GB",
  "broker.cpu_us_per_request": "broker CPU per request", "broker.rss_bytes": "broker memory",
  "broker.write_amplification": "bytes written per byte",
  "disk.written_per_produced_byte": "machine's writes per byte",
};

// Charts are drawn for the width that they get, so that their text stays readable on a small screen.
const small = window.matchMedia("(max-width: 700px)");
const plotWidth = (wide) => (small.matches ? Math.max(340, Math.min(window.innerWidth - 46, 640)) : wide ? 1100 : 540);

const WARMUP_LABEL_WIDTH = 56;
// A shorter entry of the time series is the rest of a run after its last full second.
const SECOND_LENGTH_MIN = 0.2;

// A plot area with linear or logarithmic axes.
class Plot {
  constructor(width, height, x, y) {
    this.width = width; this.height = height;
    this.box = { left: 62, right: width - 12, top: x.isTime ? 22 : 8, bottom: height - 34 };
    this.x = x; this.y = y;
    this.svg = make("svg", { viewBox: `0 0 ${width} ${height}`, role: "img" });
  }
  place(scale, value, low, high) {
    const [from, to] = scale.log ? [Math.log(scale.from), Math.log(scale.to)] : [scale.from, scale.to];
    const at = scale.log ? Math.log(Math.max(value, scale.from)) : value;
    const share = to === from ? 0.5 : (at - from) / (to - from);
    return low + Math.min(Math.max(share, 0), 1) * (high - low);
  }
  px(value) { return this.place(this.x, value, this.box.left, this.box.right); }
  py(value) { return this.place(this.y, value, this.box.bottom, this.box.top); }
  axes(xTicks, yTicks, xName) {
    const { left, right, top, bottom } = this.box;
    for (const [value, label] of yTicks) {
      const y = this.py(value);
      this.svg.append(make("line", { class: "grid", x1: left, x2: right, y1: y, y2: y }));
      this.svg.append(make("text", { x: left - 7, y: y + 4, "text-anchor": "end" }, label));
    }
    let free = 0;
    for (const [value, label] of xTicks) {
      const x = this.px(value), half = label.length * 3.5;
      this.svg.append(make("line", { class: "grid", x1: x, x2: x, y1: top, y2: bottom }));
      if (x - half < free || x + half > this.width) continue;
      this.svg.append(make("text", { x, y: bottom + 15, "text-anchor": "middle" }, label));
      free = x + half + 6;
    }
    this.svg.append(make("line", { class: "axis", x1: left, x2: right, y1: bottom, y2: bottom }));
    this.svg.append(make("text", { x: right, y: this.height - 4, "text-anchor": "end" }, xName));
  }
  // Shades the warm-up and labels it above the plot area. In a comparison, each run has one.
  shadeWarmup(seconds) {
    const { top, bottom } = this.box;
    let previous = 0, from = null;
    let free = 0;
    const shade = (to) => {
      const x = this.px(from);
      this.svg.append(make("rect", { class: "warmup", x, y: top, width: this.px(to) - x, height: bottom - top }, make("title", {}, "warm-up, not measured")));
      if (x < free || x + WARMUP_LABEL_WIDTH > this.width) return;
      this.svg.append(make("text", { class: "warmup-label", x, y: top - 6 }, "warm-up"));
      free = x + WARMUP_LABEL_WIDTH;
    };
    for (const second of seconds) {
      if (second.warmup && from === null) from = previous;
      if (!second.warmup && from !== null) { shade(previous); from = null; }
      previous = second.at_s;
    }
    if (from !== null) shade(previous);
  }
  line(points, stroke, dashed) {
    if (points.length === 0) return;
    const path = points.map(([x, y], at) => `${at ? "L" : "M"}${this.px(x).toFixed(1)} ${this.py(y).toFixed(1)}`);
    this.svg.append(make("path", { class: "series" + (dashed ? " dash" : ""), d: path.join(""), style: `stroke:${stroke}` }));
    if (points.length === 1) {
      this.svg.append(make("circle", { cx: this.px(points[0][0]), cy: this.py(points[0][1]), r: 3, style: `fill:${stroke}` }));
    }
  }
}

function decades(from, to, name) {
  const ticks = [];
  for (let value = Math.pow(10, Math.floor(Math.log10(from))); value <= to * 1.0001; value *= 10) {
    if (value >= from * 0.999) ticks.push([value, name(value)]);
  }
  return ticks;
}
function linear(to, name, steps = 5) {
  if (to <= 0) return [[0, name(0)]];
  const rough = to / steps, power = Math.pow(10, Math.floor(Math.log10(rough)));
  const step = [1, 2, 2.5, 5, 10].map((factor) => factor * power).find((value) => value >= rough);
  const ticks = [];
  for (let value = 0; value <= to * 1.0001; value += step) ticks.push([value, name(value)]);
  return ticks;
}
