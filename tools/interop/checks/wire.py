"""A minimal implementation of the Kafka protocol that can also send malformed requests."""

import gzip
import socket
import struct
import time
from collections import namedtuple

PRODUCE, FETCH, LIST_OFFSETS, METADATA, INIT_PRODUCER_ID, API_VERSIONS, CREATE_TOPICS = 0, 1, 2, 3, 22, 18, 19
OFFSET_COMMIT, FIND_COORDINATOR, DELETE_TOPICS, DELETE_RECORDS = 8, 10, 20, 21


def string(text):
    data = text if isinstance(text, bytes) else text.encode()
    return struct.pack(">h", len(data)) + data


def compact(text):
    data = text if isinstance(text, bytes) else text.encode()
    return uvarint(len(data) + 1) + data


def array(items):
    return struct.pack(">i", len(items)) + b"".join(items)


def uvarint(number):
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


def varint(number):
    return uvarint((number << 1) ^ (number >> 63))


def request(key, version, body=b"", correlation=1, flexible=False, client=string("wire")):
    """A request frame, including its length prefix."""
    header = struct.pack(">hhi", key, version, correlation) + client + (b"\0" if flexible else b"")
    return struct.pack(">i", len(header + body)) + header + body


class Connection:
    """A TCP connection that exchanges request and response frames."""

    def __init__(self, port, seconds=10, host="127.0.0.1"):
        self.socket = socket.create_connection((host, port), timeout=seconds)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def send(self, data):
        self.socket.sendall(data)

    def exactly(self, count):
        data = bytearray()
        while len(data) < count:
            chunk = self.socket.recv(count - len(data))
            if not chunk:
                raise ConnectionError("the broker closed the connection")
            data += chunk
        return bytes(data)

    def receive(self):
        """Receives a response. Returns its correlation id and the bytes after it."""
        frame = self.exactly(struct.unpack(">i", self.exactly(4))[0])
        return struct.unpack(">i", frame[:4])[0], frame[4:]

    def call(self, *arguments, **options):
        """Sends a request and returns the body of its response."""
        self.send(request(*arguments, **options))
        return self.receive()[1]

    def outcome(self, seconds=5):
        """Returns how the broker reacted within this time: `closed`, `response` or `nothing`."""
        self.socket.settimeout(seconds)
        try:
            return "response" if self.socket.recv(1) else "closed"
        except TimeoutError:
            return "nothing"
        except OSError:
            return "closed"

    def close(self):
        self.socket.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


class Reader:
    """Reads the fields of a response in order."""

    def __init__(self, data):
        self.data, self.at = data, 0

    def take(self, form):
        values = struct.unpack_from(">" + form, self.data, self.at)
        self.at += struct.calcsize(">" + form)
        return values[0] if len(values) == 1 else values

    def string(self):
        length = self.take("h")
        if length < 0:
            return None
        self.at += length
        return self.data[self.at - length:self.at].decode()

    def skip(self, count):
        self.at += count


_CRC = []
for _byte in range(256):
    _value = _byte
    for _ in range(8):
        _value = (_value >> 1) ^ (0x82F63B78 if _value & 1 else 0)
    _CRC.append(_value)


def crc32c(data):
    value = 0xFFFFFFFF
    for byte in data:
        value = _CRC[(value ^ byte) & 0xFF] ^ (value >> 8)
    return value ^ 0xFFFFFFFF


def record(delta, value, time_delta=0):
    body = b"\0" + varint(time_delta) + varint(delta) + varint(-1) + varint(len(value)) + value + varint(0)
    return varint(len(body)) + body


def batch(values, producer=-1, epoch=-1, sequence=-1, magic=2, attributes=0, count=None, crc=None, length=None,
          last_delta=None, stamp=None, stamps=None, deltas=None):
    """A record batch (magic 2). All records have the timestamp `stamp`, by default the current time, or each has its own
    from `stamps`. The other arguments override fields with wrong values."""
    stamp = int(time.time() * 1000) if stamp is None else stamp
    stamps = stamps or [stamp] * max(len(values), 1)
    deltas = deltas or range(len(values))
    records = b"".join(record(at, value, own - stamps[0]) for at, value, own in zip(deltas, values, stamps))
    number = len(values) if count is None else count
    delta = len(values) - 1 if last_delta is None else last_delta
    checked = struct.pack(">hiqqqhii", attributes, delta, stamps[0], max(stamps), producer, epoch, sequence, number) + records
    sum_ = crc32c(checked) if crc is None else crc
    size = 9 + len(checked) if length is None else length
    return struct.pack(">qiibI", 0, size, -1, magic, sum_) + checked


def compress(data):
    """The same batch with gzip."""
    attributes = struct.unpack_from(">h", data, 21)[0] | 1
    checked = struct.pack(">h", attributes) + data[23:61] + gzip.compress(data[61:])
    return data[:8] + struct.pack(">iibI", 9 + len(checked), -1, 2, crc32c(checked)) + checked


BatchHeader = namedtuple("BatchHeader", "codec producer sequence count")


