// Builds the page from the embedded data.
const data = JSON.parse(document.getElementById("data").textContent);
const { runs, comparison, sweep } = data;
const page = document.getElementById("page");

function card(title, content, wide, note) {
  if (!content) return null;
  return make("section", wide ? { class: "wide" } : {}, make("h2", {}, title), content, ...(note ? [make("p", { class: "soft" }, note)] : []));
}
function table(heads, rows) {
  return make("table", heads.length === 2 ? { class: "narrow" } : {},
    make("thead", {}, make("tr", {}, ...heads.map((head) => (head instanceof Node ? head : make("th", {}, head))))),
    make("tbody", {}, ...rows.map((row) => make("tr", {}, ...row.map((cell) =>
      cell instanceof Node ? cell : make("td", {}, cell))))));
}

const GUARANTEES = {
  flushed: "to disk, by its settings", "page-cache": "not on disk when acknowledged", memory: "not on a disk at all", none: "not acknowledged",
};

const sentences = (lines) => lines.map((line) => line.replace(/^(?!acks)./, (first) => first.toUpperCase()) + ".").join(" ");

// What was measured. Runs with the same workload share one description.
function workloads() {
  const texts = data.workloads.map(sentences);
  const isShared = comparison || texts.every((text) => text === texts[0]);
  return (isShared ? [texts[0]] : texts.map((text, index) => `${runs[index].label}: ${text}`)).map((text) => make("p", { class: "workload" }, text));
}

const labelHead = ({ label }) => make("th", { class: "label" }, label);

// The figures that most readers look for, one tile each, with a line for each run.
function summary() {
  const latency = (field) => ({ produce }) => (produce && produce.latency_us.count > 0 ? [time(produce.latency_us[field]), runs.length > 1 ? "" : "to acknowledgement"] : null);
  const rate = (side) => (side ? [`${bytes(side.bytes_per_s)}/s`, `${count(side.records_per_s)} records/s`] : null);
  const tiles = [
    ["produced", ({ produce }) => rate(produce)],
    ["consumed", ({ consume }) => rate(consume)],
    ["transactions", ({ transactions }) => transactions && [`${count(transactions.committed_per_s)}/s`, `commit p50 ${time(transactions.commit_latency_us.p50)}`]],
    ["latency p50", latency("p50")],
    ["latency p99", latency("p99")],
    ["latency p99.9", latency("p999")],
    ["errors", (result) => [count(result.errors), Object.keys(result.errors_by_name).join(", ")]],
    ["durability", ({ target }) => [target.durability.guarantee, GUARANTEES[target.durability.guarantee]]],
  ].map(([name, read]) => [name, runs.flatMap((run, index) => {
    const values = read(run.result);
    if (!values) return [];
    const [value, detail] = values;
    const mark = runs.length > 1 ? { style: `border-color:${colour(index)}`, title: run.label } : {};
    return [make("p", mark, make("b", {}, value), ...(detail ? [make("span", { class: "soft" }, detail)] : []))];
  })]).filter(([, lines]) => lines.length > 0);
  return make("div", {},
    make("h3", {}, "workload"), ...workloads(),
    ...(runs.length > 1 ? [legend(runs.map((run, index) => [run.label, colour(index)]))] : []),
    make("div", { class: runs.length > 1 ? "tiles several" : "tiles" },
      ...tiles.map(([name, lines]) => make("div", {}, make("h3", {}, name), ...lines))),
    make("h3", {}, "warnings"), warnings());
}

// The notes of all runs and of the comparison. A note that does not apply to every run names those that it applies to.
function warnings() {
  const labels = new Map();
  for (const { label, result } of runs) {
    for (const note of result.notes) labels.set(note, [...(labels.get(note) || []), label]);
  }
  const texts = [...labels].map(([note, from]) => (from.length < runs.length ? `${from.join(", ")}: ${note}` : note));
  if (comparison) texts.unshift(...comparison.notes);
  return texts.length > 0 ? make("ul", {}, ...texts.map((text) => make("li", {}, text))) : make("p", {}, "none");
}

