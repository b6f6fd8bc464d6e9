"""The control plane of Kubernetes on loopback. It validates objects and creates the pods of StatefulSets, but runs none."""

import contextlib
import http.client
import json
import os
import secrets
import ssl
import subprocess
import time

import client
import kafka_node
import provision
from check import Failed

PROGRAMS = provision.KUBERNETES / "bin"


def helm(work, *arguments, code=0):
    """Runs Helm, which knows no cluster but the one in `work`. Returns its stdout and stderr."""
    environment = {"PATH": os.environ["PATH"], "HOME": str(work), "KUBECONFIG": str(work / "kubeconfig")}
    return client.run([provision.HELM, *arguments], env=environment, code=code, seconds=90)


class ControlPlane:
    """etcd, the API server and the controller manager, with their files in `work`."""

    def __init__(self, work):
        self.work, self.token, self.processes = work, secrets.token_hex(), {}
        self.port, self.etcd_port, self.peer_port = kafka_node.free_ports(3)
        self.certificate = work / "certificates" / "apiserver.crt"

    def launch(self, name, *arguments):
        with open(self.work / f"{name}.log", "wb") as log:
            self.processes[name] = subprocess.Popen([PROGRAMS / name, *arguments], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                                    cwd=self.work, env={})

    def __enter__(self):
        self.work.mkdir(parents=True, exist_ok=True)
        (self.work / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        (self.work / "kubeconfig").write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "check",
            "clusters": [{"name": "check", "cluster": {"server": f"https://127.0.0.1:{self.port}",
                                                       "certificate-authority": str(self.certificate)}}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "check", "context": {"cluster": "check", "user": "admin"}}]}))
        etcd = f"http://127.0.0.1:{self.etcd_port}"
        peer = f"http://127.0.0.1:{self.peer_port}"
        self.launch("etcd", f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}", f"--listen-peer-urls={peer}",
                    f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}", "--unsafe-no-fsync",
                    "--heartbeat-interval=10", "--election-timeout=100")
        client.run(["openssl", "genrsa", "-out", self.work / "accounts.key", "2048"])
        self.launch("kube-apiserver", f"--etcd-servers={etcd}", "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1",
                    f"--secure-port={self.port}", "--endpoint-reconciler-type=none", "--cert-dir=certificates",
                    "--token-auth-file=tokens.csv", "--service-account-issuer=check", "--service-account-key-file=accounts.key",
                    "--service-account-signing-key-file=accounts.key", "--service-cluster-ip-range=10.96.0.0/24",
                    "--disable-admission-plugins=ServiceAccount", "--enable-priority-and-fairness=false")
        self.wait_until_ready()
        self.launch("kube-controller-manager", "--kubeconfig=kubeconfig", "--controllers=statefulset", "--leader-elect=false",
                    "--secure-port=0")
        return self

    def wait_until_ready(self):
        while True:
            with contextlib.suppress(OSError):
                if self.request("/readyz")[0] == 200:
                    return
            for name, process in self.processes.items():
                if process.poll() is not None:
                    raise Failed(f"{name} exited:\n{(self.work / f'{name}.log').read_text()[-1500:]}")
            time.sleep(0.1)

    def __exit__(self, *_):
        for process in self.processes.values():
            process.kill()
            process.wait()

    def request(self, path, body=None):
        """Gets a path, or posts an object to it. Returns the status and the text of the response."""
        tls = ssl.create_default_context(cafile=self.certificate)
        with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", self.port, context=tls, timeout=60)) as connection:
            connection.request("POST" if body else "GET", path, body and json.dumps(body),
                               {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"})
            response = connection.getresponse()
            return response.status, response.read().decode()

    def create(self, path, body):
        status, text = self.request(path, body)
        if status != 201:
            raise Failed(f"{path}: {text}")

    def objects(self, namespace, kind, group="api/v1"):
        """Returns the objects of a kind by name."""
        _, text = self.request(f"/{group}/namespaces/{namespace}/{kind}")
        return {item["metadata"]["name"]: item for item in json.loads(text)["items"]}
