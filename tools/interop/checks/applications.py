"""Applications that run while brokers fail or are replaced, with their input and their exact results."""

import json
import signal
import threading
from pathlib import Path

import kafka_node
import provision
from check import Context, expect
from client import SMALL_JVM

from . import confluent
from .idempotent_producers import Process
from .sigkill import RECONNECT

PARTITIONS = 4
# Nothing waits this long unless it has failed.
WAIT_SECONDS = 120
VERIFIABLE_CONSUMER = "org.apache.kafka.tools.VerifiableConsumer"


def java_application(name, *arguments, version=provision.KAFKA_VERSION):
    """Returns the command line of an application in `applications/`."""
    command = kafka_node.java(name, *arguments, options=SMALL_JVM, jars=provision.kafka(version))
    command[command.index("-cp") + 1] += f":{provision.APPLICATIONS}:{provision.streams(version)}/*"
    return command


def expect_running(client):
    expect(client.process.poll() is None, f"{client.name} exited with {client.process.returncode}; {client.output_tail()}")


class Numbers(threading.Thread):
    """Creates a topic and writes 0, 1, 2 and so on to its partitions in turn, each exactly once."""

    partitions, pause_seconds, value = PARTITIONS, 0.005, str

    def __init__(self, context, topic, replicas=1):
        super().__init__(daemon=True)
        from confluent_kafka import Producer
        confluent.create(context, topic, self.partitions, replicas=replicas)
        self.topic, self.count, self.failed, self.done = topic, 0, [], threading.Event()
        # A broker that becomes the leader between two pipelined batches rejects the second one as out of order. librdkafka then sends
        # the first one again with a new epoch, which duplicates it if the previous leader has replicated it.
        self.client = Producer({"bootstrap.servers": context.bootstrap, "enable.idempotence": True, "max.in.flight": 1,
                                **confluent.QUIET, **RECONNECT})
        self.send()
        self.start()

    def send(self):
        self.client.produce(self.topic, self.value(self.count), key="number", partition=self.count % self.partitions,
                            callback=lambda error, _: self.failed.append(str(error)) if error else None)
        self.count += 1

    def run(self):
        while not self.done.wait(self.pause_seconds):
            self.send()
            self.client.poll(0)

    def finish(self):
        """Returns how many numbers there are."""
        self.done.set()
        self.join()
        expect(self.client.flush(WAIT_SECONDS) == 0 and not self.failed, f"{self.topic}: {self.failed[:1] or 'records are left'}")
        return self.count


class Output:
    """Creates a topic and follows its committed records, as they become visible."""

    def __init__(self, context, topic, replicas=1):
        from confluent_kafka import TopicPartition
        confluent.create(context, topic, PARTITIONS, replicas=replicas)
        self.context, self.topic, self.values = context, topic, [[] for _ in range(PARTITIONS)]
        self.reader = confluent.consumer(context, f"{topic}-follower", **RECONNECT, **{"fetch.wait.max.ms": 50})
        self.reader.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])

    def count(self):
        for message in self.reader.consume(10_000, 0):
            if not message.error():
                self.values[message.partition()].append(message.value().decode())
        return sum(map(len, self.values))

    def wait_for(self, count, writer, what):
        def is_reached():
            expect_running(writer)
            return self.count() >= count

        confluent.until(is_reached, lambda: f"{what}: {self.count()} of {count} records in {self.topic}; {writer.output_tail()}",
                        WAIT_SECONDS)

    def finish(self):
        """Expects that a new reader gets the same records. Returns them by partition."""
        self.reader.close()
        again = confluent.read_partitions(self.context, self.topic, PARTITIONS)
        expect([[value.decode() for _, value in records] for records in again] == self.values,
               f"{self.topic}: the partitions had {list(map(len, self.values))} committed records, and now {list(map(len, again))}")
        return self.values


