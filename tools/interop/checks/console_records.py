"""The console's routes for records, compared with what librdkafka writes and reads."""

import base64
import random
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any

import kafka_node
from check import FRESH, IS_LONG, SEED, Context, check, expect
from console_api import Console, refused

from target import TEST_SETTINGS

from . import confluent, console_cluster, wire

OPTIONS = {"stage": FRESH, "targets": ("millrace",), "seconds": 240}
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
LARGE = {"message.max.bytes": 64 << 20}


@contextmanager
def started(context: Context, settings: dict | None = None) -> Iterator[Console]:
    address = f"127.0.0.1:{kafka_node.free_port()}"
    common = {**TEST_SETTINGS, **LARGE, "millrace.admin.listener": address, "transaction.state.log.num.partitions": 1}
    with context.fresh(common | (settings or {})) as context.broker:
        yield Console(address)


def producer(context: Context, settings: dict | None = None) -> Any:
    from confluent_kafka import Producer
    return Producer({"bootstrap.servers": context.bootstrap, **confluent.QUIET, **LARGE, **(settings or {})})


def write(client: Any, topic: str, records: Iterable[dict]) -> list[tuple[int, int]]:
    """Returns the partition and the offset of each record."""
    sent = {}
    client.list_topics(topic, timeout=60)
    for index, record in enumerate(records):
        client.produce(topic, **record, callback=lambda _, message, index=index: sent.update({index: message}))
    same((client.flush(120), [it.error() for it in sent.values() if it.error()]), (0, []))
    return [(it.partition(), it.offset()) for _, it in sorted(sent.items())]


def same(actual: Any, expected: Any) -> None:
    assert actual == expected, f"{str(actual)[:600]} instead of {str(expected)[:600]}"


def data(part: dict | None) -> bytes | None:
    return part and base64.b64decode(part["base64"])


def places(rows: list[dict]) -> list[tuple[int, int]]:
    return [(row["partition"], row["offset"]) for row in rows]


def browse(console: Console, topic: str, start: str = "newest", **query: Any) -> list[dict]:
    """Follows the cursors to the end."""
    rows = []
    while True:
        page = console.post("records", topic=topic, **{"from": start}, **query)
        rows += page["items"]
        if not page["remaining_offsets"] and not page["failures"]:
            return rows
        query["cursor"] = page["cursor"]


def paging(context: Context, console: Console) -> None:
    confluent.create(context, "pages", 4)
    rng, epoch, written = random.Random(SEED), int(time.time() * 1000) - 60_000, {}
    for codec in CODECS:
        records = [{"key": f"k{len(written) + n}".encode(), "value": codec.encode() * rng.choice((50, 800)), "partition": rng.randrange(3),
                    "timestamp": epoch + rng.randrange(50), "headers": [("n", str(n)), ("none", None)]} for n in range(40)]
        client = producer(context, {"compression.type": codec, "batch.num.messages": rng.randint(1, 20)})
        written |= zip(write(client, "pages", records), records, strict=True)
    for start, limit in [("newest", 7), ("oldest", 9), ("newest", 500)] + [("newest", 1), ("oldest", 1)] * IS_LONG:
        rows = browse(console, "pages", start, limit=limit)
        same(sorted(places(rows), key=lambda it: it[0], reverse=start == "newest"), sorted(written, reverse=start == "newest"))
        same([(data(it["key"]), it["value"]["size"], it["timestamp_ms"]) for it in rows],
             [(it["key"], len(it["value"]), it["timestamp"]) for it in map(written.get, places(rows))])
    same({row["compression"] for row in rows}, set(CODECS))
    same(places(browse(console, "pages", "offset", at=20, partitions=[1])), sorted(it for it in written if it[0] == 1 and it[1] >= 20))
    for text, place, count in [("k1", "exact_key", 1), ("k19", "key", 11), ("zstd", "value", 40), ("zstd", "key", 0),
                               ("n=3", "header", 5), ("39", "anywhere", 6)]:
        same((text, len(browse(console, "pages", search=text, search_in=place, limit=8))), (text, count))
    cursor = console.post("records", topic="pages")["follow_cursor"]
    same(browse(console, "pages", cursor=cursor), [])
    new = write(client, "pages", [{"partition": rng.randrange(4), "timestamp": epoch + 100 + n} for n in range(30)])
    same(places(browse(console, "pages", cursor=cursor, limit=4)), new)
    same(places(browse(console, "pages", "time", at=epoch + 125, limit=2)), new[25:])
    same(places(console.post("records", topic="pages", limit=30)["items"]), new[::-1])
    for fields in [{"cursor": "x"}, {"cursor": cursor + ",0:-1"}, {"limit": 0}, {"limit": 501}, {"from": "offset", "at": -1}]:
        same(refused(console.post, "records", topic="pages", **fields).status, 400)
    same(refused(console.post, "records", topic="pages", partitions=[4]).status, 404)
    same(refused(console.get, "records/detail", topic="pages", partition=0, offset=2**63 - 1).status, 404)
    confluent.create(context, "other")
    same(refused(console.post, "records", topic="other", cursor=cursor).status, 409)


