// One function per chart. Each returns null if there is no data for it.
function legend(entries) {
  return make("div", { class: "legend" }, ...entries.map(([name, stroke, dashed]) =>
    make("span", {}, make("i", { class: dashed ? "dashed" : "", style: `border-color:${stroke}` }), name)));
}

// The percentile distribution, as HdrHistogram plots it: the x axis is 1 / (1 - quantile) on a logarithmic scale. Each curve has its
// own colour, and the end-to-end latency is dashed, because it often covers the other curve.
function percentiles(runs) {
  const curves = runs.flatMap((run, index) => [["produce", "acknowledgement"], ["end_to_end", "end-to-end"]].map(([kind, name]) => ({
    name: runs.length > 1 ? `${run.label}: ${name}` : name,
    stroke: colour(kind === "produce" ? index : runs.length + index), dashed: kind === "end_to_end",
    points: run.result.latency_quantiles[kind].filter(([quantile]) => quantile < 1),
    max: (kind === "produce" ? run.result.produce : run.result.end_to_end)?.latency_us.max,
  }))).filter((curve) => curve.points.length > 0);
  if (curves.length === 0) return null;
  const nines = (quantile) => 1 / Math.max(1 - quantile, 1e-9);
  const all = curves.flatMap((curve) => curve.points);
  const maxNines = Math.max(10, ...all.map(([quantile]) => nines(quantile)));
  const low = Math.min(...all.map(([, us]) => Math.max(us, 1)));
  const high = Math.max(...curves.map((curve) => curve.max), low * 2);
  const lowDecade = Math.pow(10, Math.floor(Math.log10(low))), highDecade = Math.pow(10, Math.ceil(Math.log10(high)));
  const plot = new Plot(plotWidth(true), small.matches ? 300 : 380, { log: true, from: 1, to: maxNines },
    { log: true, from: lowDecade, to: highDecade });
  const names = { 2: "50 %", 10: "90 %", 100: "99 %", 1e3: "99.9 %", 1e4: "99.99 %", 1e5: "99.999 %", 1e6: "99.9999 %" };
  const ticks = Object.keys(names).map(Number).filter((value) => value <= maxNines * 1.001).map((value) => [value, names[value]]);
  plot.axes(ticks, decades(lowDecade, highDecade, time), "percentile");
  for (const { points, max, stroke, dashed } of curves) {
    plot.line([...points.map(([quantile, us]) => [nines(quantile), us]), [maxNines, max]], stroke, dashed);
  }
  return make("div", {}, legend(curves.map(({ name, stroke, dashed }) => [name, stroke, dashed])), plot.svg);
}

const TIME_AXIS = "seconds since the start of the load";

function heatmapLegend() {
  return make("div", { class: "legend" }, make("span", {}, "records per second: few ", make("i", { class: "scale" }), " most"));
}

// Latency over time: the distribution of the records in each second.
function heatmap(run, field) {
  const seconds = run.result.seconds.filter((second) => second[field] && second[field].length > 0);
  if (seconds.length === 0) return null;
  const buckets = seconds.flatMap((second) => second[field].map(([bucket]) => bucket));
  const from = Math.floor(Math.min(...buckets) / 10) * 10, to = Math.ceil((Math.max(...buckets) + 1) / 10) * 10;
  const end = run.result.seconds[run.result.seconds.length - 1].at_s;
  const latency = (bucket) => Math.pow(10, bucket / 10);
  const plot = new Plot(plotWidth(), 260, { from: 0, to: end, isTime: true }, { log: true, from: latency(from), to: latency(to) });
  const isFull = (second, at) => at === 0 || second.at_s - seconds[at - 1].at_s > SECOND_LENGTH_MIN;
  const strongest = Math.max(...seconds.filter(isFull).map((second) => {
    const records = second[field].map(([, records]) => records);
    return Math.max(...records) / records.reduce((total, some) => total + some, 0);
  }));
  plot.shadeWarmup(run.result.seconds);
  let previous = 0;
  for (const second of run.result.seconds) {
    const sum = (second[field] || []).reduce((total, [, records]) => total + records, 0);
    for (const [bucket, records] of second[field] || []) {
      const share = 0.12 + 0.88 * Math.pow(Math.min(records / sum / strongest, 1), 0.4);
      const x = plot.px(previous), y = plot.py(latency(bucket + 1));
      const mix = `color-mix(in srgb, rgb(var(--heat1)) ${(share * 100).toFixed(0)}%, rgb(var(--heat0)))`;
      plot.svg.append(make("rect", {
        x, y, width: Math.max(plot.px(second.at_s) - x - 0.4, 0.6),
        height: Math.max(plot.py(latency(bucket)) - y, 1), style: `fill:${mix}`,
      }, make("title", {}, `${trim(second.at_s)} s: ${count(records)} of ${count(sum)} near ${time(latency(bucket))}`)));
    }
    previous = second.at_s;
  }
  plot.axes(linear(end, (value) => trim(value)), decades(latency(from), latency(to), time), TIME_AXIS);
  return make("div", {}, heatmapLegend(), plot.svg);
}

