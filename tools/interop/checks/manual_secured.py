"""The manual's secured cluster works as it is written, and so does the rotation of its certificates and passwords."""

import contextlib
import json
import shutil
import time

from check import Context, check, expect
from client import run
from console_api import Console

from . import confluent
from .applications import Numbers, expect_numbers
from .hand_over import WAIT_SECONDS, start
from .manual import OPTIONS, SMALL, Documented, Page, blocks_of
from .secured import Login, jaas

NEEDS = ("venv", "openssl", "network")
CONNECTION = "--bootstrap-server 10.0.0.1:9092 --command-config admin.properties"
# Sessions are so short that all of them are renewed during a rotation.
SCRAM_FOR_CONTROLLERS = f"""listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:SASL_SSL,SSL:SSL
sasl.mechanism.controller.protocol=SCRAM-SHA-512
listener.name.controller.scram-sha-512.sasl.jaas.config={jaas("SCRAM-SHA-512", username="node", password="node-secret")}
connections.max.reauth.ms=20000
"""


class Recipe(contextlib.AbstractContextManager):
    """The nodes of docs/operate/secure-cluster.md, with `more` settings. They have not started yet."""

    def __init__(self, context: Context, more: str = "") -> None:
        self.page = page = Page(context, "secure-cluster")
        certificates, launch, self.clients, self.grant, self.exchange = page.blocks("A secured cluster")
        [text] = page.blocks("A secured cluster", "properties")
        page.follow(certificates)
        self.nodes = [Documented(page, launch, 9092, f"10.0.0.{number}") for number in (1, 2, 3)]
        context.broker = self.nodes[0]
        for number, node in enumerate(self.nodes, 1):
            own = text.replace("node.id=1", f"node.id={number}").replace("://10.0.0.1", f"://{node.host}")
            (node.work / "server.properties").write_text(f"{own}{more}{SMALL}millrace.admin.listener=127.0.0.{number}:9644\n")
        self.copy_certificates(self.nodes)

    def __exit__(self, *_: object) -> None:
        for node in self.nodes:
            node.kill()

    def copy_certificates(self, nodes: list[Documented]) -> None:
        for node in nodes:
            for name in ("node.pem", "ca.pem"):
                shutil.copy(self.page.work / name, node.work)

    def attempt(self, script: str) -> str:
        """Returns the output of commands that may fail."""
        return run(self.page.command(script, self.page.work), seconds=WAIT_SECONDS, code=None)[0]

    def start(self) -> None:
        start(self.nodes)
        self.page.followed.add(self.clients)
        self.await_output(self.clients, "OK brokers, quorum")

    def await_output(self, script: str, wanted: str) -> None:
        confluent.until(lambda: wanted in self.attempt(script), lambda: f"no `{wanted}` in: {self.attempt(script)}", WAIT_SECONDS)

    def login(self, user: str) -> dict[str, str]:
        return Login("10.0.0.1:9092", "SASL_SSL", "SCRAM-SHA-512", user, f"{user}-secret", str(self.page.work / "ca.pem")).librdkafka()

    def await_safe(self, node: int) -> None:
        self.page.follow(f"millrace-tools health {CONNECTION} --restart {node} --wait {WAIT_SECONDS}")

    def expect_unsafe(self, node: int, reason: str) -> None:
        """On a busy machine, the first answers may be "not known to be safe"."""
        def has_reason() -> bool:
            out = self.attempt(f"millrace-tools health {CONNECTION} --restart {node}")
            expect("It is safe" not in out, out)
            return reason in out
        confluent.until(has_reason, f"health does not say: {reason}", WAIT_SECONDS)


def with_passwords() -> str:
    return blocks_of("operate/security", "Clusters", "properties")[0]


def await_admin_port(node: int, path: str, wanted: str) -> None:
    def body() -> str:
        return Console(f"127.0.0.{node}:9644").request(path).body.decode()
    confluent.until(lambda: wanted in body(), lambda: f"{path} of node {node} lacks `{wanted}`: {body()[:300]}", WAIT_SECONDS)