function metrics() {
  const value = (read) => runs.map((run) => read(run.result));
  const produce = (read) => (result) => (result.produce ? read(result.produce) : "–");
  const consume = (read) => (result) => (result.consume ? read(result.consume) : "–");
  const rows = [
    ["produced records/s", ...value(produce((p) => count(p.records_per_s)))],
    ["produced", ...value(produce((p) => `${bytes(p.bytes_per_s)}/s`))],
    ["consumed", ...value(consume((c) => `${bytes(c.bytes_per_s)}/s`))],
  ];
  if (runs.some((run) => run.result.transactions)) {
    rows.push(["transactions/s", ...value(({ transactions }) => (transactions ? count(transactions.committed_per_s) : "–"))]);
  }
  const latency = (name, read) => {
    const known = runs.some((run) => read(run.result) && read(run.result).count > 0);
    if (!known) return;
    for (const [label, field] of [["p50", "p50"], ["p90", "p90"], ["p99", "p99"], ["p99.9", "p999"], ["p99.99", "p9999"], ["p99.999", "p99999"], ["max", "max"]]) {
      rows.push([`${name} ${label}`, ...value((result) => time(read(result) && read(result).count > 0 ? read(result)[field] : null))]);
    }
  };
  latency("latency", (result) => result.produce && result.produce.latency_us);
  latency("service time", (result) => result.produce && result.produce.service_time_us);
  latency("commit latency", (result) => result.transactions && result.transactions.commit_latency_us);
  latency("transaction duration", (result) => result.transactions && result.transactions.duration_us);
  latency("end-to-end latency", (result) => result.end_to_end.latency_us);
  rows.push(
    ["broker CPU per GB", ...value((result) => plain(result.broker.cpu_s_per_gb, "s"))],
    ["broker CPU per request", ...value((result) => plain(result.broker.cpu_us_per_request, "µs"))],
    ["broker cores", ...value((result) => plain(result.broker.cores))],
    ["broker memory", ...value((result) => bytes(result.broker.rss_bytes))],
    ["load generator CPU per GB", ...value((result) => plain(result.client.cpu_s_per_gb, "s"))],
    ["load generator cores", ...value((result) => plain(result.client.cores))],
    ["load generator wake-up latency p99", ...value((result) => time(result.client.wakeup_latency_us.p99))],
    ["bytes written per produced byte", ...value((result) => plain(result.broker.write_amplification))],
    ["flushes/s of the whole machine", ...value((result) => count(result.disk.flushes_per_s))],
    ["errors", ...value((result) => count(result.errors))],
    ["records sent late (waited for the target)", ...value((result) => `${count(result.late_sends)} (${count(result.late_sends - result.late_sends_by_client)})`)],
    ["records not sent", ...value((result) => count(result.unsent))],
  );
  return table(["", ...runs.map(labelHead)], rows);
}

function configuration() {
  const size = (value) => (value % 1024 === 0 ? `${value / 1024} KiB` : bytes(value));
  const rows = [
    ["load", (work, result) => (work.load_model === "closed" ? "closed loop" : `open loop, ${result.phases.length > 1 ? "see the phases" : `${count(work.rate)} records/s`}`)],
    ["producers", (work) => `${work.producers}, ${work.in_flight} requests in flight each`],
    ["consumers", (work) => (work.groups ? `${work.consumers} in each of ${work.groups} groups` : String(work.consumers))],
    ["partitions", (work) => String(work.partitions)],
    ["record size", (work) => `${work.record_size} bytes`],
    ["batch size", (work) => `up to ${size(work.batch_bytes)}`],
    ["keys, compression", (work) => `${work.keys}, ${work.compression}`],
    ["acks", (work) => (work.acks === -1 ? "all" : String(work.acks))],
    ["time", (work, result) => `${trim(result.measured_s)} s after ${trim(work.warmup_s)} s of warm-up`],
    ["client", (_, result) => result.client.name],
    ["durability", (_, result) => result.target.durability.description],
  ];
  const words = (text) => make("td", { class: "words" }, text);
  return make("div", {},
    table(["", ...runs.map((run) => make("th", { class: "words label" }, run.label))], rows.map(([name, read]) => [name, ...runs.map(({ result }) => words(read(result.workload, result)))])),
    ...(comparison ? [comparison] : runs.map((run) => run.result)).map(({ command }) => make("p", {}, make("code", {}, command.join(" ")))),
    make("p", { class: "soft" }, runs[0].result.tool));
}

