"""Archives the classes of Kafka's broker and of its tools in the format of the JVM (class data sharing), so that they start faster."""

import subprocess
import tempfile
from pathlib import Path

import client
import kafka_node
import provision

TOOLS = "org.apache.kafka.tools"
QUICK_JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


def typical_commands(bootstrap: str, records: Path) -> str:
    """The input of `KafkaTools` that loads the classes which most checks need, in the tools and in the broker."""
    commands = [
        f"{TOOLS}.TopicCommand --create --topic t",
        f"{TOOLS}.TopicCommand --describe",
        f"{TOOLS}.ConsoleProducer --topic t <{records}",
        f"{TOOLS}.consumer.ConsoleConsumer --topic t --group g --from-beginning --max-messages 1",
        f"{TOOLS}.consumer.group.ConsumerGroupCommand --describe --group g",
        f"{TOOLS}.GetOffsetShell --topic t",
        "kafka.admin.ConfigCommand --describe --entity-type topics --entity-name t",
    ]
    return "".join("\t".join([main, "--bootstrap-server", bootstrap, *rest]) + "\n" for main, *rest in map(str.split, commands))


def create() -> None:
    port = kafka_node.free_port()
    settings = {"offsets.topic.num.partitions": "1", "group.initial.rebalance.delay.ms": "0"}
    with tempfile.TemporaryDirectory() as work:
        records = Path(work, "records")
        records.write_text("a record\n")
        file = kafka_node.prepare(Path(work, "data"), port, kafka_node.free_port(), settings)
        broker = subprocess.Popen(kafka_node.java("kafka.Kafka", file, options=[*QUICK_JVM, f"-XX:ArchiveClassesAtExit={provision.BROKER_ARCHIVE}"]),
                                  stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            kafka_node.wait_for_port(port, broker)
            tools = kafka_node.java("KafkaTools", options=[*client.SMALL_JVM, f"-XX:ArchiveClassesAtExit={provision.TOOLS_ARCHIVE}"])
            subprocess.run(tools, input=typical_commands(f"127.0.0.1:{port}", records), text=True, capture_output=True, check=True, timeout=300)
            broker.terminate()
            broker.wait(120)
        finally:
            broker.kill()
            broker.wait()
