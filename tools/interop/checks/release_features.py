"""The data that releases have since 0.3: transactions, groups of the consumer protocol, SCRAM users, ACLs and quotas."""

import base64
import hashlib
import hmac
import struct
from collections.abc import Iterator

from check import expect

from . import confluent, wire
from .release_client import STAMP, Client
from .wire import Connection, Reader, array, compact, string, uvarint

SASL_HANDSHAKE, ADD_PARTITIONS_TO_TXN, ADD_OFFSETS_TO_TXN, END_TXN, TXN_OFFSET_COMMIT = 17, 24, 25, 26, 28
DESCRIBE_ACLS, CREATE_ACLS, SASL_AUTHENTICATE, DESCRIBE_QUOTAS, ALTER_QUOTAS, DESCRIBE_USERS, ALTER_USERS = 29, 30, 36, 48, 49, 50, 51
DESCRIBE_TRANSACTIONS, LIST_TRANSACTIONS, CONSUMER_GROUP_HEARTBEAT, CONSUMER_GROUP_DESCRIBE = 65, 66, 68, 69
# The hash functions of the SCRAM mechanisms, by their number in the protocol.
MECHANISMS = {1: "sha256", 2: "sha512"}
FOREVER_MS = 2**31 - 1
TOPIC, GROUP = "payments", "modern"
NULL = struct.pack(">h", -1)
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512", "transaction.max.timeout.ms": FOREVER_MS,
    "transaction.state.log.num.partitions": 2, "group.consumer.session.timeout.ms": FOREVER_MS,
    "group.consumer.max.session.timeout.ms": FOREVER_MS,
}


class CompactReader(Reader):
    """Reads a response of a flexible version, after its throttle time. Its strings and arrays are shorter than 127."""

    def __init__(self, data: bytes) -> None:
        super().__init__(data[5:])

    def items(self) -> range:
        return range(self.take("b") - 1)

    def string(self) -> str:
        return self.take(f"{len(self.items())}s").decode()

    def with_error(self) -> tuple[int, "CompactReader"]:
        return self.take("h"), self


def compact_array(items: list[bytes]) -> bytes:
    """An array of structures without tagged fields."""
    return uvarint(len(items) + 1) + b"".join(item + b"\0" for item in items)


def last_error(data: bytes) -> tuple[int, ...]:
    return struct.unpack(">h", data[-2:])


def first_error(data: bytes) -> tuple[int, Reader]:
    reader = Reader(data)
    return reader.take("ih")[1], reader


def error_of_entry(data: bytes) -> list[int]:
    return [Reader(data).take("iih")[2]]


def only_entry(data: bytes) -> tuple[int, CompactReader]:
    reader = CompactReader(data)
    reader.items()
    return reader.with_error()


def transaction(client: Client, name: str, offset: int, commits: bool | None) -> None:
    """Appends to both partitions and commits an offset, in a transaction that stays open if `commits` is None."""
    client.succeed(wire.FIND_COORDINATOR, 1, string(name) + b"\1", first_error)
    producer, epoch = client.succeed(wire.INIT_PRODUCER_ID, 0, string(name) + struct.pack(">i", FOREVER_MS),
                                     lambda data: Reader(data).take("ihqh")[1:])
    identity = struct.pack(">qh", producer, epoch)
    for partition in range(2):
        topics = array([string(TOPIC) + array([struct.pack(">i", partition)])])
        client.succeed(ADD_PARTITIONS_TO_TXN, 0, string(name) + identity + topics, last_error)
        batch = wire.batch([name.encode()] * 2, producer, epoch, 0, attributes=0x10, stamp=STAMP)
        client.succeed(wire.PRODUCE, 3, string(name) + wire.produce_body(TOPIC, batch, partition)[len(NULL):], wire.produced)
    client.succeed(ADD_OFFSETS_TO_TXN, 0, string(name) + identity + string(name), last_error)
    offsets = array([string(TOPIC) + array([struct.pack(">iq", 0, offset) + string(f"by-{name}")])])
    client.succeed(TXN_OFFSET_COMMIT, 0, string(name) + string(name) + identity + offsets, last_error)
    if commits is not None:
        end_transaction(client, name, commits)


def transaction_state(client: Client, name: str) -> tuple[str, int, int, int, int]:
    """Returns the state, the timeout, the start time, the producer id and the epoch."""
    [reader] = client.succeed(DESCRIBE_TRANSACTIONS, 0, compact_array([compact(name)]), only_entry, flexible=True)
    reader.string()
    return reader.string(), *reader.take("iqqh")


