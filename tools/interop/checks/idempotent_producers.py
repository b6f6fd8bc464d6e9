"""Idempotent producers that retry across broker restarts: Apache Kafka's Java client and `millrace-bench verify`."""

import json
import signal
import subprocess

import kafka_node
import target as targets
from check import Failed, expect
from client import SMALL_JVM
from . import confluent

VERIFIABLE = "org.apache.kafka.tools.VerifiableProducer"
# SIGTERM closes the producer from another thread, so the client itself can refuse the last record.
CLOSED = ("Producer closed while send in progress", "Cannot perform operation after producer has been closed")
# With its default settings, VerifiableProducer would fail during the first restart.
PRODUCER_CONFIG = """\
enable.idempotence=true
retries=2147483647
delivery.timeout.ms=600000
request.timeout.ms=10000
retry.backoff.ms=20
retry.backoff.max.ms=200
reconnect.backoff.ms=20
reconnect.backoff.max.ms=200
batch.size=2048
linger.ms=2
"""


class Process:
    """A client process whose output goes to files."""

    def __init__(self, context, name, command):
        self.name, self.out, self.errors = name, context.work / f"{name}.out", context.work / f"{name}.err"
        with open(self.out, "wb") as out, open(self.errors, "wb") as errors:
            self.process = subprocess.Popen([str(part) for part in command], stdin=subprocess.DEVNULL, stdout=out,
                                            stderr=errors)

    def lines(self):
        return self.out.read_text(errors="replace").splitlines()

    def stop(self, signal_number, seconds=120):
        """Sends a signal and waits until the client has finished its requests. Returns the exit code."""
        if self.process.poll() is None:
            self.process.send_signal(signal_number)
        try:
            return self.process.wait(seconds)
        except subprocess.TimeoutExpired:
            self.process.kill()
            raise Failed(f"{self.name} did not exit within {seconds} s; {self.output_tail()}") from None

    def output_tail(self):
        return f"output: {self.lines()[-3:]}, errors: {self.errors.read_text(errors='replace')[-800:]}"


class JavaProducer:
    """Kafka's VerifiableProducer. It sends numbers and prints partition and offset of each acknowledged one."""

    def __init__(self, context, topic, partitions, rate=500):
        self.context, self.topic, self.partitions = context, topic, partitions
        file = context.work / "java.properties"
        file.write_text(PRODUCER_CONFIG)
        line = kafka_node.java(VERIFIABLE, "--bootstrap-server", context.bootstrap, "--topic", topic, "--acks", "-1",
                               "--throughput", rate, "--command-config", file, options=SMALL_JVM)
        self.client = Process(context, "java", line)

    def wait_for_all_partitions(self):
        """Waits for an acknowledgement in each partition. If a leader changed before, a batch could overtake the first one, which
        would then be rejected forever (KAFKA-15591, see docs/concepts/durability.md)."""
        def reached():
            return {json.loads(line).get("partition") for line in self.client.lines() if line.startswith("{") and line.endswith("}")}

        confluent.until(lambda: reached() >= set(range(self.partitions)), "java did not write to every partition", seconds=120)

    def finish(self):
        """Stops the producer and expects that every record was acknowledged."""
        code = self.client.stop(signal.SIGTERM)
        expect(code in (0, 143), f"java: exit code {code}; {self.client.output_tail()}")
        events = [json.loads(line) for line in self.client.lines() if line.startswith("{")]
        last = max((int(event["value"]) for event in events if "value" in event), default=0)
        failed = [event for event in events if event["name"] == "producer_send_error"
                  and not (int(event["value"]) == last and event["message"] in CLOSED)]
        expect(not failed, f"java: {len(failed)} sends failed, the first: {failed[:1]}")
        self.acked = {int(event["value"]): (event["partition"], event["offset"])
                      for event in events if event["name"] == "producer_send_success"}

    def verify(self):
        """Reads the topic back. Returns a description of each problem."""
        found, problems = {}, []
        for partition, records in enumerate(confluent.read_partitions(self.context, self.topic, self.partitions)):
            last = -1
            for offset, data in records:
                number = int(data)
                if number in found:
                    problems.append(f"java: duplicate: {number} at {found[number]} and {partition}@{offset}")
                if number < last:
                    problems.append(f"java: out of order: {number} at {partition}@{offset} follows {last}")
                found[number], last = (partition, offset), number
        for number, at in self.acked.items():
            if found.get(number) != at:
                problems.append(f"java: {number} was acknowledged at {at}, is at {found.get(number, 'no offset: lost')}")
        # The producer exits only after every record was acknowledged, so there are no others.
        problems += [f"java: phantom: {number} at {at}" for number, at in found.items() if number not in self.acked]
        return problems


class Verifier:
    """`millrace-bench verify`, which verifies its own records."""

    def __init__(self, context, topic, partitions):
        bench = targets.Millrace.binary.with_name("millrace-bench")
        state_file = context.work / "verify.json"
        self.client = Process(context, "verify", [
            bench, "verify", "--bootstrap", context.bootstrap, "--topic", topic, "--partitions", partitions,
            "--rate", "1k", "--duration", "24h", "--retry-timeout", "120s", "--state-file", state_file])
        # It creates its topic, so the broker must be up until it starts to write.
        confluent.until(state_file.exists, "verify did not start to write", seconds=30)

    def finish(self):
        """Interrupts the writing. The command then reads all records back."""
        code = self.client.stop(signal.SIGINT)
        lines = self.client.lines()
        # 4: interrupted, without violations.
        expect(code == 4 and "no violations" in lines, f"verify: exit code {code}; {self.client.output_tail()}")
        [summary] = [line for line in lines if "records acknowledged" in line and line.startswith("topic")]
        self.acked = int(summary.split(" partitions: ")[1].split()[0])