function comparisonTable() {
  if (!comparison) return null;
  const { a, b } = comparison;
  if (ordered(comparison).length === 0) return null;
  const rows = ordered(comparison).map(([name, v]) => {
    const show = {
      us: time, bytes, "bytes/s": bytes, "records/s": count, "requests/s": count, "transactions/s": count, "us/request": time,
    }[v.unit] || ((value) => plain(value, v.unit.split("/")[0].replace("bytes", "")));
    const words = make("td", { class: "words " + (v.better === "a" ? "good" : v.better === "b" ? "bad" : "soft") }, v.text);
    return [name, show(v.median_a), show(v.median_b), ratio(v.ratio), `${ratio(v.ci_low)} – ${ratio(v.ci_high)}`, words];
  });
  return make("div", { class: "comparison" }, table(["median of pairs", labelHead(a), labelHead(b), "ratio", "95 % CI", make("th", { class: "words" }, "result")], rows));
}

function baseline() {
  const known = runs.map((run) => run.result.baseline).find((value) => value);
  if (!known) return null;
  const latency = (s) => `p50 ${time(s.p50)}, p99 ${time(s.p99)}`;
  return table(["this machine", known.file_system + " at " + known.directory], [
    ["direct 1 MiB writes, no flush", bytes(known.disk_sequential_bytes_per_s) + "/s"],
    ["limit of flushed writes", bytes(known.disk_flushed_bytes_per_s) + "/s"],
    ["direct 4 KiB write and flush", latency(known.disk_flush_4k_us)],
    ["direct 128 KiB write and flush", latency(known.disk_flush_128k_us)],
    ["loopback round trip", latency(known.loopback_round_trip_us)],
    ["loopback, one connection", bytes(known.loopback_bytes_per_s) + "/s"],
    ["CRC-32C, one core", bytes(known.crc32c_bytes_per_s) + "/s"],
    ["memory copy, one core", bytes(known.copy_bytes_per_s) + "/s"],
  ]);
}

// Times are those of the charts, which start with the warm-up.
function phases({ result }) {
  if (result.phases.length === 0) return null;
  const at = (seconds) => trim(result.workload.warmup_s + seconds);
  const fit = (cells) => (small.matches ? [cells[0], ...cells.slice(2, 4), cells[5]] : cells);
  return table(fit(["phase", "records", "p50", "p99", "p99.9", "max"]), result.phases.map((phase) => fit([
    `${at(phase.from_s)} – ${at(phase.to_s)} s`, count(phase.acked_records),
    time(phase.latency_us.p50), time(phase.latency_us.p99), time(phase.latency_us.p999), time(phase.latency_us.max)])));
}

const stageLabel = (stage) => (Object.hasOwn(data.stage_labels, stage) ? data.stage_labels[stage] : stage);
const percent = (share) => `${(100 * share).toFixed(0)} %`;
const stageTimes = (us) => [time(us.p50), time(us.p99), time(us.p999), time(us.mean)];

// A stage has the same colour in Produce and Fetch requests.
const STAGE_COLOURS = { queued: 0, admitted: 1, wal_write_started: 2, flushed: 3, responded: 4, read_tail: 5, read_cold: 3 };

// The parts of a stacked bar, one for each stage.
function stageParts(stages, read, show) {
  return stages.map((stage, index) => [stageLabel(stage.stage), read(stage) || 0, colour(STAGE_COLOURS[stage.stage] ?? index), show(read(stage) || 0)]);
}

