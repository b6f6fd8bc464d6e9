"""`metadata-quorum hand-over` and `hand-back` move the quorum of a running cluster between Kafka's controllers and millrace's."""

import itertools
import random
import signal
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import kafka_node
from check import FRESH, SEED, Context, check, expect
from client import run, tools
from cluster import Cluster, Controller, Node, storage_tool

from . import confluent
from .applications import Numbers, expect_numbers
from .cluster import wait_in_sync
from .secured import set_password

OPTIONS = {"needs": ("venv", "jars"), "stage": FRESH, "targets": ("millrace",)}
# Kafka's brokers give up after a minute without a controller, which many JVMs on a busy machine can need to start.
SETTINGS = {"millrace.shards": 1, "millrace.wal.bytes": 16 << 20, "initial.broker.registration.timeout.ms": 600_000}
BOOTSTRAP, VOTERS = "controller.quorum.bootstrap.servers", "controller.quorum.voters"
COMMANDS = {"millrace": "hand-over", "kafka": "hand-back"}
WAIT_SECONDS = 240
LONG_USERS = [f"{number}".zfill(30_000) for number in range(55)]


def addresses(nodes: Sequence[Node]) -> str:
    return ",".join(node.bootstrap for node in nodes)


def static_quorum(controllers: dict[int, str]) -> dict[str, str]:
    """The settings of a node whose voters have these ids and addresses."""
    return {VOTERS: ",".join(f"{number}@{address}" for number, address in controllers.items()), BOOTSTRAP: ""}


def dynamic_quorum(controllers: Sequence[Node]) -> dict[str, str]:
    return {VOTERS: "", BOOTSTRAP: addresses(controllers)}


def format_with_kafka(cluster: Cluster, nodes: Sequence[Node], *options: str) -> None:
    """Runs `kafka-storage format` with the configuration of each node."""
    for node in nodes:
        node.configure()
    commands = [("kafka.tools.StorageTool", "format", "--cluster-id", cluster.id, "--config", node.file, *options) for node in nodes]
    results = tools(commands, jars=nodes[0].jars)
    expect(all(code == 0 for code, _ in results), f"kafka-storage format: {results}")


def start(nodes: Sequence[Node]) -> None:
    for node in nodes:
        node.launch()
    for node in nodes:
        node.wait()


def stop(nodes: Sequence[Node]) -> None:
    for node in nodes:
        node.process.send_signal(signal.SIGTERM)
    for node in nodes:
        code = node.wait_for_exit(WAIT_SECONDS)
        expect(code == (143 if node.kind == "kafka" else 0), f"node {node.id} exited with {code}:\n{node.log_tail()}")


class NewController(Controller):
    """An empty controller of millrace, which is not told the id of its cluster."""

    def __init__(self, cluster: Cluster, node_id: int) -> None:
        super().__init__(cluster, node_id, kafka_node.free_port(), "millrace")

    def properties(self) -> dict[str, str]:
        return {key: value for key, value in super().properties().items() if key != "millrace.cluster.id"}


class QuorumTool:
    """`millrace-tools metadata-quorum`, with these bootstrap addresses and client settings."""

    def __init__(self, bootstrap: str, settings: Path | None = None) -> None:
        self.command = [str(storage_tool()), "metadata-quorum", "--bootstrap-controller", bootstrap,
                        *(["--command-config", str(settings)] if settings else [])]

    def run(self, *arguments: object, code: int | None = 0) -> tuple[str, str]:
        return run([*self.command, *arguments], seconds=2 * WAIT_SECONDS, code=code)

    def replicas(self) -> list[list[str]]:
        """The rows of `describe --replication`. There are none without a leader."""
        return [line.split() for line in self.run("describe", "--replication", code=None)[0].splitlines()[1:]]

    def ids(self, *roles: str) -> list[int]:
        return sorted(int(row[0]) for row in self.replicas() if row[-1] in roles)

    def voters(self) -> list[int]:
        return self.ids("Leader", "Follower")

    def wait_for(self, nodes: Sequence[Node]) -> None:
        """Waits until the running processes of these nodes have had the whole log."""
        since = time.time() * 1000

        def have_log() -> bool:
            for node in nodes:
                expect(node.alive(), f"node {node.id} has exited:\n{node.log_tail()}")
            return {node.id for node in nodes} <= {int(row[0]) for row in self.replicas() if int(row[5]) >= since}
        confluent.until(have_log, lambda: f"nodes {[node.id for node in nodes]} have not caught up: {self.replicas()}", WAIT_SECONDS)

    def move_arguments(self, targets: Sequence[Node]) -> list[str]:
        return [COMMANDS[targets[0].kind], "--to", addresses(targets)]

    def move(self, targets: Sequence[Node]) -> str:
        """Makes these controllers the voters. Returns the output."""
        out, errors = self.run(*self.move_arguments(targets))
        expect("DUPLICATE_VOTER" not in errors, f"a controller that joins by itself causes a warning: {errors}")
        self.expect_voters(targets)
        return out

    def expect_voters(self, nodes: Sequence[Node]) -> None:
        wanted = sorted(node.id for node in nodes)
        expect(self.voters() == wanted, f"the voters are not {wanted}: {self.replicas()}")