def batch_headers(records):
    """The headers of consecutive batches."""
    at, headers = 0, []
    while at < len(records):
        attributes, _, _, _, producer, _, sequence, count = struct.unpack_from(">hiqqqhii", records, at + 21)
        headers.append(BatchHeader(attributes & 7, producer, sequence, count))
        at += 12 + struct.unpack_from(">i", records, at + 8)[0]
    return headers


def create_topic(name, partitions=1, factor=1, configs=()):
    """The body of CreateTopics v4."""
    settings = array([string(key) + string(text) for key, text in configs])
    topic = string(name) + struct.pack(">ih", partitions, factor) + array([]) + settings
    return array([topic]) + struct.pack(">i?", 10_000, False)


def created(data):
    """The error code of the one topic of a CreateTopics v4 response."""
    reader = Reader(data)
    reader.take("ii")
    reader.string()
    return reader.take("h")


def deleted_topic(data):
    """The error code of the one topic of a DeleteTopics v1 response."""
    reader = Reader(data)
    reader.take("ii")
    reader.string()
    return reader.take("h")


def describe_topic_body(topic):
    """The body of Metadata v4 for one topic, which is created if it is missing."""
    return array([string(topic)]) + b"\1"


def described_topic(data):
    """The error code, name and number of partitions of the one topic of a Metadata v4 response."""
    reader = Reader(data)
    _, brokers = reader.take("ii")
    for _ in range(brokers):
        reader.take("i")
        reader.string()
        reader.take("i")
        reader.string()
    reader.string()
    _, _, error = reader.take("iih")
    name = reader.string()
    return error, name, reader.take("bi")[1]


def produce_body(topic, records, partition=0, acks=-1):
    """The body of Produce v3 to v8."""
    data = struct.pack(">i", len(records)) + records
    return (struct.pack(">h", -1) + struct.pack(">hi", acks, 10_000)
            + array([string(topic) + array([struct.pack(">i", partition) + data])]))


def produced(data):
    """The error code and base offset of the one partition of a Produce v3 to v8 response."""
    reader = Reader(data)
    reader.take("i")
    reader.string()
    return reader.take("iihq")[2:]


def earliest(connection, topic, partition=0):
    """The first offset of a partition, by ListOffsets v1."""
    partition_body = struct.pack(">iq", partition, -2)
    body = struct.pack(">i", -1) + array([string(topic) + array([partition_body])])
    reader = Reader(connection.call(LIST_OFFSETS, 1, body))
    reader.take("i")
    reader.string()
    return reader.take("iihqq")[4]


def list_offsets_body(topic, timestamp, partition=0):
    """The body of ListOffsets v7, for one partition."""
    partitions = uvarint(2) + struct.pack(">iiq", partition, -1, timestamp) + b"\0"
    return struct.pack(">ib", -1, 0) + uvarint(2) + compact(topic) + partitions + b"\0\0"


def listed_offset(data):
    """The error code, timestamp and offset of the one partition of a ListOffsets v7 response."""
    reader = Reader(data)
    reader.take("bib")
    reader.skip(reader.take("b") - 1)
    return reader.take("bihqq")[2:]


def delete_records_body(topic, before, partition=0):
    """The body of DeleteRecords v1, for one partition."""
    return array([string(topic) + array([struct.pack(">iq", partition, before)])]) + struct.pack(">i", 10_000)


def deleted_records(data):
    """The error code and log start offset of the one partition of a DeleteRecords v1 response."""
    reader = Reader(data)
    reader.take("ii")
    reader.string()
    _, _, start, error = reader.take("iiqh")
    return error, start


def next_offset(records):
    """Returns the offset after the last complete batch, or None if there is none."""
    at, offset = 0, None
    while at + 61 <= len(records):
        base, length = struct.unpack_from(">qi", records, at)
        if at + 12 + length > len(records):
            break
        offset = base + struct.unpack_from(">i", records, at + 23)[0] + 1
        at += 12 + length
    return offset


def fetch_body(topic, offset, partition=0, **limits):
    """The body of Fetch v4 for one partition."""
    return fetch_topics_body([(topic, offset)], partition, **limits)


def fetch_topics_body(positions, partition=0, wait=500, min_bytes=1, max_bytes=1 << 20, partition_max_bytes=1 << 20):
    """The body of Fetch v4 for one partition of several topics. `positions` are pairs of a topic and an offset."""
    topics = [string(topic) + array([struct.pack(">iqi", partition, offset, partition_max_bytes)]) for topic, offset in positions]
    return struct.pack(">iiiib", -1, wait, min_bytes, max_bytes, 0) + array(topics)


def fetched(data):
    """The error code, high watermark and record bytes of the one partition of a Fetch v4 response."""
    reader = Reader(data)
    reader.take("ii")
    return _fetched_topic(reader)


def fetched_topics(data):
    """The error code and record bytes of each topic of a Fetch v4 response, which has one partition of each."""
    reader = Reader(data)
    _, count = reader.take("ii")
    return [_fetched_topic(reader)[::2] for _ in range(count)]


def _fetched_topic(reader):
    reader.string()
    _, _, error, high, _ = reader.take("iihqq")
    aborted = reader.take("i")
    reader.skip(16 * max(aborted, 0))
    size = max(reader.take("i"), 0)
    reader.skip(size)
    return error, high, reader.data[reader.at - size:reader.at]