def end_transaction(client: Client, name: str, commits: bool) -> None:
    client.succeed(END_TXN, 1, string(name) + struct.pack(">qh?", *transaction_state(client, name)[3:], commits), last_error)
    confluent.until(lambda: transaction_state(client, name)[0].startswith("Complete"), f"the transaction {name} does not end")


def transactions(client: Client) -> Iterator[str]:
    [reader] = client.succeed(LIST_TRANSACTIONS, 0, b"\1\1\0", lambda data: CompactReader(data).with_error(), flexible=True)
    reader.items()
    for _ in reader.items():
        name, *_ = reader.string(), reader.take("q"), reader.string(), reader.take("b")
        state, timeout, start, producer, epoch = transaction_state(client, name)
        yield f"transaction {name} {state} timeout {timeout} start {start} producer {producer} epoch {epoch}"


def read_committed(client: Client, partition: int) -> str:
    """Describes the last stable offset and the aborted transactions."""
    def fetched(data: bytes) -> tuple[int, int, set[tuple[int, int]], bytes]:
        reader = Reader(data)
        _ = reader.take("ii"), reader.string()
        _, _, error, _, stable, count = reader.take("iihqqi")
        return error, stable, {reader.take("qq") for _ in range(count)}, wire.fetched(data)[2]
    offset, aborted = 0, set()
    while offset is not None:
        body = bytearray(wire.fetch_body(TOPIC, offset, partition, wait=0))
        # The isolation level.
        body[16] = 1
        stable, found, records = client.succeed(wire.FETCH, 4, bytes(body), fetched)
        offset, aborted = wire.next_offset(records), aborted | found
    return f"stable {TOPIC}-{partition} {stable} aborted {sorted(aborted)}"


def join(client: Client, member: str) -> None:
    """Joins the group of the consumer protocol. The member never leaves."""
    topics = uvarint(2) + compact(TOPIC)
    body = compact(GROUP) + compact(member) + struct.pack(">ibbi", 0, 0, 0, FOREVER_MS) + topics + b"\0\0\1\0"
    client.succeed(CONSUMER_GROUP_HEARTBEAT, 1, body, lambda data: CompactReader(data).with_error(), flexible=True)


def assignment(reader: CompactReader) -> str:
    topics = []
    for _ in reader.items():
        reader.skip(16)
        topics.append(f"{reader.string()}{sorted(reader.take('i') for _ in reader.items())}")
        reader.skip(1)
    reader.skip(1)
    return ",".join(topics)


def members(client: Client) -> Iterator[str]:
    [reader] = client.succeed(CONSUMER_GROUP_DESCRIBE, 0, uvarint(2) + compact(GROUP) + b"\0\0", only_entry, flexible=True)
    _, _, state, epochs, assignor = reader.string(), reader.string(), reader.string(), reader.take("ii"), reader.string()
    yield f"consumer-group {GROUP} {state} epochs {epochs} {assignor}"
    for _ in reader.items():
        member, _, _, epoch, _, _ = reader.string(), reader.string(), reader.string(), reader.take("i"), reader.string(), reader.string()
        topics, _ = [reader.string() for _ in reader.items()], reader.string()
        yield f"member {GROUP} {member} epoch {epoch} of {topics} has {assignment(reader)} target {assignment(reader)}"
        reader.skip(1)


def salted_password(user: str, mechanism: int, salt: bytes, iterations: int) -> bytes:
    return hashlib.pbkdf2_hmac(MECHANISMS[mechanism], f"password of {user}".encode(), salt, iterations)


def add_user(client: Client, user: str, mechanism: int, iterations: int) -> None:
    def altered(data: bytes) -> tuple[int, CompactReader]:
        reader = CompactReader(data)
        _ = reader.items(), reader.string()
        return reader.with_error()
    salt = f"salt of {user}".encode()
    entry = compact(user) + struct.pack(">bi", mechanism, iterations) + compact(salt)
    entry += compact(salted_password(user, mechanism, salt, iterations))
    client.succeed(ALTER_USERS, 0, compact_array([]) + compact_array([entry]) + b"\0", altered, flexible=True)


def log_in(port: int, user: str, mechanism: int) -> None:
    """Only this shows that the broker has the keys of a user."""
    name = MECHANISMS[mechanism]
    with Connection(port) as connection:
        def exchange(message: str) -> str:
            reader = Reader(connection.call(SASL_AUTHENTICATE, 0, struct.pack(">i", len(message)) + message.encode()))
            error, reason = reader.take("h"), reader.string()
            expect(error == 0, f"{user} cannot log in: {reason}")
            return reader.take(f"{reader.take('i')}s").decode()
        connection.call(SASL_HANDSHAKE, 1, string(f"SCRAM-SHA-{name.removeprefix('sha')}"))
        first = f"n={user},r=nonce"
        challenge = exchange(f"n,,{first}")
        fields = dict(field.split("=", 1) for field in challenge.split(","))
        key = hmac.digest(salted_password(user, mechanism, base64.b64decode(fields["s"]), int(fields["i"])), b"Client Key", name)
        last = f"c=biws,r={fields['r']}"
        signature = hmac.digest(hashlib.new(name, key).digest(), f"{first},{challenge},{last}".encode(), name)
        exchange(f"{last},p={base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True))).decode()}")