// Lines over time. `series` lists [name, function of a second, dashed].
function overTime(runs, series, name, log, wide) {
  const lines = [];
  runs.forEach((run, index) => series.forEach(([label, value, dashed], at) => {
    const points = [];
    let previous = 0;
    for (const second of run.result.seconds) {
      const length = second.at_s - previous;
      previous = second.at_s;
      const read = length > SECOND_LENGTH_MIN ? value(second, length, run.result) : null;
      if (read !== null && read !== undefined && !(log && read <= 0)) points.push([second.at_s - length / 2, read]);
    }
    const stroke = runs.length === 1 ? colour(at) : colour(index);
    const title = runs.length === 1 ? label : series.length === 1 ? run.label : `${run.label}: ${label}`;
    if (points.length > 0) lines.push({ title, points, stroke, dashed });
  }));
  if (lines.length === 0) return null;
  const all = lines.flatMap((line) => line.points);
  const end = Math.max(...runs.map(({ result }) => result.seconds.at(-1)?.at_s ?? 0)), high = Math.max(...all.map(([, y]) => y), 1e-9);
  const low = Math.min(...all.map(([, y]) => y));
  const scale = log
    ? { log: true, from: Math.pow(10, Math.floor(Math.log10(low))), to: Math.pow(10, Math.ceil(Math.log10(high * 1.001))) }
    : { from: 0, to: high * 1.08 };
  const plot = new Plot(plotWidth(wide), 260, { from: 0, to: end, isTime: true }, scale);
  plot.axes(linear(end, (value) => trim(value)), log ? decades(scale.from, scale.to, name) : linear(high, name), TIME_AXIS);
  plot.shadeWarmup(runs[0].result.seconds);
  lines.forEach((line) => plot.line(line.points, line.stroke, line.dashed));
  return make("div", {}, legend(lines.map((line) => [line.title, line.stroke, line.dashed])), plot.svg);
}

// The active shards of a broker and their load over time, with a dot where partitions have moved.
function shardUse(samples = []) {
  if (samples.length < 2) return null;
  const lines = [
    ["active shards", ({ active }) => active],
    ["cores of all shards", ({ loads }) => loads.reduce((sum, load) => sum + load, 0)],
    ["cores of the busiest", ({ loads }) => Math.max(0, ...loads), true],
  ].map(([name, read, dashed], index) => ({ name, dashed, stroke: colour(index), points: samples.map((sample) => [sample.at_s, read(sample)]) }));
  const end = samples.at(-1).at_s, high = lines.flatMap(({ points }) => points).reduce((most, [, y]) => Math.max(most, y), 1);
  const plot = new Plot(plotWidth(), 220, { from: 0, to: end }, { from: 0, to: high * 1.08 });
  plot.axes(linear(end, (value) => trim(value)), linear(high, (value) => trim(value)), TIME_AXIS);
  lines.forEach(({ points, stroke, dashed }) => plot.line(points, stroke, dashed));
  const reasons = [...new Set(samples.flatMap((sample) => Object.keys(sample.moved_partitions)))];
  const fill = (reason) => colour(lines.length + reasons.indexOf(reason));
  for (const { at_s, active, moved_partitions } of samples) {
    plot.svg.append(...Object.entries(moved_partitions).map(([reason, partitions]) =>
      make("circle", { cx: plot.px(at_s), cy: plot.py(active), r: 4, style: `fill:${fill(reason)}` },
        make("title", {}, `${trim(at_s)} s: ${count(partitions)} partitions moved (${reason})`))));
  }
  return make("div", {}, legend(lines.map(({ name, stroke, dashed }) => [name, stroke, dashed])),
    barLegend(reasons.map((reason) => [`move: ${reason}`, 0, fill(reason)])), plot.svg);
}

