"""Client quotas, with kafka-configs and an unmodified producer."""

from check import FRESH, check, expect
from client import tools

CONFIGS, PRODUCER = "kafka.admin.ConfigCommand", "org.apache.kafka.tools.ProducerPerformance"
TOPICS = "org.apache.kafka.tools.TopicCommand"
THROTTLE = "producer-metrics:produce-throttle-time-max:"


def longest_throttle(output):
    """The largest throttle time that the producer has seen, in milliseconds."""
    lines = [line for line in output.splitlines() if line.startswith(THROTTLE)]
    expect(len(lines) == 1, f"the producer has not printed its throttle time: {output[-2000:]}")
    return float(lines[0].rsplit(":", 1)[1])


@check("kafka-configs sets, describes and removes a quota, which throttles a Java producer", needs=("jars",), stage=FRESH,
       targets=("millrace",), seconds=120)
def quotas(context):
    broker = context.broker = context.fresh()
    server = ("--bootstrap-server", broker.bootstrap)
    entity = (*server, "--entity-type", "clients", "--entity-name", "greedy")
    # A single request exceeds the quota, however slow the machine is.
    produce = (PRODUCER, *server, "--topic", "quotas", "--num-records", 1, "--record-size", 3000, "--throughput", -1,
               "--print-metrics", "--command-property", "client.id=greedy")
    commands = [
        (TOPICS, *server, "--create", "--topic", "quotas"),
        (CONFIGS, *entity, "--alter", "--add-config", "producer_byte_rate=1000"),
        (CONFIGS, *entity, "--describe"),
        produce,
        (CONFIGS, *entity, "--alter", "--delete-config", "producer_byte_rate"),
        (CONFIGS, *entity, "--describe"),
        produce,
    ]
    with broker:
        results = tools(commands)
    expect(all(code == 0 for code, _ in results), f"a tool has failed: {results}")
    _, _, described, throttled, _, removed, free = (output for _, output in results)
    expect(described == "Quota configs for client-id 'greedy' are producer_byte_rate=1000.0\n", described)
    expect(longest_throttle(throttled) >= 2000, f"the throttle time is {longest_throttle(throttled)} ms")
    expect("producer_byte_rate" not in removed, removed)
    expect(longest_throttle(free) == 0, "the producer is throttled without a quota")
