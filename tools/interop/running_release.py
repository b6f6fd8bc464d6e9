"""A release of the Helm chart whose pods run in `Kubernetes`."""

import contextlib
import json
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path

import provision
from check import Failed, expect
from client import run
from control_plane import Object
from helm_release import IMAGE, NAME, ServingRelease
from kubernetes import Kubernetes
from pods import http_get

# The end of a pod's name, such as 0 or "controller-0".
Suffix = str | int
CONTROLLERS = ("controller-0", "controller-1", "controller-2")


class RunningRelease(ServingRelease):
    """Only pods with a volume start. A container or a hook that fails ends the next wait. The folder `logs` keeps the logs of all pods."""

    # All pods have to fit on a small node.
    FLAGS = (IMAGE, *(f"--set={role}.image.pullPolicy=Never,{role}.resources.requests.cpu=100m" for role in ("broker", "controller")))
    plane: Kubernetes

    def __init__(self, plane: Kubernetes, namespace: str) -> None:
        super().__init__(plane, namespace)
        self.pods: dict[str, Object] = {}
        # The names of the pods that have been deleted in an orderly way.
        self.stopped: list[str] = []
        self.killed_uids: set[str] = set()
        self.failures: list[str] = []
        self.logs = plane.work / "logs"
        self.logs.mkdir()
        plane.kubectl("config", "set-context", "--current", f"--namespace={namespace}")
        for arguments in (("pods", self.record_pod), ("events", self.record_event)):
            threading.Thread(target=self.watch, args=arguments, daemon=True).start()

    def watch(self, kind: str, record: Callable[[str, Object], None]) -> None:
        # Without a version, the watch fails if the cache of the API server lags behind etcd.
        command = ["kubectl", "get", f"--raw=/api/v1/namespaces/{self.namespace}/{kind}?watch=true&resourceVersion=0&timeoutSeconds=86400"]
        try:
            for line in subprocess.Popen(command, env=self.plane.environment, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL).stdout or ():
                change = json.loads(line)
                expect(change["type"] != "ERROR", line.decode())
                record(change["type"], change["object"])
        finally:
            self.failures.append(f"the watch of the {kind} has ended")

    def record_pod(self, change: str, pod: Object) -> None:
        name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        self.pods[name] = pod
        with contextlib.suppress(FileNotFoundError):
            for log in self.plane.work.glob(f"var/log/pods/*_{uid}/*/*.log"):
                with contextlib.suppress(FileExistsError):
                    os.link(log, self.logs / f"{name}_{pod['metadata']['creationTimestamp']}_{log.parent.name}_{log.name}")
        if uid in self.killed_uids or pod["spec"]["restartPolicy"] == "Never":
            return
        # A JVM exits with 143 after SIGTERM.
        codes = (0, 143) if pod["spec"]["containers"][0]["command"][0] == "java" else (0,)
        for status in pod["status"].get("initContainerStatuses", []) + pod["status"].get("containerStatuses", []):
            if status["restartCount"] or status["state"].get("terminated", {}).get("exitCode", 0) not in codes:
                self.failures.append(f"{name} has failed: {status['state']} {status['lastState']}")
        if change == "DELETED":
            self.stopped.append(name)

    def record_event(self, _: str, event: Object) -> None:
        text = f"{event['involvedObject']['name']}: {event['reason']}: {event.get('message')}"
        with (self.plane.work / "events.log").open("a") as log:
            print(time.strftime("%T"), text, file=log)
        if event["reason"] == "FailedPreStopHook" and event["involvedObject"]["uid"] not in self.killed_uids:
            self.failures.append(text)

    def expect_no_failure(self) -> None:
        self.plane.expect_running()
        expect(not self.failures, "\n".join(self.failures[:3]))

    def until(self, condition: Callable[[], object], text: str) -> None:
        deadline = time.monotonic() + 600
        while not condition():
            self.expect_no_failure()
            if time.monotonic() > deadline:
                raise Failed(f"{text}\n{self.plane.kubectl('get', 'pods')}")
            time.sleep(0.5)

    def execute(self, *command: str, pod: Suffix = 0) -> str:
        return self.plane.kubectl("exec", f"{NAME}-{pod}", "--", *command)

    def follow(self, script: str) -> None:
        """Runs commands of the manual."""
        run(["bash", "-ec", script], env=self.plane.environment, cwd=provision.ROOT, seconds=600)

    def add_volumes(self, *pods: Suffix) -> None:
        for pod in pods:
            self.plane.add_volume(self.namespace, f"{NAME}-{pod}")

    def pod(self, pod: Suffix) -> Object:
        """The last known state of the newest pod with this name."""
        self.until(lambda: f"{NAME}-{pod}" in self.pods, f"there is no pod {pod}")
        return self.pods[f"{NAME}-{pod}"]

    def uid(self, pod: Suffix) -> str:
        return self.pod(pod)["metadata"]["uid"]

    def address(self, pod: Suffix) -> str:
        return self.pod(pod)["status"]["podIP"]

    def is_ready(self, pod: Suffix) -> bool:
        return any(it["type"] == "Ready" and it["status"] == "True" for it in self.pod(pod)["status"].get("conditions", []))

    def is_terminating(self, pod: Suffix) -> bool:
        return "deletionTimestamp" in self.pod(pod)["metadata"]

    def process(self, pod: Suffix) -> int | None:
        """The id of the container's first process, while that runs."""
        with contextlib.suppress(KeyError, OSError):
            container = self.pod(pod)["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
            return int(Path("/run/containerd/io.containerd.runtime.v2.task/k8s.io", container, "init.pid").read_text())
        return None

    def log(self, pod: Suffix) -> str:
        """The logs of all pods that have had this name, which may be a pattern."""
        return "".join(path.read_text(errors="replace") for path in sorted(self.logs.glob(f"{NAME}-{pod}_*")))

    def get(self, pod: Suffix, path: str) -> tuple[int, str]:
        """Requests a path of the admin port."""
        return http_get(self.address(pod), 9644, path, self.pod(pod)["spec"]["containers"][0]["livenessProbe"]["httpGet"]["scheme"])

    def take_down(self, *pods: Suffix) -> None:
        """Kills pods as the loss of their node would. Their replacements are pending until `bring_back`."""
        for pod in pods:
            uid, process = self.uid(pod), self.process(pod)
            assert process
            self.killed_uids.add(uid)
            self.plane.hold(f"{NAME}-{pod}")
            os.kill(process, signal.SIGKILL)
            self.plane.send(f"/api/v1/namespaces/{self.namespace}/pods/{NAME}-{pod}", {"gracePeriodSeconds": 0}, "DELETE")
            self.wait_until_replaced(pod, uid)

    def bring_back(self, *pods: Suffix) -> None:
        for pod in pods:
            self.plane.hold(f"{NAME}-{pod}", False)

    def wait_until_replaced(self, pod: Suffix, uid: str) -> None:
        self.until(lambda: self.uid(pod) != uid, f"the pod {pod} is not replaced")
