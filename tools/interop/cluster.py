#!/usr/bin/env python3
"""Runs a cluster on this machine: controllers and brokers, each of millrace or Apache Kafka.

    tools/cluster                     three controllers and three brokers of millrace, data in ./millrace-cluster
    tools/cluster --brokers 5         more brokers, also for a cluster that exists
    tools/cluster --controller kafka  controllers of Apache Kafka
    tools/cluster --broker kafka      brokers and controllers of Apache Kafka

It prints the addresses of the brokers when they serve clients, and stops the cluster on Ctrl-C. The next start continues with
the same data and the same kind of controllers. Only Apache Kafka needs Java. Its version 4.3.1 is fetched from Maven Central, and
INTEROP_CONTROLLERS selects another version of its controllers.
"""

import argparse
import base64
import fcntl
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
import uuid
from pathlib import Path

import client
import kafka_node
import provision
import target as targets
from check import Failed
from provision import say

KINDS = ("millrace", "kafka")
FIRST_CONTROLLER = 101
# Controllers listen on ports this far above those of the brokers.
CONTROLLER_PORTS = 100
# The same for the admin ports. The first one is 9644, as of a single broker.
ADMIN_PORTS = 552


def random_id():
    """Returns an identifier of a cluster or a directory in Kafka's format."""
    while True:
        text = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        if not text.startswith("-"):
            return text


def storage_tool() -> Path:
    """Returns the program that formats controllers of millrace."""
    path = Path(targets.Millrace.binary).with_name("millrace-tools")
    if not path.is_file():
        raise Failed(f"{path} is missing, and formats the controllers: build it, or copy it there")
    return path


class Node(targets.Broker):
    """A node that can be stopped, killed, frozen, and started again with the same data. `kind` can be changed while it is stopped:
    both kinds use the same configuration and the same data."""

    # Many JVMs that start at once need long.
    start_seconds = 150

    def __init__(self, cluster, role, node_id, port, kind):
        super().__init__(cluster.directory, f"{role}-{node_id}")
        self.cluster, self.id, self.port, self.kind = cluster, node_id, port, kind
        self.file = self.work / f"{role}-{node_id}.properties"
        if cluster.network:
            self.host, self.prefix = cluster.network.add_host()

    @property
    def name(self):
        return self.kind

    @property
    def admin_listener(self) -> str:
        return f"127.0.0.1:{self.port + ADMIN_PORTS}" if self.cluster.has_admin_ports else ""

    def properties(self):
        raise NotImplementedError

    def configure(self) -> None:
        """Writes the configuration file."""
        values = {"node.id": self.id, "log.dirs": self.data, "controller.listener.names": "CONTROLLER",
                  "controller.quorum.bootstrap.servers": self.cluster.controller_addresses,
                  "default.replication.factor": self.cluster.replicas,
                  "min.insync.replicas": max(1, self.cluster.replicas - 1),
                  **self.properties(), **self.cluster.overrides, **self.overrides}
        self.file.write_text("".join(f"{key}={value}\n" for key, value in values.items()))

    def launch(self):
        self.configure()
        super().launch()

    def kafka_command(self, level, heap="256m", jars=provision.JARS):
        options = [*client.SMALL_JVM, f"-Xmx{heap}", f"-Dlog.level={level}"]
        return kafka_node.java("kafka.Kafka", self.file, options=options, jars=jars)

    def write_meta_properties(self, directory_id):
        self.data.mkdir(exist_ok=True)
        (self.data / "meta.properties").write_text(
            f"version=1\ncluster.id={self.cluster.id}\nnode.id={self.id}\ndirectory.id={directory_id}\n")


class Controller(Node):
    """A node that is only a controller."""

    jars = provision.CONTROLLER_JARS

    def __init__(self, cluster, node_id, port, kind="kafka"):
        super().__init__(cluster, "controller", node_id, port, kind)

    def properties(self):
        values = {"process.roles": "controller", "listeners": f"CONTROLLER://{self.bootstrap}"}
        if self.kind == "millrace":
            values |= {"millrace.cluster.id": self.cluster.id, "millrace.admin.listener": self.admin_listener}
            if len(self.cluster.controllers) == 1:
                values["controller.quorum.voters"] = f"{self.id}@{self.bootstrap}"
        return values

    def command(self):
        if self.kind == "millrace":
            return [str(targets.Millrace.binary), str(self.file)]
        return self.kafka_command("INFO", jars=self.jars)


