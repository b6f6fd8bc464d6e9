"""Imitates the scheduler, the kubelets and DNS for a `ControlPlane`, because real Kubernetes is too slow for the gate."""

import contextlib
import signal
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Self

from check import Failed, expect
from control_plane import ControlPlane, Object
from loop_disk import run
from pods import Pod

# The zone, the internal and the external address of each node. Pods run on the node with their index.
NODES = [(f"zone-{letter}", f"10.9.0.{200 + index}", f"10.9.0.{210 + index}") for index, letter in enumerate("abc")]


class Kubelet:
    """Runs the pods of `namespaces`, each in a thread, and reports their status."""

    def __init__(self, plane: ControlPlane, binary: Path) -> None:
        self.plane, self.binary = plane, Path(binary)
        self.namespaces: set[str] = set()
        self.pods: dict[tuple[str, str], Pod] = {}
        self.deleted: set[str] = set()
        self.failures: list[str] = []
        self.ended = threading.Event()
        self.threads: list[threading.Thread] = []
        self.hosts = plane.work / "hosts"
        self.hosts_lock = threading.Lock()

    def __enter__(self) -> Self:
        self.hosts.write_text("127.0.0.1 localhost\n")
        self.hosts.with_name("nsswitch.conf").write_text("hosts: files\n")
        for index, (zone, *addresses) in enumerate(NODES):
            status = {"addresses": [{"type": kind, "address": it} for kind, it in zip(("InternalIP", "ExternalIP"), addresses)]}
            self.plane.send("/api/v1/nodes", {"metadata": {"name": f"node-{index}", "labels": {"topology.kubernetes.io/zone": zone}},
                                              "status": status})
            for address in addresses:
                run("ip", "address", "add", f"{address}/24", "dev", "bridge")
        self.spawn(self.watch)
        return self

    def __exit__(self, kind: object, error: BaseException | None, _: object) -> None:
        self.ended.set()
        for thread in self.threads:
            thread.join(30)
        if self.failures:
            raise Failed("\n".join([self.failures[0], str(error or "")]))

    def spawn(self, work: Callable[[], None]) -> None:
        def guarded() -> None:
            try:
                work()
            except Failed as failure:
                self.failures.append(str(failure))
            except (OSError, LookupError, ValueError):
                self.failures.append(traceback.format_exc(limit=-3))

        self.threads.append(threading.Thread(target=guarded, daemon=True))
        self.threads[-1].start()

    def until(self, condition: Callable[[], object], text: str) -> None:
        """Waits for a condition, unless a pod fails."""
        deadline = time.monotonic() + 240
        while not condition():
            expect(not self.failures, f"therefore {text}")
            if time.monotonic() > deadline:
                raise Failed("\n".join([text, *(pod.failure("")[-700:] for pod in self.pods.values() if pod.is_running())]))
            time.sleep(0.2)

    def watch(self) -> None:
        while not self.ended.wait(0.3):
            for namespace in list(self.namespaces):
                for found in self.plane.objects(namespace, "pods").values():
                    if "nodeName" not in found["spec"]:
                        self.schedule(found)
                    elif "deletionTimestamp" in found["metadata"]:
                        self.deleted.add(found["metadata"]["uid"])

    def schedule(self, found: Object) -> None:
        metadata = found["metadata"]
        key = metadata["namespace"], metadata["name"]
        node = int(metadata["labels"].get("apps.kubernetes.io/pod-index", 0)) % len(NODES)
        path = f"/api/v1/namespaces/{key[0]}/pods/{key[1]}"
        self.plane.send(f"{path}/binding", {"metadata": {"name": key[1]}, "target": {"kind": "Node", "name": f"node-{node}"}})
        bound = self.plane.send(path) | {"status": {"hostIP": NODES[node][1]}}
        address = self.pods[key].address if key in self.pods else self.plane.network.add_host()[0]
        pod = self.pods[key] = Pod(self.plane, bound, self.binary, address)
        self.spawn(lambda: self.run_job(pod) if pod.spec["restartPolicy"] == "Never" else self.run_node(pod))

    def publish(self, pod: Pod) -> None:
        """Adds the names of a pod that is not ready yet, as a headless Service does."""
        name = pod.spec["subdomain"]
        service = self.plane.objects(pod.namespace, "services")[name]["spec"]
        expect(service["clusterIP"] == "None" and service.get("publishNotReadyAddresses") and
               service["selector"].items() <= pod.object["metadata"]["labels"].items(), f"the Service {name} does not publish {pod.name}")
        domain = f"{name}.{pod.namespace}.svc.cluster.local"
        if f" {pod.name}.{domain}\n" not in self.hosts.read_text():
            with self.hosts_lock, self.hosts.open("a") as hosts:
                hosts.write(f"{pod.address} {pod.name}.{domain}\n{pod.address} {domain}\n")

    def start(self, pod: Pod) -> None:
        # Like the kubelet, waits for ConfigMaps and Secrets that do not exist yet.
        def has_volumes() -> bool:
            with contextlib.suppress(Failed):
                pod.create_volumes()
                return True
            return False

        self.until(has_volumes, f"{pod.name} lacks a volume")
        for container in pod.spec.get("initContainers", []):
            expect(pod.launch(container).wait() == 0, pod.failure(f"{container['name']} failed"))
        pod.process = pod.launch(pod.container)

    def report(self, pod: Pod, is_ready: bool) -> None:
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
        self.plane.send(f"{pod.path}/status", {"status": {"phase": "Running", "conditions": [ready]}}, "PATCH")

    def run_job(self, pod: Pod) -> None:
        self.start(pod)
        while pod.is_running() and not self.ended.wait(0.1):
            pass
        assert pod.process
        if pod.is_running():
            raise Failed(pod.failure(f"it has not finished (exit code {pod.stop(signal.SIGKILL)})"))
        code = pod.process.returncode
        container = {"name": pod.container["name"], "state": {"terminated": {"exitCode": code}}}
        self.plane.send(f"{pod.path}/status", {"status": {"phase": "Failed" if code else "Succeeded", "containerStatuses": [container]}},
                        "PATCH")

    def run_node(self, pod: Pod) -> None:
        self.publish(pod)
        self.start(pod)
        was_ready = None
        while pod.object["metadata"]["uid"] not in self.deleted and not self.ended.wait(0.2):
            expect(pod.is_running(), pod.failure("it has exited"))
            is_ready = all(map(pod.passes, ("startupProbe", "livenessProbe", "readinessProbe")))
            if is_ready != was_ready:
                self.report(pod, is_ready)
            was_ready = is_ready
        if self.ended.is_set():
            if pod.is_running():
                pod.stop(signal.SIGKILL)
            return
        code = pod.stop()
        expect(code == 0, pod.failure(f"exit code {code} after SIGTERM"))
        self.plane.send(pod.path, {"gracePeriodSeconds": 0}, "DELETE")
