"""Counts the instructions and allocations of small requests in a real broker, with callgrind.

    python3 tools/interop/request_costs.py target/release/millrace --shards 15 --work target/costs

One request is sent at a time, so it shares neither its wake-ups nor its commit. The work directory keeps a profile of each workload.
"""

import argparse
import base64
import re
import struct
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import kafka_node
from check import expect
from checks import wire

from target import Broker, Millrace

TOPIC = "orders"
VALUE = b"x" * 100
# A multiple of the usual shard counts, because requests visit the partitions in turn.
REQUESTS = 300
# Periodic work only adds to a count, so the lowest one is that of the requests.
WINDOWS = 3
ALLOCATION = re.compile(r"mi_(m|z|re)alloc(_aligned)?")
# Otherwise glibc fills and copies with one repeated instruction, which callgrind counts once for each byte.
TUNABLES = "GLIBC_TUNABLES=glibc.cpu.x86_rep_stosb_threshold=0x7fffffff:glibc.cpu.x86_rep_movsb_threshold=0x7fffffff"


class Cost(NamedTuple):
    """Of one request, on all threads, without the kernel."""

    instructions: int
    allocations: float


def read_profile(path: Path) -> Cost:
    instructions, allocations, caller, callee = 0, 0, "", ""
    for line in path.read_text().splitlines():
        key, _, value = line.partition("=")
        if key == "fn":
            caller = value
        elif key == "cfn":
            callee = value
        elif key == "calls" and ALLOCATION.fullmatch(callee) and not caller.lstrip("_").startswith("mi_"):
            allocations += int(value.split()[0])
        elif line.startswith("totals:"):
            instructions = int(line.split()[1])
    return Cost(instructions // REQUESTS, round(allocations / REQUESTS, 1))


class Clients:
    """An idempotent producer and a consumer with a fetch session, with the request versions of Kafka 4.1."""

    def __init__(self, broker: Broker, partitions: int) -> None:
        self.producer, self.consumer = wire.Connection(broker.port, 120), wire.Connection(broker.port, 120)
        self.producer.call(wire.CREATE_TOPICS, 4, wire.create_topic(TOPIC, partitions))
        for partition in range(partitions):
            wire.earliest(self.producer, TOPIC, partition)
        self.topic_id = base64.urlsafe_b64decode((broker.data / f"{TOPIC}-0/partition.metadata").read_text().split()[3] + "==")
        self.ends, self.turn, self.session, self.epoch = [0] * partitions, 0, 0, 0
        self.positions = [-1] * partitions

    def next_partition(self) -> int:
        self.turn += 1
        return self.turn % len(self.ends)

    def produce(self) -> None:
        partition = self.next_partition()
        batch = wire.batch([VALUE], producer=0, epoch=0, sequence=self.ends[partition])
        body = struct.pack(">bhib16sbi", 0, -1, 30_000, 2, self.topic_id, 2, partition) + wire.compact(batch) + bytes(3)
        result = struct.unpack_from(">hq", self.producer.call(wire.PRODUCE, 13, body, flexible=True), 23)
        expect(result == (0, self.ends[partition]), f"the error and the offset of a Produce request are {result}")
        self.ends[partition] += 1

    def send_fetch(self, positions: list[int]) -> None:
        moved = [index for index, offset in enumerate(positions) if offset != self.positions[index]] or [0]
        named = b"".join(struct.pack(">iiqiqib", index, -1, positions[index], -1, -1, 1 << 20, 0) for index in moved)
        body = struct.pack(">iiibiib16s", 60_000, 1, 50 << 20, 0, self.session, self.epoch, 2, self.topic_id)
        self.consumer.send(wire.request(wire.FETCH, 18, body + wire.uvarint(len(moved) + 1) + named + b"\0\1\1\0", flexible=True))
        self.positions, self.epoch = list(positions), self.epoch + 1

    def receive_fetch(self) -> None:
        response = self.consumer.receive()[1]
        error, self.session = struct.unpack_from(">hi", response, 5)
        expect(error == 0 and self.session != 0 and response.count(VALUE) == 1, f"a Fetch request has returned {response!r}")

    def fetch(self) -> None:
        """Fetches the last record of one partition."""
        partition = self.next_partition()
        self.send_fetch([end - (index == partition) for index, end in enumerate(self.ends)])
        self.receive_fetch()

    def follow(self) -> None:
        """Produces a record for which a fetch waits."""
        self.send_fetch(self.ends)
        time.sleep(0.003)
        self.produce()
        self.receive_fetch()


def measure(broker: Broker, shards: int) -> dict[str, Cost]:
    """Runs a broker that has not started yet, with one partition for each shard."""
    output, dumps = broker.work / "callgrind", 0

    def window(request: Callable[[], None]) -> tuple[Cost, Path]:
        nonlocal dumps
        for _ in range(REQUESTS):
            request()
        subprocess.run(["vgdb", f"--pid={broker.pid}", "dump"], check=True, capture_output=True, timeout=120)
        dumps += 1
        return read_profile(output.with_suffix(f".{dumps}")), output.with_suffix(f".{dumps}")

    broker.prefix = ["env", TUNABLES, "valgrind", "--tool=callgrind", "--compress-strings=no", f"--callgrind-out-file={output}"]
    # Every sandbox and every version of Valgrind supports epoll.
    broker.overrides |= {"millrace.shards": shards, "millrace.io.backend": "epoll",
                         "millrace.admin.listener": f"127.0.0.1:{kafka_node.free_port()}"}
    broker.start_seconds = 300
    costs = {}
    try:
        broker.start()
        clients = Clients(broker, shards)
        window(clients.produce)
        for request in (clients.produce, clients.fetch, clients.follow):
            windows = [window(request) for _ in range(WINDOWS)]
            cost, profile = min(windows)
            profile.rename(output.with_suffix(f".{request.__name__}"))
            costs[request.__name__] = Cost(cost.instructions, min(each.allocations for each, _ in windows))
    finally:
        broker.kill()
    return costs


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--work", type=Path, required=True, help="a directory that does not exist yet")
    options = parser.parse_args()
    options.work.mkdir()
    Millrace.binary = options.binary
    for name, cost in measure(Millrace(options.work, "data"), options.shards).items():
        print(f"{name}: {cost.instructions} instructions, {cost.allocations} allocations")


if __name__ == "__main__":
    main()
