"""A whole Kubernetes with one node. It needs `isolation.run_isolated`. The caller reaches pods and Services, also by their names."""

import json
import os
import time
from typing import Self

import containerd
import isolation
import provision
from client import run
from control_plane import PROGRAMS, SERVICES, ControlPlane
from network import Network

NODE, ZONE, EXTERNAL_ADDRESS = "node", "zone-a", "10.9.0.210"
# The kubelet does not start unless it can set these, which belong to the whole machine.
SYSCTLS = ("vm/overcommit_memory", "vm/panic_on_oom", "kernel/panic", "kernel/panic_on_oops", "kernel/keys/root_maxkeys",
           "kernel/keys/root_maxbytes")
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "cgroupDriver": "cgroupfs", "oomScoreAdj": 0,
    "failSwapOn": False, "resolvConf": "", "clusterDNS": [Network.CLIENTS], "clusterDomain": "cluster.local",
    "volumePluginDir": "/run/volume-plugins", "authorization": {"mode": "AlwaysAllow"},
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    # A full disk must neither evict pods nor remove images.
    "evictionHard": {"nodefs.available": "0%"}, "imageGCHighThresholdPercent": 100,
    # How soon a changed Secret reaches the pods.
    "syncFrequency": "10s",
}
# Answers are cached for 30 s, as is usual, so the name of a replaced pod leads to its old address for a while.
COREFILE = """
cluster.local {
    kubernetes {
        kubeconfig kubeconfig check
        ttl 30
    }
    cache 30
}
. {
    template ANY ANY {
        rcode NXDOMAIN
    }
}
"""


class Kubernetes(ControlPlane):
    """Adds the scheduler, all controllers, the kubelet, containerd, kube-proxy and CoreDNS."""

    API_FLAGS = ("--kubelet-preferred-address-types=InternalIP",)
    CONTROLLER_FLAGS = ("--flex-volume-plugin-dir=/run/volume-plugins",)

    def __enter__(self) -> Self:
        self.prepare_machine()
        self.launch(containerd.PROGRAMS / "containerd", f"--config={containerd.configure(self.work / 'containerd')}")
        super().__enter__()
        containerd.load_pause()
        # With an external cloud provider, the kubelet keeps these addresses.
        addresses = [{"type": "InternalIP", "address": Network.CLIENTS}, {"type": "ExternalIP", "address": EXTERNAL_ADDRESS}]
        self.send("/api/v1/nodes", {"metadata": {"name": NODE, "labels": {"topology.kubernetes.io/zone": ZONE}},
                                    "status": {"addresses": addresses}})
        (self.work / "kubelet.json").write_text(json.dumps(KUBELET))
        (self.work / "Corefile").write_text(COREFILE)
        node = ("--kubeconfig=kubeconfig", f"--hostname-override={NODE}")
        self.launch(PROGRAMS / "kubelet", *node, "--config=kubelet.json", "--cloud-provider=external", f"--node-ip={Network.CLIENTS}")
        self.launch(PROGRAMS / "kube-proxy", *node, "--conntrack-max-per-core=0", "--conntrack-tcp-timeout-established=0",
                    "--conntrack-tcp-timeout-close-wait=0", "--oom-score-adj=0")
        # The scheduler can miss that a claim has been bound, and by default tries such a pod again only after five minutes.
        self.launch(PROGRAMS / "kube-scheduler", "--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0",
                    "--pod-max-in-unschedulable-pods-duration=5s")
        self.launch(provision.KUBERNETES_NODE / "bin/coredns")
        while self.send(f"/api/v1/nodes/{NODE}")["spec"].get("taints"):
            self.expect_running()
            time.sleep(0.5)
        return self

    def prepare_machine(self) -> None:
        for name in SYSCTLS:
            isolation.cover(f"/proc/sys/{name}", "0\n")
        isolation.cover("/etc/resolv.conf", f"nameserver {Network.CLIENTS}\n")
        run(["mount", "--make-rshared", "/"])
        # Otherwise the bridge would change its hardware address as pods come and go.
        run(["ip", "link", "set", "bridge", "address", "02:00:00:00:00:01"])
        run(["ip", "address", "add", f"{EXTERNAL_ADDRESS}/32", "dev", "lo"])
        run(["ip", "route", "add", SERVICES, "dev", "bridge"])
        path = f"{containerd.PROGRAMS}:{provision.KUBERNETES_NODE}/bin:{provision.HELM.parent}:{os.environ['PATH']}"
        self.environment = {"PATH": path, "HOME": str(self.work), "KUBECONFIG": str(self.work / "kubeconfig"), "TMPDIR": "/run"}

    def kubectl(self, *arguments: str) -> str:
        return run(["kubectl", *arguments], env=self.environment, seconds=300)[0]

    def add_volume(self, namespace: str, pod: str) -> None:
        """Provides an empty local volume for the next claim of a pod."""
        directory = self.work / "volumes" / f"{pod}-{time.monotonic_ns()}"
        (directory / "lost+found").mkdir(parents=True)
        self.send("/api/v1/persistentvolumes", {"metadata": {"name": directory.name}, "spec": {
            "capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": str(directory)},
            "claimRef": {"namespace": namespace, "name": f"data-{pod}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": f"held/{pod}", "operator": "DoesNotExist"}]}]}}}})

    def hold(self, pod: str, is_held: bool = True) -> None:
        """Keeps new pods with this name pending, as if the node with their volume were gone."""
        self.send(f"/api/v1/nodes/{NODE}", {"metadata": {"labels": {f"held/{pod}": "" if is_held else None}}}, "PATCH")
