"""Restores from a bucket with damaged objects, and onto nodes with other settings."""

import shutil
import time
from pathlib import Path

from check import Context, check, expect

from . import confluent
from .confluent import until
from .controllers import OPTIONS
from .tiered_restore import TIERED, execute, expect_refusal, lose, read, restore, single_node
from .tiered_restore_cases import produce, tool, wait_until_saved

DAY_MS = 86_400_000


def lose_three_segments(context: Context, settings: dict | None = None) -> list[Path]:
    """Returns the manifests of the topic `orders`, whose node is lost."""
    bucket = context.work / "bucket"
    with single_node(context, "old", {"log.retention.ms": -1} | (settings or {})) as node:
        confluent.create(context, "orders", config=TIERED)
        for number in range(3):
            produce(context, "orders", range(number, number + 1))
            until(lambda number=number: len(list(bucket.rglob("*.rsm-manifest"))) > number, "the record is not uploaded")
        wait_until_saved(context, "orders")
        lose(node)
    return sorted(bucket.rglob("*.rsm-manifest"))


def expect_losses(context: Context, *texts: str) -> None:
    losses = restore(context.broker)["losses"]
    expect(len(losses) == len(texts) and all(text in str(losses) for text in texts), f"expected {texts} in {losses}")


@check("tiered restore: lower defaults of the new node delete no records, and damage is reported", **OPTIONS)
def other_defaults(context: Context) -> None:
    masked = {"rsm.config.key.prefix": "hidden/", "rsm.config.key.prefix.mask": "true"}
    first, *_ = lose_three_segments(context, masked)
    node, intact = single_node(context, "new", masked | {"log.retention.ms": 1, "log.retention.check.interval.ms": 100}), first.read_text()
    first.write_text(intact.replace('"endOffset":0', '"endOffset":2'))
    expect_losses(context, "does not match its checksum", "although it has unlimited retention")
    expect("hidden" not in str(restore(node)), "the report shows the prefix")
    first.write_text(intact)
    early = min((context.work / "bucket").rglob("*.checkpoint"))
    shutil.copy(early, early.with_name(f"{int(early.name[:20]) + DAY_MS:020}{early.name[20:]}"))
    expect_losses(context, "1 checkpoint from the future")
    report = restore(node, "--accept-loss", *execute())
    expect(any("retention.ms=-1" in it for it in report["warnings"]), f"the report is {report}")
    with node:
        expect("retention.ms=-1" in tool(context, "configs", "--describe --topic orders"), "the topic has the new default")
        expect(read(context, ("orders", 0)) == [[0, 1, 2]], "records are missing")


@check("tiered restore: without its owner object, and with a segment that is put back later", long=True, **OPTIONS)
def put_back(context: Context) -> None:
    _, second, _ = lose_three_segments(context)
    aside = second.rename(context.work / "aside")
    (context.work / "bucket/millrace/owner.json").unlink()
    node = single_node(context, "new")
    expect_losses(context, "owner.json is missing", "lacks the offsets 1 to 1")
    expect_refusal(node, "--accept-loss", *execute())
    restore(node, "--accept-loss", *execute())
    aside.rename(second)
    with node:
        expect(read(context, ("orders", 0)) == [[0, 1, 2]], "the segment does not return")
        wait_until_saved(context, "none")
        lose(node)
    restore(node, "--accept-loss", *execute())
    with node:
        expect(read(context, ("orders", 0)) == [[0, 1, 2]], "the second restore loses the segment")
        # Longer than the grace period of a deletion.
        time.sleep(35)
        expect(second.exists(), "the second restore deletes the segment")
