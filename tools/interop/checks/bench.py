"""Output of millrace-bench: the report in a browser, the histogram log in HdrHistogram, the disk-full scenario."""

import csv
import json
import re

import kafka_node
import provision
import target as targets
from browser import Browser
from check import FRESH, Context, check, expect
from client import SMALL_JVM, run
from loop_disk import LoopDisk

MILLRACE = ("millrace",)
# A short load with phases, consumers and latencies of all kinds.
LOAD = ["--warmup", "1s", "--record-size", "1KiB", "--partitions", "4", "--linger", "2ms", "--batch-size", "4KiB"]


def bench(*arguments, **options):
    return run([targets.Millrace.binary.with_name("millrace-bench"), *arguments], **{"seconds": 60, **options})[0]


# For each card of the report: its charts, and the number of shapes that show data (not axes or text).
CARDS = """
[...document.querySelectorAll("section")].map((card) => ({
  title: card.querySelector("h2").textContent,
  charts: card.querySelectorAll("svg").length,
  drawn: [...card.querySelectorAll("svg path.series, svg rect:not(.warmup), svg circle")].filter((shape) => {
    const box = shape.getBoundingClientRect();
    return box.width > 0 || box.height > 0;
  }).length,
  outside: [...card.querySelectorAll("svg *")].filter((shape) => {
    const box = shape.getBoundingClientRect(), whole = shape.closest("svg").getBoundingClientRect();
    return shape.tagName !== "title" && (box.left < whole.left - 2 || box.right > whole.right + 2
      || box.top < whole.top - 2 || box.bottom > whole.bottom + 2);
  }).length,
  rows: card.querySelectorAll("tbody tr").length,
  text: card.innerText,
}))
"""


# The titles of cards that have to be scrolled sideways, or the page itself.
WIDE = """
[document.documentElement, ...document.querySelectorAll("section")].filter((part) => part.scrollWidth > part.clientWidth)
  .map((part) => part.querySelector("h2").textContent)
"""


# What a reader needs to interpret the charts of a run.
LEGIBILITY = """({
  bands: document.querySelectorAll("svg rect.warmup").length,
  labels: document.querySelectorAll("svg text.warmup-label").length,
  colours: [...document.querySelectorAll("section")].filter((card) => card.firstChild.textContent === "Latency by percentile")
    .flatMap((card) => [...card.querySelectorAll("path.series")]).map((curve) => getComputedStyle(curve).stroke),
  bars: [...document.querySelectorAll(".bar")].map((bar) =>
    [...bar.children].reduce((sum, part) => sum + part.getBoundingClientRect().width, 0) / bar.getBoundingClientRect().width),
  times: [...document.querySelectorAll("td.bars")].map((cell) => parseFloat(cell.parentNode.firstChild.textContent)),
  text: document.getElementById("page").textContent,
})"""


def expect_legible(browser, result):
    """The open page shows `result`, a run with a warm-up of 1 s against millrace."""
    found = browser.value(LEGIBILITY)
    expect(found["labels"] == found["bands"] > 0, f"{found['labels']} labels for {found['bands']} warm-up bands")
    expect(len(set(found["colours"])) == 2, f"colours of the latency curves: {found['colours']}")
    expect(len(found["bars"]) == 13 and all(0.95 < full < 1.05 for full in found["bars"]), f"bars: {found['bars']}")
    for shown, slow in zip(found["times"], result["produce_stages"]["slowest"]):
        expect(shown >= slow["at_s"] + 0.99, f"a request {slow['at_s']} s after the warm-up is shown at {shown} s")
    for words in ("1 producer writing records of 1 KiB to 4 partitions in 2 phases", "waiting for the previous write"):
        expect(words in found["text"], f"the page does not say {words!r}")
    for name in ("wal_write_started", "read_tail"):
        expect(name not in found["text"], f"the page shows the internal name {name}")


def cards(context, browser, page, scheme):
    """Returns the cards of a report by title. No report may have errors, load other files or contain an empty chart."""
    errors, requests = browser.open(page, scheme)
    expect(not errors, f"{page.name} in {scheme} mode has errors: {errors}")
    expect(not requests, f"{page.name} in {scheme} mode loads {requests}")
    found = {card["title"]: card for card in browser.value(CARDS)}
    for card in found.values():
        if card["charts"]:
            expect(card["drawn"] > 0, f"{card['title']}: the chart is empty")
            expect(card["outside"] == 0, f"{card['title']}: {card['outside']} shapes are outside the chart")
        for word in ("NaN", "undefined", "Infinity", "null", "[object"):
            expect(word not in card["text"], f"{card['title']} contains {word}: {card['text'][:300]}")
    picture = context.work / f"{page.parent.name}-{scheme}.png"
    browser.screenshot(picture)
    expect(picture.stat().st_size > 50_000, f"{picture} has only {picture.stat().st_size} bytes")
    return found