// A bar below a sentence that names its largest part.
function stageBar(subject, parts) {
  const total = parts.reduce((sum, [, value]) => sum + value, 0);
  if (total === 0) return "";
  const [name, value] = parts.reduce((a, b) => (a[1] >= b[1] ? a : b));
  return make("div", {}, make("p", {}, `${subject}: `, make("b", {}, `${percent(value / total)} ${name}`)), stackedBar(parts));
}

function stageTable(rows) {
  return make("details", {}, make("summary", {}, "Percentiles of each stage"), table(["stage", "p50", "p99", "p99.9", "mean"], rows));
}

function slowestRequests(known, times) {
  if (known.slowest.length === 0) return [];
  const columns = [
    ["at", (_, index) => plain(times[index], "s")],
    ["total", (slow) => time(slow.total_us)],
    [make("th", { class: "words" }, "by stage"), (slow) => make("td", { class: "bars" },
      stackedBar(stageParts(known.by_stage, ({ stage }) => slow.by_stage_us[stage], time), slow.total_us / known.slowest[0].total_us))],
    ...(small.matches ? [] : [
      ["client", (slow) => make("td", { class: "client", title: slow.client_id }, slow.client_id)],
      ["bytes", (slow) => count(slow.bytes)],
      ["partitions", (slow) => count(slow.partitions)],
      ["shard", (slow) => String(slow.shard)]]),
  ];
  return [make("h3", { class: "below" }, "slowest requests, at the times of the charts"),
    table(columns.map(([head]) => head), known.slowest.slice(0, 10).map((slow, index) => columns.map(([, read]) => read(slow, index))))];
}

function produceStages({ result }, times) {
  const known = result.produce_stages;
  if (!known) return null;
  const mean = stageParts(known.by_stage, ({ us }) => us.mean, time);
  return make("div", {}, barLegend(mean),
    stageBar(`Mean of ${count(known.requests)} requests, ${time(known.total_us.mean)}`, mean),
    stageBar(`Slowest 0.1 %, from about ${time(known.total_us.p999)}`, stageParts(known.by_stage, ({ stage }) => known.p999_attribution.shares[stage], percent)),
    ...slowestRequests(known, times),
    stageTable([...known.by_stage.map(({ stage, us }) => [stageLabel(stage), ...stageTimes(us)]), ["total", ...stageTimes(known.total_us)]]));
}

function fetchStages({ result }) {
  const known = result.fetch_stages;
  if (!known) return null;
  // A request reads either from memory or from the disk, so the mean of a stage counts for its share of the requests.
  const mean = stageParts(known.by_stage, ({ us, requests }) => us.mean * requests / known.requests, time);
  const row = (name, { requests, us }) => [requests < known.requests ? `${name} (${percent(requests / known.requests)} of the requests)` : name, ...stageTimes(us)];
  return make("div", {}, barLegend(mean),
    stageBar(`Mean of ${count(known.requests)} requests, ${time(known.total_us.mean)}`, mean),
    stageTable([...known.by_stage.map((stage) => row(stageLabel(stage.stage), stage)), ["total", ...stageTimes(known.total_us)],
      ...(known.waited ? [row("waiting for new records", known.waited)] : [])]));
}

