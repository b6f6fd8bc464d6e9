"""Restores from a bucket that has a second history, other tenants, or a limit on its requests."""

import shutil
import subprocess

from check import Context, check, expect
from faulty_bucket import Bucket

from . import confluent
from .confluent import until
from .controllers import OPTIONS
from .tiered_restore import FAST, TIERED, command, execute, expect_refusal, lose, read, restore, rows, single_node
from .tiered_restore_cases import produce, tool, wait_until_saved
from .tiered_take_over import take_over


@check("tiered restore: a backup that has run neither hides nor deletes later uploads", long=True, **OPTIONS)
def started_backup(context: Context) -> None:
    bucket, backup = context.work / "bucket", context.work / "backup"

    def upload(number: int) -> None:
        before = set(bucket.rglob("*.rsm-manifest"))
        produce(context, "orders", range(number, number + 1))
        until(lambda: set(bucket.rglob("*.rsm-manifest")) - before, "the record is not uploaded")

    with single_node(context) as node:
        confluent.create(context, "orders", config=TIERED)
        upload(0)
        node.stop()
        shutil.copytree(node.data, backup)
        node.start()
        upload(1)
        upload(2)
        confluent.create(context, "newer", config=TIERED)
        produce(context, "newer", range(1))
        wait_until_saved(context, "newer")
        node.stop()
        originals = set(bucket.rglob("*.log"))
        shutil.rmtree(node.data)
        backup.rename(node.data)
        # The second start has a later leader epoch than the original.
        node.start().stop()
        node.start()
        take_over(context, node, "--force")
        wait_until_saved(context, "orders")
        report = restore(node)
        expect(rows(report, "orders")[0]["end_offset"] == 3, f"the uploads do not return: {report}")
        expect([it.split()[1] for it in report["losses"]] == ["newer"], f"the newer topic is not the only loss: {report}")
        upload(7)
        lose(node)
        report = restore(node)
        expect(rows(report, "orders")[0]["missing_offsets"] == 2 and "the offsets 1 to 2" in str(report["losses"]),
               f"the report lacks the other history: {report}")
        expect_refusal(node, "--accept-loss", *execute())
        for _ in range(2):
            restore(node, "--accept-loss", *execute())
            node.start()
            expect(read(context, ("orders", 0)) == [[0, 7]], "the latest history does not return")
            wait_until_saved(context, "orders")
            count = recorded_segments(context)
            expect(count == 2, f"the catalog has {count} segments, so it would delete some")
            lose(node)
        expect(originals <= set(bucket.rglob("*.log")), "segments of the other history were deleted")


def recorded_segments(context: Context) -> int:
    """The number of segments in __remote_log_metadata, each of which has two records."""
    ends = tool(context, "get-offsets", "--topic __remote_log_metadata").split()
    return sum(int(line.rpartition(":")[2]) for line in ends) // 2


@check("tiered restore: throttling, other tenants and secrets", **OPTIONS)
def shared_bucket(context: Context) -> None:
    bucket = Bucket()
    bucket.objects |= {key: b"foreign" for key in ("logs//today", "../up", "millrace/clusters//x", "folder/")}
    context.broker = node = context.fresh(FAST | bucket.settings)
    with node:
        confluent.create(context, "orders", config=TIERED)
        tool(context, "configs", "--alter --broker-defaults --add-config registry.user.info=correct-horse")
        produce(context, "orders", range(1))
        wait_until_saved(context, "orders")
        lose(node)
    expect(not any(b"correct-horse" in it for it in bucket.objects.values()), "a sensitive setting is in the bucket")
    # Another cluster has a copy below the prefix "staging-".
    bucket.objects |= {f"staging-{key}": content for key, content in bucket.objects.items() if key.startswith("orders-")}
    bucket.is_throttling = True
    with subprocess.Popen(command(node, *execute()), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as running:
        lines = (line for line in running.stderr if "throttling" in line)
        # The second line comes after the time for which a store may be unreachable at first.
        next(lines, "")
        line = next(lines, "")
        bucket.is_throttling = False
        output = running.communicate(timeout=90)
    expect("throttling" in line and running.returncode == 0 and "staging" not in output[0], f"the restore says {line} and {output}")
    with node:
        expect(read(context, ("orders", 0)) == [[0]], "the record does not return")


@check("tiered restore: a running node writes again what a lifecycle rule has removed", long=True, **OPTIONS)
def lifecycle_rule(context: Context) -> None:
    bucket = context.work / "bucket"
    with single_node(context, settings={"log.retention.check.interval.ms": 100, "log.initial.task.delay.ms": 0}) as node:
        confluent.create(context, "orders", config=TIERED | {"local.retention.ms": "1"})
        produce(context, "orders", range(3))
        until(lambda: not (node.data / f"orders-0/{0:020}.log").exists(), "the segment stays on the disk", 60)
        for pattern in "*.rsm-manifest", "*.metadata", "*.checkpoint", "owner.json":
            for path in list(bucket.rglob(pattern)):
                path.unlink(missing_ok=True)
            until(lambda pattern=pattern: list(bucket.rglob(pattern)), f"{pattern} is not written again", 60)
        lose(node)
        restore(node, *execute())
        node.start()
        expect(read(context, ("orders", 0)) == [[0, 1, 2]], "the records do not return")
        min(bucket.rglob("*.indexes")).unlink()
        health = [command(node)[0], "health", "--bootstrap-server", context.bootstrap]
        until(lambda: b"have disappeared" in subprocess.run(health, check=False, capture_output=True, timeout=60).stdout,
              "health does not report the object", 60)