def brightness(browser):
    """Returns the brightness of background and text, from 0 (black) to 255 (white)."""
    channel = "(name) => getComputedStyle(document.body)[name].match(/\\d+/g).slice(0, 3).reduce((a, b) => a + +b, 0) / 3"
    return [browser.value(f"({channel})('{name}')") for name in ("backgroundColor", "color")]


@check("bench: report.html of a run and of a comparison, in Chromium", needs=("chromium",), stage=FRESH, seconds=150,
       targets=MILLRACE)
def page(context):
    admin = {**targets.TEST_SETTINGS, "millrace.admin.listener": f"127.0.0.1:{kafka_node.free_port()}"}
    with context.fresh(admin, name="a") as one, context.fresh(name="b") as other:
        single, compared = context.work / "run", context.work / "compare"
        bench("run", "--bootstrap", one.bootstrap, *LOAD, "--step", "1k:2s", "--step", "3k:2s", "--out", single)
        bench("compare", one.bootstrap, other.bootstrap, *LOAD, "--rate", "1k", "--duration", "2s", "--pairs", "2",
              "--initial-warmup", "0s", "--out", compared)
    with Browser() as browser:
        for scheme in ("light", "dark"):
            found = cards(context, browser, single / "report.html", scheme)
            expect(list(found)[0] == "Summary", f"the report does not open with a summary: {list(found)}")
            for name in ("produced", "consumed", "latency p50", "latency p99", "latency p99.9", "errors", "durability",
                         "warnings", "workload"):
                expect(f"\n{name}\n" in found["Summary"]["text"], f"no {name}: {found['Summary']['text']}")
            # One curve for the acknowledgements, and one for the consumer.
            for title, shapes_min in [("Latency by percentile", 2),
                                 ("Acknowledgement latency over time", 10), ("End-to-end latency over time", 10),
                                 ("Throughput", 2), ("CPU cores", 2), ("Maximum latency and p50 per second", 2)]:
                expect(title in found, f"the report has no card {title!r}: {list(found)}")
                drawn = found[title]["drawn"]
                expect(drawn >= shapes_min, f"{title}: {drawn} shapes, expected {shapes_min}")
            expect(found["Phases"]["rows"] == 2, f"phases: {found['Phases']['text']}")
            expect_legible(browser, json.loads((single / "result.json").read_text()))
            background, text = brightness(browser)
            expect((background > 200 and text < 80) if scheme == "light" else (background < 60 and text > 180),
                   f"{scheme} mode: brightness of background {background:.0f}, of text {text:.0f}")
            found = cards(context, browser, compared / "report.html", scheme)
            expect(found["Latency by percentile"]["drawn"] == 4, "expected two curves per target")
            expect(found["Comparison"]["rows"] >= 8, f"comparison: {found['Comparison']['text']}")
            expect(found["Ratios with 95 % confidence intervals"]["drawn"] == found["Comparison"]["rows"],
                   "some ratios are missing")
            maps = [title for title in found if title.startswith("Acknowledgement latency over time: ")]
            expect(len(maps) == 2, f"heat maps: {maps}")
        for page in (single, compared):
            errors, _ = browser.open(page / "report.html", "light", width=390)
            wide = browser.value(WIDE)
            expect(not errors and not wide, f"{page.name} does not fit into 390 px: {wide} {errors}")


@check("bench: report.html of a sweep plots each figure against the shards", needs=("chromium",), stage=FRESH, seconds=240, long=True,
       targets=MILLRACE)
def sweep_page(context: Context) -> None:
    out = context.work / "sweep"
    bench("scenario", "shards", "--millrace", "--shards=1,3", "--scenario=wide-tail", "--partitions=6", "--rate=100", "--pairs=2",
          "--duration=1s", "--initial-warmup=0s", "--no-memory-warmer", f"--millrace-override=millrace.wal.bytes={16 << 20}",
          "--data-dir", context.work / "data", "--out", out, seconds=180)
    with Browser() as browser:
        drawn = {title: card["drawn"] for title, card in cards(context, browser, out / "report.html", "dark").items() if card["charts"]}
    # Each plot of a figure has a line, and a dot for each of the four runs. The use of the shards has three lines.
    expect(list(drawn.values()) == [5] * 11 + [3], f"shapes by plot: {drawn}")


