"""The control plane of Kubernetes in a private network. It validates objects and creates pods, but runs none."""

import contextlib
import functools
import http.client
import json
import os
import secrets
import ssl
import subprocess
import time
from pathlib import Path
from typing import Any, Self

import client
import kafka_node
import provision
from check import Failed
from network import Network

PROGRAMS = provision.KUBERNETES / "bin"
SERVICES = "10.96.0.0/24"
# An object of the API, or a part of one.
Object = dict[str, Any]


def helm(work: Path, *arguments: str | Path, code: int = 0) -> tuple[str, str]:
    """Runs Helm, which knows no cluster but the one in `work`. Returns its stdout and stderr."""
    environment = {"PATH": os.environ["PATH"], "HOME": str(work), "KUBECONFIG": str(work / "kubeconfig")}
    return client.run([provision.HELM, *arguments], env=environment, code=code, seconds=330)


class ControlPlane:
    """etcd, the API server and the controller manager, with their files in `work`. It moves this process to the network of the pods."""

    API_FLAGS: tuple[str, ...] = ("--endpoint-reconciler-type=none", "--disable-admission-plugins=ServiceAccount")
    CONTROLLER_FLAGS = ("--controllers=statefulset,job,root-ca-cert-publisher",)

    def __init__(self, work: Path) -> None:
        self.work, self.token, self.network = work, secrets.token_hex(), Network()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.environment: dict[str, str] = {}
        self.port, self.etcd_port, self.peer_port = kafka_node.free_ports(3)
        self.certificate = work / "certificates" / "apiserver.crt"

    def launch(self, program: Path, *arguments: str) -> None:
        with open(self.work / f"{program.name}.log", "wb") as log:
            self.processes[program.name] = subprocess.Popen([program, *arguments], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                                            cwd=self.work, env=self.environment)

    def __enter__(self) -> Self:
        self.work.mkdir(parents=True, exist_ok=True)
        (self.work / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        (self.work / "kubeconfig").write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "check",
            "clusters": [{"name": "check", "cluster": {"server": f"https://{Network.CLIENTS}:{self.port}",
                                                       "certificate-authority": str(self.certificate)}}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "check", "context": {"cluster": "check", "user": "admin"}}]}))
        etcd = f"http://127.0.0.1:{self.etcd_port}"
        peer = f"http://127.0.0.1:{self.peer_port}"
        self.launch(PROGRAMS / "etcd", f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}", f"--listen-peer-urls={peer}",
                    f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}", "--unsafe-no-fsync",
                    "--heartbeat-interval=10", "--election-timeout=100")
        client.run(["openssl", "genrsa", "-out", self.work / "accounts.key", "2048"])
        self.launch(PROGRAMS / "kube-apiserver", f"--etcd-servers={etcd}", f"--bind-address={Network.CLIENTS}",
                    f"--advertise-address={Network.CLIENTS}", "--authorization-mode=RBAC",
                    # Kubernetes 1.35 has this by default.
                    "--feature-gates=PodTopologyLabelsAdmission=true",
                    f"--secure-port={self.port}", "--cert-dir=certificates",
                    "--token-auth-file=tokens.csv", "--service-account-issuer=check", "--service-account-key-file=accounts.key",
                    "--service-account-signing-key-file=accounts.key", f"--service-cluster-ip-range={SERVICES}",
                    "--enable-priority-and-fairness=false", *self.API_FLAGS)
        self.wait_until_ready()
        self.launch(PROGRAMS / "kube-controller-manager", "--kubeconfig=kubeconfig", *self.CONTROLLER_FLAGS,
                    f"--root-ca-file={self.certificate}", "--leader-elect=false", "--secure-port=0")
        return self

    def wait_until_ready(self) -> None:
        while True:
            with contextlib.suppress(OSError):
                if self.request("/readyz")[0] == 200:
                    return
            self.expect_running()
            time.sleep(0.1)

    def expect_running(self) -> None:
        for name, process in self.processes.items():
            if process.poll() is not None:
                raise Failed(f"{name} exited:\n{(self.work / f'{name}.log').read_text()[-1500:]}")

    def __exit__(self, *_: object) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()

    @functools.cached_property
    def tls(self) -> ssl.SSLContext:
        return ssl.create_default_context(cafile=self.certificate)

    def request(self, path: str, body: Object | str | None = None, method: str = "") -> tuple[int, str]:
        """Gets a path, or posts an object or YAML to it. Returns the status and the text of the response."""
        kind = "yaml" if isinstance(body, str) else "merge-patch+json" if method == "PATCH" else "json"
        text = body.encode() if isinstance(body, str) else body and json.dumps(body).encode()
        with contextlib.closing(http.client.HTTPSConnection(Network.CLIENTS, self.port, context=self.tls, timeout=60)) as connection:
            connection.request(method or ("POST" if body else "GET"), path, text or None,
                               {"Authorization": f"Bearer {self.token}", "Content-Type": f"application/{kind}"})
            response = connection.getresponse()
            return response.status, response.read().decode()

    def send(self, path: str, body: Object | str | None = None, method: str = "") -> Object:
        """Like `request`, but expects success. Returns the object in the response."""
        status, text = self.request(path, body, method)
        if status >= 300:
            raise Failed(f"{path}: {text}")
        return json.loads(text)

    def objects(self, namespace: str, kind: str, group: str = "api/v1") -> dict[str, Object]:
        """Returns the objects of a kind by name."""
        return {item["metadata"]["name"]: item for item in self.send(f"/{group}/namespaces/{namespace}/{kind}")["items"]}