def transactions(context: Context, console: Console) -> None:
    confluent.create(context, "payments")
    first, second = (producer(context, {"transactional.id": name, "retry.backoff.ms": 10}) for name in "ab")
    for client in (first, second):
        client.list_topics(timeout=60)
        client.init_transactions(60)
    outcomes = ["committed", "aborted", "committed", "open", "aborted", "committed"]
    for outcome in outcomes:
        client = second if outcome == "open" else first
        client.begin_transaction()
        write(client, "payments", [{"value": outcome}])
        if outcome != "open":
            (client.commit_transaction if outcome == "committed" else client.abort_transaction)(60)

    def marks(start: str) -> list[str]:
        return [row["transaction"] for row in browse(console, "payments", start, limit=2)]

    confluent.until(lambda: marks("oldest") == outcomes == marks("newest")[::-1], lambda: f"the marks are {marks('newest')}")
    second.abort_transaction(60)
    confluent.until(lambda: marks("oldest")[3] == "aborted", "the transaction is still shown as open")
    same(refused(console.get, "records/detail", topic="payments", partition=0, offset=1).status, 404)


def sending(context: Context, console: Console) -> None:
    from confluent_kafka import TopicPartition
    confluent.create(context, "sent", 7)
    [(partition, _)] = write(producer(context, {"partitioner": "murmur2"}), "sent", [{"key": "é"}])
    body = {"topic": "sent", "key": "é", "value": "it's", "headers": [["a", "1"], ["a", None]], "request_id": "one"}
    same(console.post("records/send", **body | {"value": "not sent"}, preview=True)["partition"], partition)
    same(places([console.post("records/send", **body) for _ in range(2)]), [(partition, 1)] * 2)
    same(refused(console.post, "records/send", topic="sent", key="k", value=None).code, "unconfirmed")
    same(refused(console.post, "records/send", topic="sent", key="k", confirm="sent").code, "invalid")
    console.post("records/send", topic="sent", key="k", value=None, partition=partition, confirm="sent")
    reader = confluent.consumer(context, "reader", **{"fetch.wait.max.ms": 10})
    reader.assign([TopicPartition("sent", partition, 1)])
    same([(it.key(), it.value(), it.headers()) for it in confluent.read(reader, 2)],
         [("é".encode(), b"it's", [("a", b"1"), ("a", None)]), (b"k", None, None)])
    same(refused(console.post, "records/send", topic="missing", value="").status, 404)
    same(refused(console.post, "records", topic="missing").status, 404)
    expect("missing" not in reader.list_topics(timeout=60).topics, "the console has created a topic")
    reader.close()


@check("console records: browse, search, follow, send and hide", needs=("venv",), **OPTIONS)
def routes(context: Context) -> None:
    with started(context) as console:
        for part in (paging, transactions, sending):
            part(context, console)
    with started(context, {"millrace.console.hide.record.contents": "true", "millrace.console.read.only": "true"}) as console:
        place = {"topic": "pages", "partition": 0, "offset": 0}
        for row in (browse(console, "pages", "oldest")[0], console.get("records/detail", **place)):
            same((row["key"]["base64"], row["value"]["base64"], row["headers"], row["header_count"]), (None, None, [], 2))
        same(refused(console.post, "records", topic="pages", search="k").code, "contents_hidden")
        same(refused(console.get, "records/schema", **place, part="value").code, "contents_hidden")
        same(refused(console.post, "records/send", topic="pages", value="").status, 403)


