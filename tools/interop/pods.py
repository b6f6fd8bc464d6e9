"""Runs the containers of a pod, with its address, its volumes, its user and a read-only root file system.

Local programs replace the images, and a hosts file replaces the cluster's DNS. Hooks, resource limits, seccomp profiles and
network policies are not applied.
"""

import contextlib
import functools
import http.client
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
from pathlib import Path

import provision
from control_plane import ControlPlane, Object


def sandbox(hosts: Path) -> list[str | Path]:
    """Returns the start of a command line of bubblewrap, with the system's programs and the names in `hosts`."""
    line = [provision.KUBERNETES / "bin" / "bwrap", "--unshare-pid", "--as-pid-1", "--unshare-uts", "--clearenv", "--proc", "/proc",
            "--dev", "/dev", "--perms", "0755", "--dir", "/etc", "--ro-bind", hosts, "/etc/hosts",
            "--ro-bind", hosts.with_name("nsswitch.conf"), "/etc/nsswitch.conf"]
    for path in ("/usr", "/bin", "/lib", "/lib64", "/sys", "/etc/ld.so.cache"):
        line += ["--ro-bind-try", path, path]
    return line


def kill(container: subprocess.Popen[bytes], number: signal.Signals) -> None:
    """Sends a signal to the first process in a sandbox, unless that has ended."""
    if container.poll() is None:
        os.kill(int(Path(f"/proc/{container.pid}/task/{container.pid}/children").read_text()), number)


def http_get(address: str, port: int, path: str, scheme: str = "HTTP") -> tuple[int, str]:
    """Returns the status and the body of a response. Like the kubelet, it does not verify certificates."""
    with contextlib.closing(http.client.HTTPConnection(address, port, timeout=20)) as connection:
        if scheme == "HTTPS":
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
            connection.sock = tls.wrap_socket(socket.create_connection((address, port), 20))
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()


class Pod:
    """A pod with one container. Its claims and its log are those of earlier pods with its name."""

    def __init__(self, plane: ControlPlane, pod: Object, binary: Path, address: str) -> None:
        self.plane, self.object, self.spec, self.binary, self.address = plane, pod, pod["spec"], binary, address
        self.name, self.namespace = pod["metadata"]["name"], pod["metadata"]["namespace"]
        self.path = f"/api/v1/namespaces/{self.namespace}/pods/{self.name}"
        [self.container] = self.spec["containers"]
        self.inside = plane.network.namespaces[address]
        self.directory = plane.work / self.namespace / self.name
        self.directory.mkdir(parents=True, exist_ok=True)
        self.log = self.directory / "log"
        self.log.touch()
        self.process: subprocess.Popen[bytes] | None = None

    def create_volumes(self) -> None:
        for volume in self.spec["volumes"]:
            path = self.directory / volume["name"]
            if "persistentVolumeClaim" not in volume:
                shutil.rmtree(path, ignore_errors=True)
                path.mkdir()
                path.chmod(0o777)
            elif not path.exists():
                # A new ext4 file system that belongs to root, as the kubelet prepares it.
                (path / "lost+found").mkdir(parents=True)
                os.chown(path, 0, self.spec["securityContext"]["fsGroup"])
                path.chmod(0o2775)
            [(kind, options)] = (item for item in volume.items() if item[0] != "name")
            for source in options["sources"] if kind == "projected" else [volume]:
                for name, content in self.files(source).items():
                    (path / name).write_bytes(content)
                    os.chown(path / name, 0, self.spec["securityContext"]["fsGroup"])
                    (path / name).chmod(options["defaultMode"])

    def files(self, source: Object) -> dict[str, bytes]:
        namespace = f"/api/v1/namespaces/{self.namespace}"
        if options := source.get("configMap"):
            return {key: text.encode() for key, text in self.plane.send(f"{namespace}/configmaps/{options['name']}")["data"].items()}
        if options := source.get("serviceAccountToken"):
            answer = self.plane.send(f"{namespace}/serviceaccounts/{self.spec['serviceAccountName']}/token", {"spec": {}})
            return {options["path"]: answer["status"]["token"].encode()}
        items = source.get("downwardAPI", {}).get("items", [])
        return {item["path"]: self.field(item["fieldRef"]["fieldPath"]).encode() for item in items}

    def field(self, path: str) -> str:
        if label := re.fullmatch(r"metadata\.labels\['(.*)'\]", path):
            return self.object["metadata"]["labels"].get(label[1], "")
        return str(functools.reduce(dict.__getitem__, path.split("."), self.object))

    def launch(self, container: Object, command: list[str] | None = None) -> subprocess.Popen[bytes]:
        """Starts a container, or another command in its place."""
        variables = {each["name"]: each.get("value") or self.field(each["valueFrom"]["fieldRef"]["fieldPath"]) for each in container["env"]}
        variables |= {"KUBERNETES_SERVICE_HOST": self.plane.network.CLIENTS, "KUBERNETES_SERVICE_PORT": str(self.plane.port)}
        mounts = [("--ro-bind", self.binary.with_name(name), f"/image/{name}") for name in ("millrace", "millrace-tools")]
        mounts += [("--ro-bind" if mount.get("readOnly") else "--bind", self.directory / mount["name"], mount["mountPath"])
                   for mount in container.get("volumeMounts", [])]
        line = [*self.inside, *sandbox(self.plane.work / "hosts"), "--hostname", self.name]
        for name, value in {"PATH": "/image:/usr/bin:/bin", **variables}.items():
            line += ["--setenv", name, value]
        for kind, source, path in mounts:
            # Without --dir, only root could enter the parents of a mount point.
            line += ["--dir", Path(path).parent, kind, source, path]
        user = self.spec["securityContext"]
        line += ["--remount-ro", "/", "setpriv", f"--reuid={user['runAsUser']}", f"--regid={user['runAsGroup']}",
                 f"--groups={user['fsGroup']}", "--bounding-set=-all", "--no-new-privs"]
        words = container["command"] + container.get("args", [])
        line += command or [re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], word) for word in words]
        with self.log.open("ab") as log:
            return subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def stop(self, number: signal.Signals = signal.SIGTERM) -> int:
        """Sends a signal to the container's first process, and waits for the grace period at most. Returns the exit code."""
        assert self.process
        kill(self.process, number)
        return self.process.wait(self.spec["terminationGracePeriodSeconds"])

    def port(self, name: str) -> int:
        return next(port["containerPort"] for port in self.container["ports"] if port["name"] == name)

    def passes(self, name: str) -> bool:
        """Returns whether a probe of the container succeeds."""
        probe = self.container[name]
        try:
            if "httpGet" in probe:
                return http_get(self.address, self.port(probe["httpGet"]["port"]), probe["httpGet"]["path"])[0] == 200
            socket.create_connection((self.address, self.port(probe["tcpSocket"]["port"])), 20).close()
            return True
        except OSError:
            return False

    def failure(self, text: str) -> str:
        return f"{self.name}: {text}; end of its log:\n{self.log.read_text(errors='replace')[-2000:]}"