def distribution(log, tag, out):
    """Reads one tag of a histogram log with HdrHistogram. Returns value and cumulative count by percentile."""
    run(["java", *SMALL_JVM, "-cp", f"{provision.JARS}/*", "org.HdrHistogram.HistogramLogProcessor", "-i", log,
         "-o", out, "-csv", "-tag", tag, "-outputValueUnitRatio", "1000"])
    rows = {}
    with open(f"{out}.hgrm") as file:
        for row in csv.reader(line for line in file if line[:1].isdigit()):
            rows[float(row[1])] = (float(row[0]), int(row[2]))
    return rows


@check("bench: HdrHistogram reads latency.hlog", needs=("jars",), stage=FRESH, seconds=90,
       targets=MILLRACE)
def hlog(context):
    with context.fresh() as broker:
        out = context.work / "run"
        # Without warm-up, the log and the result cover the same seconds.
        bench("run", "--bootstrap", broker.bootstrap, *LOAD, "--warmup", "0s", "--rate", "2k", "--duration", "3s",
              "--out", out)
    result = json.loads((out / "result.json").read_text())
    for tag, latency in [("produce", result["produce"]["latency_us"]), ("end_to_end", result["end_to_end"]["latency_us"])]:
        rows = distribution(out / "latency.hlog", tag, context.work / tag)
        expect(rows, f"{tag}: the log has no values")
        total = max(count for _, count in rows.values())
        expect(total == latency["count"], f"{tag}: {total} values in the log, {latency['count']} in result.json")
        for percentile, figure in [(0.5, "p50"), (0.9, "p90"), (0.99, "p99"), (0.999, "p999"), (1.0, "max")]:
            # HdrHistogram prints values at fixed percentiles, so compare with the two nearest ones.
            at = min(step for step in rows if step >= percentile)
            before = max((step for step in rows if step <= percentile), default=at)
            low, high = rows[before][0] * 0.998, rows[at][0] * 1.002
            expect(low <= latency[figure] <= high,
                   f"{tag} {figure}: {latency[figure]} us in result.json, {low:.1f} to {high:.1f} us in the log")
        context.note(f"{tag}: {total} values, p50 {latency['p50']} us, max {latency['max']} us")


@check("bench: the Java clients acknowledge and read every scheduled record", needs=("jars",), stage=FRESH, long=True, seconds=400,
       targets=MILLRACE)
def java_clients(context):
    provision.package("mvn", "maven")
    with context.fresh() as broker:
        out = context.work / "run"
        bench("scenario", "java", "--bootstrap", broker.bootstrap, "--kafka-cache", provision.CACHE / "bench-kafka", "--rate", "500",
              "--warmup", "1s", "--duration", "2s", "--out", out, seconds=380)
    result = json.loads((out / "result.json").read_text())
    counts = [result[part]["latency_us"]["count"] for part in ("produce", "end_to_end")]
    expect(counts == [1000, 1000] and result["errors"] == 0, f"{counts} latencies and {result['errors']} errors")


@check("bench: clusters --quorum measures combined nodes and controllers of both products", needs=("jars",), stage=FRESH, long=True,
       seconds=620, targets=MILLRACE)
def quorums(context):
    out = context.work / "quorums.json"
    bench("clusters", "millrace", "kafka", "--quorum", "start,footprint", "--footprint-partitions", "1", "--quorum-duration", "1s",
          "--cluster-libraries", provision.JARS, "--no-memory-warmer", "--data-dir", context.work / "data", "--json", out, seconds=600)
    results = json.loads(out.read_text())
    # An idle controller may use less than one tick of CPU time.
    measured = [[it["unit"] for it in result["figures"] if it["values"][0] > 0 or it["unit"] == "cores"] for result in results]
    expect(measured == [["seconds", "cores", "bytes", "bytes"]] * 2, f"figures are missing or zero: {results}")


@check("bench: scenario disk-full stops writing and finds every acknowledged record", needs=("loop",), stage=FRESH,
       seconds=90, targets=MILLRACE, quick=False)
def disk_full(context):
    with LoopDisk(context.work, "ext4", 256) as disk:
        out = bench("scenario", "disk-full", "--retry-timeout", "3s", "--millrace",
                     "--millrace-override", "millrace.wal.bytes=16777216", "--data-dir", disk.path / "data",
                     seconds=80, code=4)
    for words in ("writing ended early", "KAFKA_STORAGE_ERROR", "no violations"):
        expect(words in out, f"`{words}` is missing in the output:\n{out}")
    acknowledged = int(re.search(r"(\d+) records acknowledged", out)[1])
    expect(acknowledged > 1000, f"only {acknowledged} records were acknowledged:\n{out}")
    context.note(f"{acknowledged} records acknowledged before the disk was full")