@check("console records: large records, bounded searches and compacted gaps", needs=("venv",), long=True, **OPTIONS)
def bounds(context: Context) -> None:
    with started(context, {"log.cleaner.backoff.ms": 100}) as console:
        confluent.create(context, "large", 2)
        rng, client = random.Random(SEED), producer(context, {"compression.type": "zstd", "batch.num.messages": 1})
        values = [b"needle", rng.randbytes(5 << 20), bytes(40 << 20), *[bytes(10 << 20)] * 15, *[rng.randbytes(300_000)] * 20]
        written = write(client, "large", [{"value": value, "partition": n % 2} for n, value in enumerate(values)])
        for start in ("newest", "oldest"):
            rows = browse(console, "large", start)
            same((sorted(places(rows)), places([it for it in rows if it["problem"]])), (sorted(written), [written[2]]))
            same(max(len(data(row["value"]) or b"") for row in rows), 4096)
        same(data(console.get("records/detail", topic="large", partition=1, offset=0)["value"]), values[1])
        page = console.post("records", topic="large", search="needle")
        expect(page["unfinished_partitions"] and page["scanned_bytes"] < 100 << 20, f"the search was not bounded: {page}")
        same(page["scanned_offsets"] + page["remaining_offsets"], len(values))
        same(places(browse(console, "large", search="needle", cursor=page["cursor"]))[-1], written[0])

        confluent.create(context, "compacted", 1, {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"})
        client = producer(context, {"batch.num.messages": 70})
        write(client, "compacted", [{"key": str(n) if n % 1000 == 5 else "same", "value": "v"} for n in range(5000)])
        time.sleep(0.2)
        write(client, "compacted", [{"key": "last"}])
        left = [(0, offset) for offset in (5, 1005, 2005, 3005, 4005, 4999, 5000)]
        confluent.until(lambda: places(console.post("records", topic="compacted")["items"]) == left[::-1], "no compaction", 90)
        same((places(browse(console, "compacted", "oldest", limit=1)), places(browse(console, "compacted", limit=1))), (left, left[::-1]))


@check("console records: 10,000 partitions", needs=("venv",), long=True, **OPTIONS)
def many_partitions(context: Context) -> None:
    from confluent_kafka.admin import NewPartitions
    with started(context) as console:
        confluent.create(context, "wide", 5000)
        admin = confluent.admin(context)
        confluent.wait_for_all(admin.create_partitions([NewPartitions("wide", 10_000)]))
        # librdkafka takes minutes to write to this many partitions.
        with wire.Connection(context.broker.port, seconds=120) as connection:
            for first in range(0, 10_000, 200):
                for n in range(first, first + 200):
                    connection.send(wire.request(0, 3, wire.produce_body("wide", wire.batch([str(n).encode()]), n)))
                same({wire.produced(connection.receive()[1]) for _ in range(200)}, {(0, 0)})
        began = time.monotonic()
        page = console.post("records", topic="wide")
        context.note(f"the first page took {time.monotonic() - began:.2f} s, {page['unfinished_partitions']} partitions unfinished")
        same(len(page["items"]), 50)
        same(sorted(places(browse(console, "wide", search="999", limit=10))), [(n, 0) for n in range(10_000) if "999" in str(n)])


@check("console records: ACLs, and a broker that is down", needs=console_cluster.NEEDS, long=True, **OPTIONS)
def secured(context: Context) -> None:
    with console_cluster.SecuredCluster(context) as cluster:
        alice, bob, topic = cluster.console("alice"), cluster.console("bob"), "alice-orders"
        confluent.create(context, topic, 3)
        written = write(producer(context), topic, [{"value": "v", "partition": n} for n in range(3)])
        written += places([alice.post("records/send", topic=topic, value="v", partition=n) for n in range(3)])
        same(refused(bob.post, "records", topic=topic).status, 403)
        same(refused(bob.get, "records/detail", topic=topic, partition=0, offset=0).status, 403)
        same(refused(bob.post, "records/send", topic=topic, value="v").status, 403)
        allow_describing(cluster.admin, "bob", topic)
        confluent.until(lambda: "may not read" in refused(bob.post, "records", topic=topic).message, "bob cannot describe the topic")
        same(refused(bob.post, "records/send", topic=topic, value="v").status, 403)
        cluster.brokers[3].freeze()
        page = alice.post("records", topic=topic)
        cluster.brokers[3].resume()
        same((len(page["items"]), [len(it["partitions"]) for it in page["failures"]]), (4, [1]))
        same(sorted(places(page["items"] + browse(alice, topic, cursor=page["cursor"]))), sorted(written))


def allow_describing(admin: Any, user: str, topic: str) -> None:
    from confluent_kafka.admin import AclBinding
    confluent.wait_for_all(admin.create_acls([AclBinding("TOPIC", topic, "LITERAL", f"User:{user}", "*", "DESCRIBE", "ALLOW")]))
