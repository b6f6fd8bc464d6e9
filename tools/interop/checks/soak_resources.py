"""Samples the memory, descriptors and disk use of the soak test, and decides whether they level off."""

import contextlib
import ctypes
import json
import os
import statistics
import time
from collections.abc import Iterable
from pathlib import Path

from check import Context, expect

from . import confluent
from .soak_cluster import LOG_USER, MIB, SoakCluster

# The time until the caches are full, and retention and compaction keep up.
WARM_UP_SECONDS = 600
# By how much the median of the last third of the samples may exceed that of the second third.
GROWTH_MAX = {"MiB of memory": 8, "sockets": 20, "other descriptors": 5, "MiB on disk": 10, "files": 60}
PR_SET_THP_DISABLE = 41


def disable_huge_pages() -> None:
    """Child processes inherit this. Otherwise khugepaged can double their resident memory at any time, which looks like a leak."""
    expect(ctypes.CDLL(None).prctl(*map(ctypes.c_ulong, (PR_SET_THP_DISABLE, 1, 0, 0, 0))) == 0, "cannot disable huge pages")


def fill_receive_buffers(cluster: SoakCluster) -> None:
    """Each shard of the survivor has 4 MiB of them. The small requests of the load would take hours to touch all their pages."""
    from confluent_kafka.admin import NewTopic
    topic, replicas = "bulk", [[cluster.survivor.id]] * 42
    confluent.wait_for_all(cluster.admin.create_topics([NewTopic(topic, len(replicas), replica_assignment=replicas)]))
    for partition in range(len(replicas)):
        # Larger requests would bypass the buffers.
        confluent.produce(cluster, topic, [(partition, bytes(62_000))] * 80, **{"batch.num.messages": 1})
    confluent.wait_for_all(cluster.admin.delete_topics([topic]))


def disk_use(owner: str, directories: Iterable[Path]) -> dict[str, float]:
    """Counts allocated blocks, which include preallocation. Files may disappear meanwhile."""
    blocks = []
    for directory in directories:
        for folder, _, names in os.walk(directory):
            for name in names:
                with contextlib.suppress(FileNotFoundError):
                    blocks.append(os.stat(f"{folder}/{name}").st_blocks)
    return {f"{owner}: MiB on disk": round(sum(blocks) * 512 / MIB, 1), f"{owner}: files": len(blocks)}


def descriptors(owner: str, pid: int) -> dict[str, float]:
    """Leaves out one descriptor for each file that exists. The broker caches those, and the number of files is judged separately."""
    targets = []
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            targets.append(os.readlink(link))
    sockets, cached = sum(it.startswith("socket:") for it in targets), len(set(filter(os.path.isfile, targets)))
    return {f"{owner}: sockets": sockets, f"{owner}: other descriptors": len(targets) - sockets - cached}


class Resources:
    """`resources.jsonl` in the directory of the check has all samples."""

    def __init__(self, context: Context, cluster: SoakCluster) -> None:
        self.context, self.cluster, self.began = context, cluster, time.monotonic()
        self.samples: list[dict[str, float]] = []

    def sample(self) -> None:
        survivor = self.cluster.survivor
        sample = {f"node {survivor.id}: MiB of memory": survivor.rss_mib(), **descriptors(f"node {survivor.id}", survivor.pid)}
        for node in self.cluster.nodes:
            sample |= disk_use(f"node {node.id}", node.log_dirs)
        # The topics of millrace-bench have no retention.
        sample |= disk_use("bucket", self.cluster.bucket.glob(f"{LOG_USER}.*"))
        self.samples.append(sample)
        with open(self.context.work / "resources.jsonl", "a") as file:
            print(json.dumps({"seconds": round(time.monotonic() - self.began), **sample}), file=file)

    def expect_level(self) -> None:
        if time.monotonic() - self.began < 3 * WARM_UP_SECONDS:
            self.context.note("too short to judge the use of resources")
            return
        third, growing = len(self.samples) // 3, []
        for name in self.samples[0]:
            values = [sample[name] for sample in self.samples]
            earlier, later = statistics.median(values[-2 * third:-third]), statistics.median(values[-third:])
            self.context.note(f"{name} {earlier:.0f}, then {later:.0f}")
            expect(later > 0, f"nothing was measured for {name}")
            if later - earlier > GROWTH_MAX[name.split(": ")[1]]:
                growing.append(name)
        expect(not growing, f"these do not level off: {growing}")
