"""Each entry of docs/operate/troubleshooting.md has a check that causes it. They are in the modules `troubleshooting_*`."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from check import FRESH, Context, check, expect
from provision import ROOT

from target import Broker

from . import commands, confluent, wire
from .controllers import SETTINGS, TOPIC, output
from .health_views import watched
from .release_client import Client

ONLY = {"stage": FRESH, "targets": ("millrace",)}
STAGED: set[str] = set()


class Scene:
    """The surroundings of a check, and the messages that it still has to cause, in their order."""

    def __init__(self, context: Context, messages: tuple[str, ...]) -> None:
        self.context, self.work, self.messages = context, context.work, list(messages)

    def broker(self, settings: dict | None = None, prefix: list | tuple = ()) -> Broker:
        """Returns a single node that has not started. All of them have the same log directory."""
        broker = self.context.broker = watched(self.context.fresh(SETTINGS | (settings or {})))
        broker.prefix = list(prefix)
        return broker

    def used_broker(self, settings: dict | None = None) -> Broker:
        """Returns a stopped node with records in two partitions."""
        with self.broker(settings) as broker, Client(broker) as client:
            client.create(TOPIC, 2)
            for number in range(10):
                client.produce(TOPIC, wire.batch([bytes(100)]), number % 2)
        return broker

    def logs(self, *nodes: Broker, during: Callable = lambda: None) -> None:
        """Waits until one of the nodes logs the next message, and repeats `during` meanwhile."""
        message = self.messages.pop(0)

        def has_appeared() -> bool:
            during()
            is_running = any(node.alive() for node in nodes)
            is_logged = any(message in output(node) for node in nodes)
            expect(is_logged or is_running, f"the node has ended without `{message}`:\n{nodes[0].log_tail()}")
            return is_logged
        confluent.until(has_appeared, lambda: f"`{message}` is not logged:\n{nodes[0].log_tail()}", 120)

    def shows(self, response: str) -> None:
        """Requires the next message in what a client has received."""
        message = self.messages.pop(0)
        expect(message in response, f"the response lacks `{message}`: {response}")

    @contextmanager
    def running(self, command: str, *arguments: str) -> Iterator[None]:
        """Runs a command of millrace-tools in the background, and kills it at the end."""
        with commands.Running(self.context, command, command, *arguments).process as process:
            try:
                yield
            finally:
                process.kill()

    def refuses(self, node: Broker) -> None:
        """Starts a node, which has to log the next message and fail."""
        node.launch()
        self.logs(node)
        expect(node.wait_for_exit() == 1, f"the exit code is {node.process.returncode}:\n{node.log_tail()}")

    def warns(self, node: Broker) -> None:
        """Starts a node, which has to log the next message and accept clients."""
        with node:
            self.logs(node)


def stages(*messages: str, needs: tuple[str, ...] = (), long: bool = False) -> Callable:
    """Registers a check that causes these messages of the page. It is called with a `Scene`."""
    STAGED.update(messages)

    def declare(body: Callable[[Scene], None]) -> Callable:
        @check(f"troubleshooting: {body.__name__.replace('_', ' ')}", needs=("venv", "prometheus", *needs), long=long, seconds=300, **ONLY)
        def staged(context: Context) -> None:
            scene = Scene(context, messages)
            body(scene)
            expect(not scene.messages, f"the check has not waited for {scene.messages}")
        return staged
    return declare


@check("troubleshooting: each entry of the page is staged", **ONLY)
def coverage(context: Context) -> None:
    cells = re.findall(r"^\| (.*?) \|", (ROOT / "docs/operate/troubleshooting.md").read_text(), re.MULTILINE)
    entries = {cell: set(re.findall("`(.*?)`", cell)) for cell in cells if cell != "message"}
    missing = [cell for cell, messages in entries.items() if not messages & STAGED]
    expect(not missing, f"no check with @stages causes {missing}")
    unknown = STAGED.difference(*entries.values())
    expect(not unknown, f"the page does not have {unknown}")
    context.note(f"{len(entries)} entries, {len(STAGED)} of their {sum(map(len, entries.values()))} messages")