@check("manual: a secured cluster", needs=NEEDS, **OPTIONS)
def secured_cluster(context: Context) -> None:
    from confluent_kafka import Producer
    with Recipe(context) as recipe:
        page = recipe.page
        recipe.start()
        page.follow(recipe.grant)
        # A reader takes longer than the brokers need to learn of the user and the ACLs.
        for node in recipe.nodes:
            recipe.await_output(f"millrace-tools acls {CONNECTION.replace('10.0.0.1', node.host)} --list", "billing")
        out = page.follow(recipe.exchange)
        expect(out == "first order\n", f"the output is {out}")
        error = Producer(recipe.login("alice")).list_topics("salaries", timeout=60).topics["salaries"].error
        expect("TOPIC_AUTHORIZATION_FAILED" in str(error), f"another topic: {error}")
        page.follow(f"millrace-tools configs {CONNECTION} --alter --user admin --delete-config SCRAM-SHA-512")
        page.follow(*page.blocks("If the administrator cannot log in"))
        recipe.await_safe(2)
        page.expect_followed()

        (recipe.nodes[1].work / "node.pem").write_text("")
        recipe.expect_unsafe(2, "would not start with the certificates")
        recipe.await_safe(3)
        # Only one node learns of a new authority.
        page.follow(blocks_of("operate/rotation", "The authority")[0])
        page.follow(*blocks_of("operate/rotation", "A certificate"))
        recipe.copy_certificates(recipe.nodes[1:2])
        recipe.expect_unsafe(3, "node 1 to broker 2: TLS handshake failed")


@check("manual: formatted nodes create their own user, and report a password that no longer works", needs=NEEDS, **OPTIONS)
def refused_password(context: Context) -> None:
    edit, change = blocks_of("operate/rotation", "A password")
    with Recipe(context, with_passwords()) as recipe:
        page, second = recipe.page, recipe.nodes[1]
        for node in recipe.nodes:
            node.script, flag, user = node.script.partition("--add-scram")
            run(page.command(f"millrace-tools storage format --config server.properties --cluster-id secured {flag}{user}", node.work))
        recipe.start()
        recipe.await_safe(2)
        page.follow(change)
        recipe.await_output(f"millrace-tools health {CONNECTION}", "node 1 to broker 3: SASL authentication failed")
        recipe.expect_unsafe(2, "nodes cannot log in to each other")
        await_admin_port(1, "/metrics", "millrace_node_logins_refused 3")
        await_admin_port(1, "/readyz", "ok")
        console = Console("127.0.0.1:9644").log_in("admin", "admin-secret")
        confluent.until(lambda: any(it["check"] == "logins" for it in console.get("health")["findings"]), "the console is silent", WAIT_SECONDS)
        second.stop()
        second.start()
        await_admin_port(2, "/readyz", "cannot log in to other brokers")
        for node in recipe.nodes:
            run(page.command(edit, node.work))
        recipe.await_safe(1)
        await_admin_port(2, "/readyz", "ok")
        await_admin_port(1, "/metrics", "millrace_node_logins_refused 0")


@check("manual: the authority, the certificates and the password change under load while a node is down", needs=NEEDS, long=True, **OPTIONS)
def rotation(context: Context) -> None:
    [health], [issue], (trust, distrust), (edit, change) = (
        blocks_of("operate/rotation", title) for title in ("Rotating passwords and certificates", "A certificate", "The authority", "A password"))
    with Recipe(context, with_passwords() + SCRAM_FOR_CONTROLLERS) as recipe:
        page, (*running, down) = recipe.page, recipe.nodes

        def expect_logins() -> None:
            def have_passed() -> bool:
                return "logins" in json.loads(recipe.attempt(f"{health.strip()} --output json") or "{}").get("passed", [])
            confluent.until(have_passed, lambda: recipe.attempt(health), WAIT_SECONDS)

        recipe.start()
        page.follow(trust)
        confluent.QUIET.update(recipe.login("admin"))
        numbers = Numbers(context, "numbers", 3)
        recipe.await_safe(3)
        down.kill()
        for step in ("", issue, distrust):
            page.follow(step)
            recipe.copy_certificates(running)
            expect_logins()
        for node in running:
            run(page.command(edit, node.work))
        recipe.await_output(health, "node 2 to broker 1")
        page.follow(change)
        expect_logins()
        for node in running:
            confluent.until(lambda node=node: "with new credentials" in node.log.read_text(), "no new password", WAIT_SECONDS)
        # After its next login, the leader no longer has the password that the returning controller knows.
        renewed = time.monotonic() + 25
        confluent.until(lambda: time.monotonic() > renewed and len(numbers.client) < 100, "records are not acknowledged", WAIT_SECONDS)
        recipe.copy_certificates([down])
        run(page.command(edit, down.work))
        down.start()
        for number, node in enumerate(running, 1):
            recipe.await_safe(number)
            node.stop()
            node.start()
        expect_numbers(context, numbers)
