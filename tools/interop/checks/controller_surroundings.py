"""Combined nodes whose surroundings are at fault: wrong certificates, and a slow name server."""

import shutil
import socket
import threading

import namespaces
from check import Context, check
from client import run
from credentials import Authority

from . import confluent, controllers
from .controllers import OPTIONS, SETTINGS, three_nodes

# Longer than the time in which a connection to a controller has to be open.
LOOK_UP_SECONDS = 2.5
TYPE_A = b"\0\1"


@check("controllers: a combined node that waits for its quorum uses corrected certificates", **{**OPTIONS, "needs": ("venv", "openssl")})
def corrected_certificates(context: Context) -> None:
    right, wrong = Authority(context.work / "right"), Authority(context.work / "wrong")
    identity, mistaken = right.issue("node"), wrong.issue("node")
    settings = {**SETTINGS, **identity.settings(), **right.trust, "ssl.client.auth": "required",
                "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL"}
    with three_nodes(context, settings) as cluster:
        last = cluster.nodes[-1]
        last.overrides |= mistaken.settings() | wrong.trust
        for node in cluster.nodes:
            node.launch()
        controllers.wait_for_line(last, "waiting for the quorum of the controllers")
        shutil.copyfile(identity.pem, mistaken.pem)
        shutil.copyfile(right.certificate, wrong.certificate)
        for node in cluster.nodes:
            node.wait()
        controllers.wait_for_brokers(cluster)


def answer_slowly(server: socket.socket) -> None:
    """Gives each name the address 127.0.0.1."""
    while True:
        query, client = server.recvfrom(512)
        question = query[12:query.index(b"\0", 12) + 5]
        answers = int(question[-4:-2] == TYPE_A)
        header = query[:2] + bytes([0x81, 0x80, 0, 1, 0, answers, 0, 0, 0, 0])
        record = b"\xc0\x0c" + TYPE_A + b"\0\1\0\0\0\x3c\0\4" + socket.inet_aton("127.0.0.1")
        threading.Timer(LOOK_UP_SECONDS, server.sendto, (header + question + answers * record, client)).start()


@check("controllers: a cluster begins and fails over although each look-up of a name takes seconds",
       **{**OPTIONS, "needs": ("venv", "network")}, long=True)
def slow_name_server(context: Context) -> None:
    namespaces.enter_network()
    namespaces.enter_mounts()
    context.work.mkdir(parents=True, exist_ok=True)
    (context.work / "resolv.conf").write_text("nameserver 127.0.0.1\n")
    run(["ip", "link", "set", "lo", "up"])
    run(["mount", "--bind", context.work / "resolv.conf", "/etc/resolv.conf"])
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(("127.0.0.1", 53))
    threading.Thread(target=answer_slowly, args=(server,), daemon=True).start()
    with three_nodes(context) as cluster:
        voters = ",".join(f"{node.id}@node-{node.id}.test:{node.controller_port}" for node in cluster.nodes)
        for node in cluster.nodes:
            node.overrides |= {"controller.quorum.voters": voters, "controller.quorum.bootstrap.servers": ""}
        cluster.start()
        controllers.create_topic(context, controllers.TOPIC)
        controllers.write(context, range(30))
        controllers.expect_records(context, 30)
        cluster.active_controller().kill()
        confluent.create(context, "later", replicas=2)
        controllers.write(context, range(30, 60))
        controllers.expect_records(context, 60)
