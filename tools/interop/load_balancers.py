"""Stands for kube-proxy and the load balancers of a cloud: forwards the ports of Services to the pods that they select."""

import relay
from check import expect
from control_plane import ControlPlane, Object
from kubelet import NODES, Kubelet
from loop_disk import run


def assign_address(plane: ControlPlane, namespace: str, service: str, host: str) -> None:
    plane.send(f"/api/v1/namespaces/{namespace}/services/{service}/status", {"status": {"loadBalancer": {"ingress": [{"ip": host}]}}}, "PATCH")


def expose(kubelet: Kubelet, namespace: str) -> list[tuple[str, int]]:
    """Gives load balancers an address, and opens node ports on all addresses of the pod's node. Returns each Service's last address."""
    services = [it for it in kubelet.plane.objects(namespace, "services").values() if it["spec"]["type"] != "ClusterIP"]
    exposed = []
    for index, service in enumerate(services):
        [port] = service["spec"]["ports"]
        if service["spec"]["type"] == "NodePort":
            addresses = [(host, port["nodePort"]) for host in NODES[index][1:]]
        else:
            host = f"10.9.0.{220 + index}"
            run("ip", "address", "add", f"{host}/24", "dev", "bridge")
            assign_address(kubelet.plane, namespace, service["metadata"]["name"], host)
            addresses = [(host, port["port"])]
        target = target_of(kubelet, service)
        for address in addresses:
            relay.Relay(address, target)
        exposed.append(addresses[-1])
    return exposed


def target_of(kubelet: Kubelet, service: Object) -> tuple[str, int]:
    def selected() -> list[tuple[str, int]]:
        pods = [pod for pod in list(kubelet.pods.values()) if pod.namespace == service["metadata"]["namespace"]]
        return [(pod.address, pod.port(spec["ports"][0]["targetPort"])) for pod in pods
                if spec["selector"].items() <= pod.object["metadata"]["labels"].items()]

    spec, name = service["spec"], service["metadata"]["name"]
    kubelet.until(selected, f"the Service {name} selects no pod")
    expect(len(selected()) == 1 and spec["publishNotReadyAddresses"], f"the Service {name} must always lead to one broker")
    return selected()[0]