def users(client: Client, sasl_port: int) -> Iterator[str]:
    [reader] = client.succeed(DESCRIBE_USERS, 0, b"\0\0", lambda data: CompactReader(data).with_error(), flexible=True)
    reader.string()
    for _ in reader.items():
        user, _, _ = reader.string(), reader.take("h"), reader.string()
        for _ in reader.items():
            mechanism, iterations, _ = reader.take("bib")
            log_in(sasl_port, user, mechanism)
            yield f"user {user} {MECHANISMS[mechanism]} {iterations}"
        reader.skip(1)


def add_acl(client: Client, resource: bytes, user: str, host: str, operation: int, permission: int) -> None:
    entry = resource + string(f"User:{user}") + string(host) + bytes([operation, permission])
    client.succeed(CREATE_ACLS, 1, array([entry]), error_of_entry)


def acls(client: Client) -> Iterator[str]:
    [reader] = client.succeed(DESCRIBE_ACLS, 1, b"\1" + NULL + b"\1" + NULL + NULL + b"\1\1", first_error)
    reader.string()
    for _ in range(reader.take("i")):
        resource = f"{reader.take('b')} {reader.string()} {reader.take('b')}"
        for _ in range(reader.take("i")):
            yield f"acl {resource} {reader.string()} {reader.string()} {reader.take('bb')}"


def set_quota(client: Client, entity: dict[str, str | None], key: str, value: float) -> None:
    names = array([string(kind) + (NULL if name is None else string(name)) for kind, name in entity.items()])
    client.succeed(ALTER_QUOTAS, 0, array([names + array([string(key) + struct.pack(">d?", value, False)])]) + b"\0", error_of_entry)


def quotas(client: Client) -> Iterator[str]:
    [reader] = client.succeed(DESCRIBE_QUOTAS, 0, array([]) + b"\0", first_error)
    reader.string()
    for _ in range(reader.take("i")):
        entity = ",".join(sorted(f"{reader.string()}={reader.string()}" for _ in range(reader.take("i"))))
        for _ in range(reader.take("i")):
            yield f"quota {entity} {reader.string()}={reader.take('d')}"


def describe(client: Client, sasl_port: int) -> list[str]:
    return [*transactions(client), read_committed(client, 0), read_committed(client, 1), *members(client), *users(client, sasl_port),
            *acls(client), *quotas(client)]


def write_first_run(client: Client) -> None:
    client.create(TOPIC, 2)
    transaction(client, "committed-early", 1, commits=True)
    transaction(client, "aborted-early", 2, commits=False)
    join(client, "early")
    add_user(client, "alice", 1, 4096)
    # She may read a topic.
    add_acl(client, b"\2" + string("orders") + b"\3", "alice", "*", 3, 3)
    set_quota(client, {"user": "alice"}, "producer_byte_rate", 1e6)


def write_second_run(client: Client) -> None:
    transaction(client, "committed-late", 3, commits=True)
    transaction(client, "aborted-late", 4, commits=False)
    transaction(client, "open", 5, commits=None)
    expect(transaction_state(client, "open")[2] > STAMP - 365 * 86_400_000, "the broker's clock is not in the future")
    join(client, "late")
    add_user(client, "bob", 2, 8192)
    # From one host, he may not read groups with a prefix.
    add_acl(client, b"\3" + string("mod") + b"\4", "bob", "127.0.0.2", 3, 2)
    set_quota(client, {"user": "bob", "client-id": "reports"}, "consumer_byte_rate", 2e6)
    set_quota(client, {"user": None}, "controller_mutation_rate", 500)


def commit_open_transaction(client: Client) -> None:
    """Commits the transaction that the release has begun, unless that has happened. Its records and its offset become visible."""
    if transaction_state(client, "open")[0] == "Ongoing":
        end_transaction(client, "open", commits=True)
    for partition in range(2):
        _, end, _ = client.read(TOPIC, partition)
        expect((line := read_committed(client, partition)).split()[2] == str(end), f"{line}, but the partition ends at {end}")
    expect(f"committed open {TOPIC}-0 5 by-open" in client.groups(), "the offset of the transaction is not committed")