class BrokerNode(Node):
    """A node that is only a broker."""

    # The version of Apache Kafka, unless the cluster has a `heap`.
    jars = provision.JARS

    def __init__(self, cluster, node_id, port, kind):
        super().__init__(cluster, "broker", node_id, port, kind)

    def properties(self):
        replicas = self.cluster.replicas
        internal = ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
        return {
            "process.roles": "broker",
            "listeners": f"PLAINTEXT://{self.bootstrap}",
            "inter.broker.listener.name": "PLAINTEXT",
            "millrace.admin.listener": self.admin_listener,
            **{f"{prefix}.replication.factor": replicas for prefix in internal},
        }

    def command(self):
        if self.kind == "millrace":
            return [str(targets.Millrace.binary), str(self.file)]
        if not (self.data / "meta.properties").exists():
            # This is all that `kafka-storage format` does for a broker, but it takes seconds.
            self.write_meta_properties(random_id())
        if self.cluster.heap:
            return kafka_node.command(self.file, self.cluster.heap)
        return self.kafka_command("WARN", heap="512m", jars=self.jars)


class CombinedNode(BrokerNode):
    """A node of millrace that is both a broker and a controller."""

    def __init__(self, cluster: "Cluster", node_id: int) -> None:
        super().__init__(cluster, node_id, kafka_node.free_port(), "millrace")
        self.controller_port = kafka_node.free_port()

    @property
    def controller_address(self) -> str:
        return f"{self.host}:{self.controller_port}"

    def properties(self) -> dict:
        return super().properties() | {"process.roles": "broker,controller",
                                       "listeners": f"PLAINTEXT://{self.bootstrap},CONTROLLER://{self.controller_address}"}


class Cluster:
    """Controllers and brokers by node id. `overrides` are settings of all nodes. `ports` are those of the brokers, then those
    of the controllers. `features` are levels that differ from Kafka's defaults, as NAME=LEVEL. In a `network`, each node has its own
    address, otherwise all listen on loopback. `kind` is that of the brokers."""

    has_admin_ports = False
    # The heap of Kafka's brokers, which then have the options of its start script. Without it, they start faster and run slower.
    heap = None
    # Further arguments of `kafka-storage format`.
    format_options = ()

    def __init__(self, directory, kind="millrace", brokers=3, controllers=3, overrides=None, ports=None, features=(),
                 network=None, controller_kind="kafka"):
        self.directory, self.overrides = Path(directory), dict(overrides or {})
        self.features, self.network = features, network
        self.directory.mkdir(parents=True, exist_ok=True)
        self.id = random_id()
        ports = ports or kafka_node.free_ports(brokers + controllers)
        self.brokers = {1 + n: BrokerNode(self, 1 + n, ports[n], kind) for n in range(brokers)}
        self.controllers = {FIRST_CONTROLLER + n: Controller(self, FIRST_CONTROLLER + n, ports[brokers + n], controller_kind)
                            for n in range(controllers)}

    @property
    def replicas(self):
        """The default number of replicas of a partition."""
        return max(1, min(3, len(self.brokers)))

    @property
    def nodes(self):
        return [*self.controllers.values(), *self.brokers.values()]

    @property
    def bootstrap(self):
        return ",".join(node.bootstrap for node in self.brokers.values())

    @property
    def controller_addresses(self):
        return ",".join(node.bootstrap for node in self.controllers.values())

    def active_controller(self):
        """Returns the controller that has won the latest election, according to the logs."""
        def epoch(node):
            found = re.findall(r"[Bb]ecoming the active controller at epoch (\d+)", node.log.read_text(errors="replace"))
            return int(found[-1]) if found else -1
        return max(self.controllers.values(), key=epoch)

    def format_arguments(self, voters: str, file: Path) -> list:
        return ["format", "--cluster-id", self.id, "--initial-controllers", voters,
                *(f"--feature={feature}" for feature in self.features), *self.format_options, "--config", file]

    def format(self):
        """Formats the data directories of new controllers with the tool of their kind."""
        ids = {node.id: random_id() for node in self.controllers.values()}
        voters = ",".join(f"{node.id}@{node.bootstrap}:{ids[node.id]}" for node in self.controllers.values())
        first, *others = self.controllers.values()
        file = self.directory / "format.properties"
        file.write_text(f"node.id={first.id}\nlog.dirs={first.data}\nprocess.roles=controller\n"
                        f"listeners=CONTROLLER://{first.bootstrap}\ncontroller.listener.names=CONTROLLER\n"
                        f"controller.quorum.bootstrap.servers={self.controller_addresses}\n")
        arguments = self.format_arguments(voters, file)
        if first.kind == "millrace":
            client.run([storage_tool(), "storage", *arguments], seconds=60)
        else:
            client.tool("kafka.tools.StorageTool", *arguments, seconds=60, jars=first.jars)
        file.unlink()
        first.write_meta_properties(ids[first.id])
        # The directories of controllers differ only in this file, and copies save the time to start more JVMs.
        for node in others:
            shutil.copytree(first.data, node.data)
            node.write_meta_properties(ids[node.id])

    def needs_format(self) -> bool:
        """Controllers of millrace need it only for other levels or options. An empty one among others joins them."""
        are_new = [not (node.data / "meta.properties").exists() for node in self.controllers.values()]
        if all(node.kind == "millrace" for node in self.controllers.values()):
            return all(are_new) and bool(self.features or self.format_options)
        return any(are_new)

    def start(self):
        """Starts all nodes at once, and waits until the brokers accept connections."""
        if self.needs_format():
            self.format()
        for node in self.nodes:
            node.launch()
        for node in self.nodes:
            node.wait()
        return self

    def stop(self, seconds=60):
        """Stops the brokers, which need the controllers for that, and then the controllers."""
        codes = {}
        for group in (self.brokers.values(), self.controllers.values()):
            running = [node for node in group if node.alive()]
            for node in running:
                node.resume()
                node.process.send_signal(signal.SIGTERM)
            for node in running:
                codes[node.id] = node.wait_for_exit(seconds)
        return codes

    def kill(self):
        for node in self.nodes:
            node.kill()

    def __enter__(self):
        try:
            return self.start()
        except BaseException:
            self.kill()
            raise

    def __exit__(self, *_):
        self.kill()