class Moves:
    """A cluster with controllers of both kinds, whose brokers know all of them."""

    def __init__(self, context: Context, cluster: Cluster) -> None:
        self.context, self.cluster, self.topics = context, cluster, []
        self.kafka, self.ours = list(cluster.controllers.values()), [NewController(cluster, number) for number in (201, 202, 203)]
        self.tool = QuorumTool(addresses(self.kafka + self.ours))
        for node in self.ours:
            node.overrides = dynamic_quorum(self.kafka + self.ours)
        cluster.overrides[BOOTSTRAP] = addresses(self.kafka + self.ours)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Starts all but millrace's controllers, and a producer. Expects in the end that no record and no topic is lost."""
        self.context.broker = self.cluster
        with self.cluster:
            self.cluster.controllers |= {node.id: node for node in self.ours}
            client = confluent.admin(self.context)
            confluent.until(lambda: len(client.list_topics(timeout=WAIT_SECONDS).brokers) == len(self.cluster.brokers),
                            "brokers are missing", WAIT_SECONDS)
            numbers = Numbers(self.context, "numbers", self.cluster.replicas)
            yield
            expect_numbers(self.context, numbers)
            lost = set(self.topics) - set(client.list_topics(timeout=60).topics)
            expect(not lost, f"topics are lost: {lost}")

    def expect_timeout(self, asked: Sequence[Node], *arguments: str) -> None:
        """Expects that a command fails for 10 s."""
        file = self.context.work / "impatient.properties"
        file.write_text("default.api.timeout.ms=10000\nrequest.timeout.ms=1000\n")
        QuorumTool(addresses(asked), file).run(*arguments, code=1)

    def expect_changes(self) -> None:
        """Expects that a topic can be created, and that all brokers replicate it."""
        self.tool.wait_for(list(self.cluster.brokers.values()))
        self.topics.append(f"topic-{len(self.topics)}")
        confluent.create(self.context, self.topics[-1], self.cluster.replicas, replicas=self.cluster.replicas)
        confluent.produce(self.context, self.topics[-1], [(partition, "first") for partition in range(self.cluster.replicas)])
        wait_in_sync(self.context, self.topics[-1], WAIT_SECONDS)


@check("hand-over: the quorum moves from a controller of Apache Kafka to three of millrace and back, under a producer", seconds=240,
       quick=False, **OPTIONS)
def there_and_back(context: Context) -> None:
    moves = Moves(context, Cluster(context.work, brokers=1, controllers=1, overrides=SETTINGS))
    tool, kafka, ours = moves.tool, moves.kafka, moves.ours
    with moves.running():
        start(ours[:2])
        tool.wait_for(ours[:2])
        _, errors = tool.run("hand-over", "--to", addresses(ours + kafka), code=1)
        for reason in (f"{ours[2].bootstrap} cannot be asked", "runs Apache Kafka, but must run millrace", "nothing was changed"):
            expect(reason in errors, f"the refusal lacks `{reason}`: {errors}")
        ours[2].start()
        tool.wait_for(ours)
        out, _ = tool.run(*tool.move_arguments(ours), "--dry-run")
        expect(f"Would remove controller {kafka[0].id}" in out, f"--dry-run: {out}")
        tool.expect_voters(kafka)
        for targets in (ours, kafka):
            expect("Step: " in tool.move(targets), "the command shows no progress")
            expect("Step: " not in tool.move(targets), "a second run has something to do")
            moves.expect_changes()