function cards() {
  const cards = make("div", { class: "cards" });
  const add = (...parts) => cards.append(...parts.filter((part) => part));
  const isClosed = runs.some((run) => run.result.workload.load_model === "closed");
  add(
    card("Summary", summary(), true, comparison ? "Each figure covers all runs of a target together." : null),
    card("Comparison", comparisonTable(), true, comparison ? "Ratios are geometric means over the pairs. A difference is significant if the 95 % confidence interval does not contain 1." : null),
    comparison ? card("Ratios with 95 % confidence intervals", forestPlot(comparison), true) : null,
    card("Latency by percentile", percentiles(runs), true, (isClosed
      ? "Latencies start when a record is sent, so they do not include queueing (closed loop). "
      : "Latencies start at the scheduled send time. ")
      + "They end with the acknowledgement, or when a consumer has the record (end-to-end). Each curve ends at its maximum."),
  );
  for (const [index, run] of runs.entries()) {
    const name = runs.length > 1 ? `: ${run.label}` : "";
    add(card(`Acknowledgement latency over time${name}`, heatmap(run, "produce_heatmap")),
      card(`End-to-end latency over time${name}`, heatmap(run, "end_to_end_heatmap")),
      card(`Broker time of Produce requests by stage${name}`, produceStages(run, data.slowest_at_s[index]), true,
        "From the arrival of a request to its response, for all clients of the broker. With replicas, the times for writes include the wait for the followers."),
      card(`Broker time of Fetch requests by stage${name}`, fetchStages(run), true,
        "Without the time that requests waited for new records, because consumers ask for that."),
      card(`Shards${name}`, shardUse(run.result.shards)),
      card(`Phases${name}`, phases(run), true));
  }
  add(
    card("Throughput", overTime(runs, [
      ["produced", (second, length, result) => (result.produce ? second.produced_bytes / length : null)],
      ["consumed", (second, length, result) => (result.consume ? second.consumed_bytes / length : null), true],
    ], (value) => bytes(value) + "/s")),
    card("CPU cores", overTime(runs, [
      ["broker", (second, length) => (second.broker_cpu_s === null ? null : second.broker_cpu_s / length)],
      ["load generator", (second, length) => second.client_cpu_s / length, true],
    ], (value) => trim(value))),
    card("Maximum latency and p50 per second", overTime(runs, [
      ["maximum", (second) => second.produce_latency_us.max || second.end_to_end_latency_us.max],
      ["p50", (second) => second.produce_latency_us.p50 || second.end_to_end_latency_us.p50, true],
    ], time, true, true), true),
    card("Metrics", metrics(), true, "The service time counts from the actual send instead of the scheduled one. GB are produced and consumed bytes together."),
    card("Machine baseline", baseline(), true, "What this machine can do without a broker."),
    card("Configuration", configuration(), true),
  );
  return cards;
}

function sweepCards() {
  const list = (notes) => make("ul", {}, ...notes.map((note) => make("li", {}, note)));
  const method = card("Method", make("div", {},
    make("p", {}, `The brokers and the load generator had ${sweep.cores} cores together. Lines connect the medians, and dots are single runs. `
      + "Counts are per Produce request, or per Fetch request without producers. A call between shards and its reply are two messages."),
    make("p", {}, make("code", {}, sweep.command.join(" "))), list(sweep.notes)), true, sweep.tool);
  const sections = sweep.workloads.map(({ title, description, notes, points }) => {
    const kinds = data.figures.filter(({ name }) => points.some(({ figures }) => figures[name]));
    const medians = table(["target", "shards", ...kinds.map(({ column }) => column)], points.map(({ target, shards, figures }) =>
      [sweep.targets[target], String(shards), ...kinds.map(({ name }) => count(figures[name]?.median))]));
    return [card(title, make("div", {}, make("p", {}, sentences(description)), list(notes), make("details", {}, make("summary", {}, "Medians"), medians)), true),
      ...kinds.map((kind) => card(kind.title, overShards(sweep.targets, points, kind.name))),
      ...points.filter(({ shards }) => shards > 1).map(({ target, shards, shard_use }) =>
        card(`Use of ${shards} shards by ${sweep.targets[target]}`, shardUse(shard_use), false, "The runs follow each other, with their warm-ups."))
        .filter((plot) => plot)];
  });
  return make("div", {}, ...[[method], ...sections].map((parts) => make("div", { class: "cards" }, ...parts)));
}

function render() {
  const started = new Date((sweep ?? runs[0].result).started_unix_ms).toISOString().replace("T", " ").slice(0, 19);
  page.replaceChildren(make("h1", {}, data.title), make("p", { class: "soft" }, `${started} UTC`), sweep ? sweepCards() : cards());
}
render();
small.addEventListener("change", render);