def expect_sequence(what, found, wanted):
    at = next((at for at, (left, right) in enumerate(zip(found, wanted)) if left != right), min(len(found), len(wanted)))
    expect(found == wanted, f"{what}: from position {at} on {found[at:at + 3]}, expected {wanted[at:at + 3]}")


def expect_numbers(context, numbers):
    """Ends the producer, and expects each of its numbers once and in order."""
    count = numbers.finish()
    for partition, records in enumerate(confluent.read_partitions(context, numbers.topic, PARTITIONS)):
        expect_sequence(f"partition {partition}", [int(value) for _, value in records], list(range(partition, count, PARTITIONS)))
    context.note(f"{count} records")


def streams_protocol(context: Context) -> list[Path]:
    """The options with which `StreamsCounter` forms a streams group."""
    file = context.work / "streams-protocol.properties"
    file.write_text("group.protocol=streams\n")
    return [file]


class StreamsCounter:
    """`StreamsCounter.java`, which reads the topic of `numbers`. `options` are its optional arguments."""

    def __init__(self, context, numbers, replicas=1, options=()):
        self.context, self.numbers, self.options, self.output = context, numbers, options, Output(context, "totals", replicas)
        self.client = self.start_instance("streams")

    def start_instance(self, name: str, version: str = provision.KAFKA_VERSION) -> Process:
        arguments = (self.context.bootstrap, self.numbers.topic, "totals", self.context.work / f"{name}-state", *self.options)
        return Process(self.context, name, java_application("StreamsCounter", *arguments, version=version))

    def wait_for_progress(self, what):
        """Waits for as many results as there are numbers now."""
        self.output.wait_for(self.numbers.count, self.client, what)

    def finish(self):
        """Expects that every number was counted and added exactly once."""
        count = self.numbers.finish()
        self.wait_for_progress("end")
        self.client.stop(signal.SIGTERM)
        totals = [tuple(map(int, value.split())) for values in self.output.finish() for value in values]
        for digit in range(10):
            own, numbers = [total for total in totals if total[0] == digit], range(digit, count, 10)
            expect_sequence(f"counts of digit {digit}", [total[1] for total in own], list(range(1, len(numbers) + 1)))
            sums = [total[2] for total in own]
            added = sorted(after - before for before, after in zip([0, *sums], sums))
            expect_sequence(f"numbers added for digit {digit}", added, list(numbers))
        return count


class RdkafkaMember(threading.Thread):
    """A member of a group that commits automatically. `assigned` has its partitions, and `seen` the numbers that it has read."""

    def __init__(self, context, group, topic, protocol):
        super().__init__(daemon=True, name=f"librdkafka-{protocol}")
        from confluent_kafka import Consumer
        self.assigned, self.seen, self.errors, self.done = set(), set(), [], threading.Event()
        self.client = Consumer({"bootstrap.servers": context.bootstrap, "group.id": group, "group.protocol": protocol, **RECONNECT,
                                "auto.offset.reset": "earliest", "client.id": self.name, "fetch.wait.max.ms": 50,
                                **({"heartbeat.interval.ms": 200} if protocol == "classic" else {})})
        self.client.subscribe([topic])
        self.start()

    def run(self):
        while not self.done.is_set():
            for message in self.client.consume(1000, 0.05):
                if not message.error():
                    self.seen.add(int(message.value()))
                elif message.error().fatal():
                    self.errors.append(str(message.error()))
            self.assigned = {each.partition for each in self.client.assignment()}
        self.client.close()

    def update(self):
        expect(not self.errors and self.is_alive(), f"{self.name} has failed: {self.errors[:1]}")

    def close(self):
        self.update()
        self.done.set()
        self.join()


