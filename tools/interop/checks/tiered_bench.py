"""`millrace-bench tiering` with small sizes."""

import json

import provision
from check import FRESH, Context, check, expect

from .bench import bench

SMALL = ["--runs=1", "--duration=2s", "--warmup=2s", "--rate=8MB/s", "--segment-size=1MiB", "--backlog=32MiB", "--segments=1000"]


@check("tiered storage: the benchmark uploads, reads through its delay, restarts and removes its data",
       stage=FRESH, targets=("millrace",), needs=("seaweedfs",), long=True, seconds=400)
def benchmark(context: Context) -> None:
    data, result = context.work / "data", context.work / "tiering.json"
    data.mkdir(parents=True)
    output = bench("tiering", "--seaweedfs", provision.WEED, "--data-dir", data, "--json", result, "--no-memory-warmer", *SMALL, seconds=360)
    tables = [{row["name"]: [runs[0] for runs in row["runs"]] for row in table["rows"]} for table in json.loads(result.read_text())]
    expect(all(None not in values for table in tables for values in table.values()), f"figures are missing:\n{output}")
    _, constant, reads, recent, _, *starts = tables
    for without, beside in (constant["uploaded, MB/s"], recent["read, MB/s"], reads["downloaded by the broker, MB/s"]):
        expect(without == 0 < beside, f"the sides do not differ in their use of the store:\n{output}")
    expect(min(reads["first record, ms"]) >= 30, f"requests were not delayed:\n{output}")
    expect([table["known segments"][1] > 990 for table in starts] == [True, True], f"segments are missing:\n{output}")
    expect(not list(data.iterdir()), "data was left behind")