def move_with_crashes(moves: Moves, targets: Sequence[Node], kills_command: bool, victims: Sequence[Node], chance: random.Random) -> int:
    """Kills the victims, and perhaps the command, once during each step. Repeats the command until it succeeds. Returns the number of steps."""
    seen: set[str] = set()
    for attempt in itertools.count():
        with subprocess.Popen([*moves.tool.command, *moves.tool.move_arguments(targets)], stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              text=True) as command:
            lines = []
            for line in command.stdout:
                lines.append(line)
                if line.startswith("Step: ") and not line.startswith("Step: wait") and line not in seen:
                    seen.add(line)
                    time.sleep(chance.choice((0, 0, 0.005, 0.05)))
                    if kills_command:
                        command.kill()
                    for node in victims:
                        node.kill()
                    start(victims)
        if command.returncode == 0:
            break
        # It also refuses to begin until the victims have caught up.
        expect(attempt < len(seen) + 20, f"the command keeps failing after {seen}: {''.join(lines)}")
    moves.tool.expect_voters(targets)
    moves.expect_changes()
    return len(seen)


def lose_last_removal(moves: Moves) -> None:
    """Kafka's last voter writes its own removal, and crashes before the other voter gets it. Neither of them can be elected then."""
    tool, successor = moves.tool, moves.ours[0]
    tool.run("add-controller", "--command-config", successor.file)
    leader, follower = (next(row for row in tool.replicas() if row[-1] == role and int(row[0]) != successor.id) for role in ("Leader", "Follower"))
    tool.run("remove-controller", "--controller-id", follower[0], "--controller-directory-id", follower[1])
    successor.kill()
    removed = moves.cluster.controllers[int(leader[0])]
    moves.expect_timeout([removed], "remove-controller", "--controller-id", leader[0], "--controller-directory-id", leader[1])
    removed.kill()
    start([successor, removed])


def add_large_metadata(moves: Moves) -> None:
    """Waits until Kafka's controllers have a snapshot that takes several requests to fetch."""
    client = confluent.admin(moves.context)
    for user in LONG_USERS:
        set_password(client, "SCRAM-SHA-256", user)
    confluent.until(lambda: all(any(file.stat().st_size > 1 << 20 for file in node.data.glob("*/*.checkpoint")) for node in moves.kafka),
                    "Kafka writes no snapshot", WAIT_SECONDS)


def restart_retired(moves: Moves, retired: Sequence[Node], voters: Sequence[Node]) -> None:
    """Restarts the former voters while the present ones do not answer. They must not form a quorum, and follow again afterwards."""
    for node in retired:
        node.kill()
    for node in voters:
        node.freeze()
    start(retired)
    moves.expect_timeout(retired, "describe", "--status")
    for node in voters:
        node.resume()
    moves.tool.wait_for([*retired, *voters])
    moves.tool.expect_voters(voters)
    moves.expect_changes()


@check("hand-over: both commands are repeated after crashes at each step, with snapshots and restarts of the former voters", seconds=1800,
       long=True, **OPTIONS)
def crashes(context: Context) -> None:
    cluster = Cluster(context.work, brokers=2, controllers=2, overrides=SETTINGS)
    # Unlike ours, it exits if the high watermark falls or an epoch has two leaders.
    cluster.brokers[2].kind = "kafka"
    cluster.overrides |= static_quorum({number: node.bootstrap for number, node in cluster.controllers.items()})
    moves, chance = Moves(context, cluster), random.Random(SEED)
    tool, kafka, ours = moves.tool, moves.kafka, moves.ours
    for node in kafka:
        # The longer timeout keeps a leader in office until it has got the request of `lose_last_removal`.
        node.overrides = {"metadata.log.max.record.bytes.between.snapshots": 500_000, "controller.quorum.fetch.timeout.ms": 4000}
    format_with_kafka(cluster, kafka)
    with moves.running():
        add_large_metadata(moves)
        start(ours)
        steps = 0
        for kills_command, forth, back in ((True, ours[:1], ours), (False, ours[:1], ours[:1]), (True, [], kafka[:1])):
            steps += move_with_crashes(moves, ours, kills_command, forth, chance)
            steps += move_with_crashes(moves, kafka, kills_command, back, chance)
        context.note(f"crashes in {steps} steps")
        restart_retired(moves, ours, kafka)
        lose_last_removal(moves)
        expect("takes the log over" in tool.move(ours), "the quorum has had a leader after the lost removal")
        # Kafka's broker forwards requests only to the voters that it knows, and its log has had records that the new leader lacks.
        ours[0].kill()
        run([storage_tool(), "metadata-quorum", "--bootstrap-server", cluster.brokers[2].bootstrap, "describe", "--status"], seconds=90)
        ours[0].start()
        restart_retired(moves, kafka, ours)
        client = confluent.admin(context)
        users = client.describe_user_scram_credentials().result(60)
        expect(set(users) == set(LONG_USERS), f"{len(users)} of {len(LONG_USERS)} users are left")