// One figure of a sweep against the shards: a line through the medians of each target, and a dot for each run.
function overShards(targets, allPoints, name) {
  const points = allPoints.filter(({ figures }) => figures[name]);
  if (points.length === 0) return null;
  const counts = [...new Set(allPoints.map(({ shards }) => shards))];
  const high = Math.max(...points.flatMap(({ figures }) => figures[name].runs)) * 1.08 || 1;
  const plot = new Plot(plotWidth(), 220, { log: true, from: counts[0] / 1.1, to: counts.at(-1) * 1.1 }, { from: 0, to: high });
  plot.axes(counts.map((shards) => [shards, String(shards)]), linear(high, count), "shards");
  const shown = [...new Set(points.map(({ target }) => target))];
  for (const index of shown) {
    plot.line(points.filter(({ target }) => target === index).map(({ shards, figures }) => [shards, figures[name].median]), colour(index), index > 0);
  }
  for (const { shards, target, figures } of points) {
    plot.svg.append(...figures[name].runs.map((value) => make("circle", { cx: plot.px(shards), cy: plot.py(value), r: 3, opacity: 0.6, style: `fill:${colour(target)}` },
      make("title", {}, `${targets[target]}: ${count(value)}`))));
  }
  return make("div", {}, legend(shown.map((index) => [targets[index], colour(index), index > 0])), plot.svg);
}

// One bar whose parts are [name, value, colour, text]. It takes `share` of the available width.
function stackedBar(parts, share = 1) {
  const total = parts.reduce((sum, [, value]) => sum + value, 0);
  return make("div", { class: "bar", role: "img", "aria-label": parts.map(([name, , , text]) => `${name} ${text}`).join(", "), style: `width:${100 * share}%` },
    ...parts.filter(([, value]) => value > 0).map(([name, value, fill, text]) =>
      make("span", { style: `width:${100 * value / total}%;background:${fill}`, title: `${name}: ${text}` },
        share * value / total >= (small.matches ? 0.25 : 0.1) ? text : "")));
}

function barLegend(parts) {
  return make("div", { class: "legend" }, ...parts.map(([name, , fill]) =>
    make("span", {}, make("i", { class: "box", style: `background:${fill}` }), name)));
}

// The compared metrics in the order of the report.
function ordered(comparison) {
  return comparison.metric_order.filter((name) => comparison.verdict[name])
    .map((name) => [METRICS[name] || name, comparison.verdict[name]]);
}

// A forest plot: the ratio of each metric with its confidence interval.
function forestPlot(comparison) {
  const rows = ordered(comparison);
  if (rows.length === 0) return null;
  const low = Math.min(0.5, ...rows.map(([, v]) => Math.max(v.ci_low, 0.01)));
  const high = Math.max(2, ...rows.map(([, v]) => Math.min(v.ci_high, 100)));
  const height = 46 + rows.length * 24;
  const plot = new Plot(plotWidth(true), height, { log: true, from: low * 0.95, to: high * 1.05 }, { from: 0, to: 1 });
  plot.box.left = small.matches ? 175 : 260;
  const ticks = [0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 20, 50, 100].filter((value) => value >= low && value <= high);
  plot.axes(ticks.map((value) => [value, "×" + value]), [], small.matches ? "first target / second target" : `${comparison.a.label} / ${comparison.b.label}`);
  rows.forEach(([name, verdict], index) => {
    const y = plot.box.top + 14 + index * 24;
    const stroke = verdict.better === "a" ? "var(--a)" : verdict.better === "b" ? "var(--b)" : "var(--soft)";
    plot.svg.append(make("text", { x: plot.box.left - 10, y: y + 4, "text-anchor": "end" }, name));
    plot.svg.append(make("line", { x1: plot.px(verdict.ci_low), x2: plot.px(verdict.ci_high), y1: y, y2: y, style: `stroke:${stroke};stroke-width:3` }));
    plot.svg.append(make("circle", { cx: plot.px(verdict.ratio), cy: y, r: 5, style: `fill:${stroke}` }));
  });
  const x = plot.px(1);
  plot.svg.append(make("line", { x1: x, x2: x, y1: plot.box.top, y2: plot.box.bottom, style: "stroke:var(--soft)" }));
  const better = (side) => `${comparison[side].label} is better`;
  return make("div", {}, legend([[better("a"), "var(--a)"], [better("b"), "var(--b)"], ["no significant difference", "var(--soft)"]]), plot.svg);
}