class CombinedCluster(Cluster):
    """Three combined nodes, which are its `brokers` and its `controllers`. Unless it is formatted, the quorum chooses its id."""

    def __init__(self, directory: Path, overrides: dict, **options: object) -> None:
        super().__init__(directory, brokers=0, controllers=0, overrides=overrides, **options)
        self.brokers = self.controllers = {number: CombinedNode(self, number) for number in (1, 2, 3)}

    @property
    def nodes(self) -> list[CombinedNode]:
        return list(self.brokers.values())

    @property
    def controller_addresses(self) -> str:
        return ",".join(node.controller_address for node in self.nodes)

    def format(self) -> None:
        voters = ",".join(f"{node.id}@{node.controller_address}:{random_id()}" for node in self.nodes)
        for node in self.nodes:
            node.configure()
            client.run([storage_tool(), "storage", *self.format_arguments(voters, node.file)], seconds=60)


def options():
    parser = argparse.ArgumentParser(prog="tools/cluster", description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--data", type=Path, default=Path("millrace-cluster"), metavar="DIR",
                        help="directory for data, configuration and logs (default: ./millrace-cluster)")
    parser.add_argument("--brokers", type=int, default=3, metavar="N", help="number of brokers (default: 3)")
    parser.add_argument("--controllers", type=int, default=3, metavar="N", help="number of controllers (default: 3)")
    parser.add_argument("--broker", choices=KINDS, default="millrace", help="kind of the brokers (default: millrace)")
    parser.add_argument("--controller", choices=KINDS, help="kind of the controllers of a new cluster (default: that of the brokers)")
    parser.add_argument("--port", type=int, default=9092,
                        help=f"port of the first broker; the others follow, and controllers listen from {CONTROLLER_PORTS} "
                             "ports above on (default: 9092)")
    parser.add_argument("--binary", type=Path, metavar="FILE",
                        help="the program millrace (default: build it from this checkout)")
    parser.add_argument("--override", action="append", default=[], metavar="KEY=VALUE",
                        help="a setting for all nodes (can be repeated)")
    parser.add_argument("--feature", action="append", default=[], metavar="NAME=LEVEL",
                        help="the level of a feature in a new cluster (can be repeated; default: Kafka's)")
    parser.add_argument("--heap", metavar="SIZE",
                        help="start brokers of Apache Kafka with the options of its start script and a heap of this size, such as 1G "
                             "(default: options for short tests)")
    arguments = parser.parse_args()
    if arguments.controllers not in (1, 3, 5):
        parser.error("--controllers must be 1, 3 or 5, so that a majority survives failures")
    if not 0 <= arguments.brokers <= CONTROLLER_PORTS:
        parser.error(f"--brokers must be between 0 and {CONTROLLER_PORTS}")
    if not 1024 <= arguments.port <= 65_000:
        parser.error("--port must be between 1024 and 65000")
    if wrong := [each for each in arguments.override if "=" not in each]:
        parser.error(f"--override {wrong[0]}: expected KEY=VALUE")
    return arguments


def binary(arguments):
    """Returns the path of the millrace binary, and builds it if the user has not chosen one."""
    if arguments.binary:
        if not arguments.binary.is_file():
            raise Failed(f"{arguments.binary} does not exist")
        return arguments.binary.resolve()
    if not shutil.which("cargo"):
        raise Failed("cargo is missing: install Rust (https://rustup.rs), or choose a built broker with --binary")
    say("building millrace")
    programs = ["--bin=millrace", *(["--bin=millrace-tools"] if arguments.feature else [])]
    if subprocess.run(["cargo", "build", "--release", "--locked", *programs], cwd=provision.ROOT).returncode:
        raise Failed("millrace could not be built")
    return provision.ROOT / "target/release/millrace"


