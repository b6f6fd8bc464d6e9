"""Keeps track of sent, acknowledged and consumed records, and compares them with the content of the topic."""

import threading
import zlib


def value(partition, number, padding):
    """A record value: partition, number, padding and a checksum."""
    body = f"{partition} {number} ".encode() + padding
    return body + b"%08x" % zlib.crc32(body)


def parse(data):
    """Returns partition and number of a record value, or None if it is corrupt."""
    body, checksum = data[:-8], data[-8:]
    if checksum != b"%08x" % zlib.crc32(body):
        return None
    partition, number, _ = body.split(b" ", 2)
    return int(partition), int(number)


class ExpectedState:
    """The expected state of a topic. The records of each partition are numbered consecutively."""

    def __init__(self, partitions):
        self.lock = threading.Lock()
        self.sent = [0] * partitions
        self.acked = [{} for _ in range(partitions)]
        self.consumed = [{} for _ in range(partitions)]
        self.commits = {}
        self.problems = []

    def problem(self, text):
        with self.lock:
            if len(self.problems) < 10:
                self.problems.append(text)

    def next_number(self, partition):
        number = self.sent[partition]
        self.sent[partition] += 1
        return number

    def delivered(self, error, message, number):
        if error:
            self.problem(f"delivery of {message.partition()}/{number} failed: {error}")
        else:
            self.acked[message.partition()][number] = message.offset()

    def count(self):
        """Returns the number of acknowledged records."""
        return sum(map(len, self.acked))

    def consume(self, message):
        """Remembers a consumed record. The same offset must return the same record after every restart."""
        found = parse(message.value())
        if found is None or found[0] != message.partition():
            self.problem(f"corrupt record at {message.partition()}@{message.offset()}")
            return
        before = self.consumed[message.partition()].setdefault(message.offset(), found[1])
        if before != found[1]:
            self.problem(f"{message.partition()}@{message.offset()} was {before}, then {found[1]}")

    def verify(self, partition, records):
        """Compares the content of a partition, as (offset, value) pairs, with the expected state."""
        numbers = {}
        last = -1
        for offset, data in records:
            found = parse(data)
            if found is None or found[0] != partition:
                self.problem(f"corrupt record at {partition}@{offset}")
                continue
            number = found[1]
            if number in numbers:
                self.problem(f"duplicate: {partition}/{number} at {numbers[number]} and {offset}")
            if number < last:
                self.problem(f"out of order: {partition}/{number} at {offset} follows {last}")
            if number >= self.sent[partition]:
                self.problem(f"phantom: {partition}/{number} at {offset} was never sent")
            numbers[number], last = offset, number
        at = {offset: number for number, offset in numbers.items()}
        for number, offset in self.acked[partition].items():
            if number not in numbers:
                self.problem(f"lost: {partition}/{number} was acknowledged at {offset}")
            # librdkafka reports no offset if it concludes from the success of a later batch that this one was stored.
            elif offset is not None and 0 <= offset != numbers[number]:
                self.problem(f"moved: {partition}/{number} from {offset} to {numbers[number]}")
        for offset, number in self.consumed[partition].items():
            if at.get(offset) != number:
                self.problem(f"changed: {partition}@{offset} was consumed as {number}, is {at.get(offset)} now")
        return len(numbers)