class JavaMember:
    """The same with Kafka's VerifiableConsumer."""

    def __init__(self, context, group, topic, protocol):
        self.name, self.assigned, self.seen, self.lines_read = f"java-{protocol}", set(), set(), 0
        file = context.work / f"{self.name}.properties"
        file.write_text(f"client.id={self.name}\n" + ("heartbeat.interval.ms=200\n" if protocol == "classic" else ""))
        self.client = Process(context, self.name, kafka_node.java(
            VERIFIABLE_CONSUMER, "--bootstrap-server", context.bootstrap, "--topic", topic, "--group-id", group, "--verbose",
            "--group-protocol", protocol, "--enable-autocommit", "--command-config", file, options=SMALL_JVM))

    def read_events(self):
        # The last line may be incomplete.
        lines = self.client.out.read_text().split("\n")[self.lines_read:-1]
        self.lines_read += len(lines)
        for event in map(json.loads, lines):
            partitions = {each["partition"] for each in event.get("partitions", ())}
            if event["name"] == "record_data":
                self.seen.add(int(event["value"]))
            elif event["name"] == "partitions_assigned":
                self.assigned |= partitions
            elif event["name"] == "partitions_revoked":
                self.assigned -= partitions

    def update(self):
        expect_running(self.client)
        self.read_events()

    def close(self):
        expect_running(self.client)
        self.client.stop(signal.SIGTERM)
        self.read_events()


class Group:
    """A consumer group whose members read the topic of `numbers`."""

    def __init__(self, context, name, numbers):
        self.context, self.name, self.numbers = context, name, numbers
        self.members, self.former = [], []

    def join(self, kind, protocol):
        self.members.append(kind(self.context, self.name, self.numbers.topic, protocol))
        return self.members[-1]

    def leave(self, member):
        member.close()
        self.members.remove(member)
        self.former.append(member)

    def ask(self, request):
        """Repeats a request of an admin client until it succeeds. Each attempt has a new client, because an idle one does not notice
        that the coordinator has moved."""
        from confluent_kafka import KafkaException
        errors = []

        def attempt():
            admin = confluent.admin(self.context)
            try:
                return request(admin)[self.name].result()
            except KafkaException as error:
                errors.append(error)

        return confluent.until(attempt, lambda: f"{self.name}: {errors[-1]}", WAIT_SECONDS)

    def describe(self):
        return self.ask(lambda admin: admin.describe_consumer_groups([self.name], request_timeout=20))

    def wait_until_stable(self, protocol):
        """Waits until the members have divided the partitions, the coordinator agrees, and the group has this protocol."""
        def states():
            for member in self.members:
                member.update()
            own = {member.name: sorted(member.assigned) for member in self.members}
            if not all(own.values()) or sorted(partition for each in own.values() for partition in each) != list(range(PARTITIONS)):
                return own, None
            group = self.describe()
            described = {each.client_id: sorted(at.partition for at in each.assignment.topic_partitions) for each in group.members}
            return own, (group.type.name.lower(), group.state.name, described)

        def is_stable():
            own, described = states()
            return described == (protocol, "STABLE", own)

        confluent.until(is_stable, lambda: f"{self.name} does not become a stable {protocol} group: {states()}", WAIT_SECONDS)

    def wait_for_progress(self, what):
        """Waits until the members have read all numbers that there are now."""
        wanted = set(range(self.numbers.count))

        def missing():
            for member in self.members:
                member.update()
            return wanted.difference(*(member.seen.copy() for member in self.members + self.former))

        confluent.until(lambda: not missing(), lambda: f"{what}: {self.name} has not read {sorted(missing())[:5]}", WAIT_SECONDS)

    def finish(self):
        """Expects that no number is lost, and that the members commit the end of the topic when they leave."""
        from confluent_kafka import ConsumerGroupTopicPartitions
        count = self.numbers.finish()
        self.wait_for_progress("end")
        for member in list(self.members):
            self.leave(member)
        offsets = self.ask(lambda admin: admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(self.name)], request_timeout=20))
        committed = sum(each.offset for each in offsets.topic_partitions)
        expect(committed == count, f"{self.name} has committed {committed} of {count} records")
