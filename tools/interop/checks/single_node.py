"""What Kafka's tools print about a single node without security, quotas, transactions and other brokers."""

import json

from check import check, expect
from client import tools
from . import confluent

TOOLS = "org.apache.kafka.tools."
ACLS, CLUSTER, TRANSACTIONS = TOOLS + "AclCommand", TOOLS + "ClusterTool", TOOLS + "TransactionsCommand"
CLIENT_METRICS, ELECTION = TOOLS + "ClientMetricsCommand", TOOLS + "LeaderElectionCommand"
TOKENS, CONFIGS = TOOLS + "DelegationTokenCommand", "kafka.admin.ConfigCommand"
REASSIGN = TOOLS + "reassign.ReassignPartitionsCommand"
ERRORS = "org.apache.kafka.common.errors."
TOPIC = "single-node"


def failure(prefix, error):
    """The output of a tool that prints an error and its stack trace."""
    return f"{prefix}{ERRORS}{error}\njava.util.concurrent.ExecutionException: {ERRORS}{error}\n"


def acl_failure(message):
    return failure("Error while executing ACL command: ", f"SecurityDisabledException: {message}")


def token_failure(action):
    error = ("UnsupportedByAuthenticationException: Delegation Token requests are not allowed on PLAINTEXT/1-way SSL channels "
             "and on delegation token authenticated channels.")
    return f"Calling {action}\n" + failure("", error)


def security():
    """Commands, their exit codes and their output."""
    rule = ("--allow-principal", "User:alice", "--operation", "read", "--topic", TOPIC)
    no_authorizer = "No Authorizer is configured"
    missing = "doesn't exist and doesn't have dynamic config."
    yield (ACLS, "--list"), 1, acl_failure(f"{no_authorizer} on the broker")
    yield (ACLS, "--add", *rule), 1, acl_failure(f"{no_authorizer} on the broker")
    yield (ACLS, "--remove", "--force", *rule), 1, acl_failure(f"{no_authorizer}.")
    for entity in ("users", "clients", "ips", "client-metrics"):
        yield (CONFIGS, "--describe", "--entity-type", entity), 0, ""
    yield (CONFIGS, "--describe", "--entity-type", "users", "--entity-name", "alice"), 0, ""
    yield (CONFIGS, "--describe", "--entity-type", "clients", "--entity-default"), 0, ""
    yield (CONFIGS, "--describe", "--entity-type", "groups", "--entity-name", "g"), 0, f"The group 'g' {missing}\n"
    yield (CLIENT_METRICS, "--list"), 0, ""
    yield (CLIENT_METRICS, "--describe", "--name", "m"), 0, f"The client metric resource m {missing}\n"
    no_config = ("--command-config", "/dev/null")
    yield (TOKENS, "--describe", *no_config), 1, token_failure("describe token operation for current user.")
    yield ((TOKENS, "--create", "--max-life-time-period", "-1", *no_config), 1,
           token_failure("create token operation with renewers :[] , max-life-time-period :-1"))


def brokers(files, log_dir, node):
    """Commands for transactions and the placement of partitions, as above."""
    replica = {"topic": TOPIC, "partition": 0, "replicas": [node]}
    placement = {"version": 1, "partitions": [replica]}
    current = {"version": 1, "partitions": [{**replica, "log_dirs": [log_dir]}]}
    for name, content in (("placement", placement), ("current", current)):
        (files / name).write_text(json.dumps(content))
    current = json.dumps(current, separators=(",", ":"))
    yield (TRANSACTIONS, "list"), 0, "TransactionalId\tCoordinator\tProducerId\tTransactionState\n"
    yield ((TRANSACTIONS, "find-hanging", "--broker-id", node), 0,
           "Topic\tPartition\tProducerId\tProducerEpoch\tCoordinatorEpoch\tStartOffset\tLastTimestamp\tDuration(min)\n")
    yield ((CLUSTER, "unregister", "--id", 99), 1,
           failure("", "BrokerIdNotRegisteredException: Broker ID 99 is not currently registered"))
    yield (REASSIGN, "--list"), 0, "No partition reassignments found.\n"
    started = (f"Current partition replica assignment\n{current}\n"
               "Save this to use as the --reassignment-json-file option during rollback\n"
               f"Successfully started partition reassignment for {TOPIC}-0\n")
    yield (REASSIGN, "--execute", "--reassignment-json-file", files / "placement"), 0, started
    moved = f"{started}Successfully started moving log directory to {log_dir} for replica {TOPIC}-0 with broker {node}\n"
    yield (REASSIGN, "--execute", "--reassignment-json-file", files / "current"), 0, moved
    throttles = f"Clearing broker-level throttles on broker {node}\nClearing topic-level throttles on topic {TOPIC}\n"
    yield ((REASSIGN, "--verify", "--reassignment-json-file", files / "placement"), 0,
           f"Status of partition reassignment:\nReassignment of partition {TOPIC}-0 is completed.\n{throttles}")
    yield ((REASSIGN, "--cancel", "--reassignment-json-file", files / "placement"), 0,
           f"None of the specified partition reassignments are active.\nNone of the specified partition moves are active.{throttles}")
    yield (ELECTION, "--election-type", "preferred", "--all-topic-partitions"), 0, ""
    yield ((ELECTION, "--election-type", "preferred", "--topic", TOPIC, "--partition", 0), 0,
           f"Valid replica already elected for partitions {TOPIC}-0\n")


def with_server(command, bootstrap):
    """Adds the address of the broker, which follows the verb of kafka-cluster and precedes that of kafka-transactions."""
    at = 2 if command[0] == CLUSTER else 1
    return (*command[:at], "--bootstrap-server", bootstrap, *command[at:])


@check("kafka-acls, -client-metrics, -reassign-partitions and others: a single node answers like Kafka", needs=("jars", "venv"),
       seconds=120)
def single_node(context):
    context.work.mkdir(parents=True, exist_ok=True)
    confluent.create(context, TOPIC)
    [log_dir] = confluent.until(lambda: [each for each in context.broker.log_dirs if (each / f"{TOPIC}-0").exists()], "no log")
    cases = [*security(), *brokers(context.work, str(log_dir), 1)]
    results = tools([with_server(command, context.bootstrap) for command, _, _ in cases])
    wrong = [f"{' '.join(map(str, command))}\nexit code {result[0]}, {result[1]}expected {code}, {text}"
             for (command, code, text), result in zip(cases, results) if result != (code, text)]
    expect(not wrong, f"{len(wrong)} of {len(cases)} tools differ from Kafka:\n" + "\n".join(wrong))