def lock(directory):
    """Locks the directory of a cluster until this process exits."""
    directory.mkdir(parents=True, exist_ok=True)
    file = open(directory / ".lock", "w")
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        raise Failed(f"{directory} is used by another cluster that is running: stop it, or choose another directory "
                     "with --data") from None
    return file


def controller_kind(arguments: argparse.Namespace) -> str:
    """Returns the kind of the controllers, which a cluster keeps."""
    file = arguments.data / "cluster.json"
    if not file.exists():
        return arguments.controller or ("kafka" if "INTEROP_CONTROLLERS" in os.environ else arguments.broker)
    known = json.loads(file.read_text()).get("controller", "kafka")
    if arguments.controller not in (None, known):
        raise Failed(f"{arguments.data} has a cluster with --controller {known}: use the same option, or choose another "
                     "directory with --data")
    return known


def load_identity(cluster, arguments, kind):
    """Continues the cluster in this directory, if there is one. The addresses of its controllers are part of its data."""
    file = cluster.directory / "cluster.json"
    shape = {"port": arguments.port, "controllers": arguments.controllers}
    if file.exists():
        known = json.loads(file.read_text())
        cluster.id = known.pop("id")
        if {key: known[key] for key in shape} != shape:
            raise Failed(f"{cluster.directory} has a cluster with --port {known['port']} --controllers "
                         f"{known['controllers']}: use the same options, or choose another directory with --data")
    else:
        file.write_text(json.dumps({"id": cluster.id, "controller": kind, **shape}))


def watch(cluster):
    """Reports nodes that exit, until the user stops the cluster."""
    exited = set()
    while True:
        time.sleep(0.5)
        for node in cluster.nodes:
            if not node.alive() and node not in exited:
                exited.add(node)
                say(f"{node.data.name} exited with {node.process.returncode}; end of {node.log}:\n{node.log_tail()}")


def handle_signals():
    """Makes SIGINT and SIGTERM raise KeyboardInterrupt. As in the broker, only SIGINT does so again, and not within a second,
    because wrappers such as `timeout` duplicate signals."""
    raised_at = None

    def interrupt(number, _):
        nonlocal raised_at
        if raised_at is None or (number == signal.SIGINT and time.monotonic() > raised_at + 1):
            raised_at = time.monotonic()
            raise KeyboardInterrupt

    for each in (signal.SIGINT, signal.SIGTERM):
        signal.signal(each, interrupt)


def run(arguments):
    held = lock(arguments.data)
    count, controller = arguments.brokers, controller_kind(arguments)
    kinds = [arguments.broker] * count + [controller] * arguments.controllers
    if "kafka" in kinds and (missing := provision.provide(["jars"])[0]):
        raise Failed(f"Apache Kafka cannot run: {missing['jars']}")
    if "millrace" in kinds:
        targets.Millrace.binary = binary(arguments)
    ports = [*range(arguments.port, arguments.port + count)]
    ports += range(arguments.port + CONTROLLER_PORTS, arguments.port + CONTROLLER_PORTS + arguments.controllers)
    admin_ports = [port + ADMIN_PORTS for port, kind in zip(ports, kinds) if kind == "millrace"]
    if used := [str(port) for port in ports + admin_ports if not kafka_node.is_free(port)]:
        raise Failed(f"port {', '.join(used)} is in use: stop the program that uses it, or choose other ports with --port")
    cluster = Cluster(arguments.data.resolve(), arguments.broker, count, arguments.controllers,
                      dict(each.split("=", 1) for each in arguments.override), ports, arguments.feature, controller_kind=controller)
    cluster.has_admin_ports, cluster.heap = True, arguments.heap
    load_identity(cluster, arguments, controller)
    try:
        say(f"starting {arguments.controllers} controllers and {count} brokers")
        cluster.start()
        say(f"controllers: {cluster.controller_addresses}\nbrokers:     {cluster.bootstrap}\n"
            f"data, configuration and logs: {cluster.directory}\nCtrl-C stops the cluster.")
        watch(cluster)
    except KeyboardInterrupt:
        say("stopping")
        cluster.stop()
    finally:
        cluster.kill()
        held.close()


def main():
    handle_signals()
    try:
        run(options())
    except Failed as error:
        sys.exit(f"tools/cluster: {error}")
    except KeyboardInterrupt:
        sys.exit(130)


if __name__ == "__main__":
    main()
