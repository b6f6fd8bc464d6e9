"""The logins of controllers that run without a broker: what `health` learns through brokers, and what a revoked password can do."""

import time

from check import Context, check, expect
from client import run
from cluster import Cluster, Node, storage_tool

from . import confluent
from .controllers import SETTINGS
from .health_agreement import OPTIONS
from .health_command import findings, report, restart
from .health_views import expect_agreement, watched
from .secured import jaas
from .troubleshooting import Scene, stages

SCRAM = "SCRAM-SHA-256"
REFUSED = "nodes cannot log in to each other"


def login(password: str) -> dict:
    return {"listener.name.controller.scram-sha-256.sasl.jaas.config": jaas(SCRAM, username="node", password=password)}


def new_cluster(context: Context, controllers: int) -> tuple[Cluster, list[Node]]:
    """Returns a cluster that has not started, and its broker followed by its controllers. Only these require a password."""
    secured = {"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT", "sasl.enabled.mechanisms": SCRAM,
               "sasl.mechanism.controller.protocol": SCRAM, **login("old")}
    cluster = context.broker = Cluster(context.work, brokers=1, controllers=controllers, overrides=SETTINGS | secured, controller_kind="millrace")
    return cluster, [watched(node) for node in (*cluster.brokers.values(), *cluster.controllers.values())]


def write_password(node: Node, password: str) -> None:
    node.overrides |= login(password)
    node.configure()


def accepts(controller: Node, password: str) -> bool:
    file = controller.work / "client.properties"
    file.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism={SCRAM}\n"
                    f"sasl.jaas.config={jaas(SCRAM, username='node', password=password)}\n")
    found = report("health", "--bootstrap-controller", controller.bootstrap, "--command-config", file)
    # Without a leader, a client that has logged in gets an error instead.
    return "check_failed quorum" not in findings(found)


@stages("a node refuses the configured credentials")
def wrong_login_of_a_separate_controller(scene: Scene) -> None:
    cluster, nodes = new_cluster(scene.context, 1)
    broker, controller = nodes
    question = (broker.bootstrap, controller.id, "--allow-single-replicas")
    with cluster:
        restart(*question, "--wait=60", code=0, text="It is safe")
        write_password(controller, "mistyped")
        expect_agreement(nodes, f"node {controller.id} to controller", status="unhealthy")
        scene.logs(controller)
        restart(*question, code=1, text=REFUSED)
        write_password(controller, 'un"quoted')
        expect_agreement(nodes, f"cannot read their own login from their files: node {controller.id}", status="warnings")
        restart(*question, code=1, text="It is not safe")
        restart(broker.bootstrap, broker.id, "--wait=60", code=0)
        write_password(controller, "old")
        expect_agreement(nodes, status="healthy")


@check("health: the logins of a controller are unknown if brokers cannot ask it", **OPTIONS, long=True)
def unreachable_controller(context: Context) -> None:
    cluster, nodes = new_cluster(context, 1)
    broker, controller = nodes
    # The broker has another name for the listener, so it finds no address in the registration.
    broker.overrides |= {"controller.listener.names": "OTHER", "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,OTHER:SASL_PLAINTEXT",
                         **{key.replace("controller", "other"): value for key, value in login("old").items()}}
    with cluster:
        expect_agreement(nodes, "cannot ask controllers about their logins", status="unknown")
        restart(broker.bootstrap, controller.id, "--allow-single-replicas", code=1, text="not known to be safe")
        restart(broker.bootstrap, broker.id, "--wait=60", code=0)


@check("health: a controller that has missed a rotation is reported, and cannot revive the old password", **OPTIONS, long=True)
def revoked_password(context: Context) -> None:
    cluster, nodes = new_cluster(context, 5)
    broker, *majority, informed, outdated = nodes
    with cluster:
        expect_agreement(nodes, status="healthy")
        outdated.stop()
        for node in (broker, *majority):
            write_password(node, "new")
        run([storage_tool(), "configs", "--bootstrap-server", broker.bootstrap, "--alter", "--user", "node",
             "--add-config", f"{SCRAM}=[password=new]"], seconds=90)
        confluent.until(lambda: all(accepts(node, "new") for node in (informed, *majority)), "the password does not change", 60)
        # Two controllers return with the old password in their files, and only one knows of the new one.
        for node in (informed, *majority):
            node.stop()
        for node in (outdated, informed):
            node.start()
        expect(accepts(outdated, "old"), "the controller has not missed the rotation")
        for _ in range(8):
            time.sleep(1)
            expect(not accepts(informed, "old"), "a controller accepts the revoked password again")
        informed.stop()
        write_password(informed, "new")
        for node in (informed, *majority):
            node.start()
        expect_agreement(nodes, f"node {broker.id} to controller {outdated.bootstrap}", f"lag behind: controller {outdated.id}")
        # The new password also arrives without a leader.
        for node in (informed, *majority):
            node.stop()
        informed.start()
        write_password(outdated, "new")
        confluent.until(lambda: accepts(outdated, "new") and not accepts(outdated, "old"), "the old password still works", 60)
        for node in majority[:2]:
            node.start()
        restart(broker.bootstrap, informed.id, "--wait=100", code=0)
