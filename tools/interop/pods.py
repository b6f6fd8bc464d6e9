"""Runs pods in place of a kubelet: each with its own address, its volumes, its user and a read-only root file system.

The programs of this machine stand for the images, and a hosts file for the cluster's DNS. Resource limits, seccomp profiles and
network policies are not applied.
"""

import contextlib
import http.client
import os
import re
import shutil
import signal
import socket
import subprocess
from pathlib import Path

import provision
from check import expect
from network import Network


class Kubelet:
    """The network and the files of the pods in one namespace of a `ControlPlane`. It moves this process to that network."""

    def __init__(self, plane, namespace, binary):
        self.work, self.binary = plane.work, binary
        self.config_maps, self.services = plane.objects(namespace, "configmaps"), plane.objects(namespace, "services")
        self.network = Network()
        self.hosts = self.work / "hosts"
        self.hosts.write_text("127.0.0.1 localhost\n")

    def publish(self, pod):
        """Adds the names of a pod that is not ready yet, as a headless Service does."""
        metadata, name = pod.object["metadata"], pod.spec["subdomain"]
        service = self.services[name]["spec"]
        expect(service["clusterIP"] == "None" and service.get("publishNotReadyAddresses") and
               service["selector"].items() <= metadata["labels"].items(), f"the Service {name} does not publish {pod.name}")
        domain = f"{name}.{metadata['namespace']}.svc.cluster.local"
        with self.hosts.open("a") as hosts:
            hosts.write(f"{pod.address} {pod.name}.{domain} {pod.name}\n{pod.address} {domain}\n")

    def sandbox(self):
        """Returns the start of a command line of bubblewrap, with the system's programs and the names of the pods."""
        line = [provision.KUBERNETES / "bin" / "bwrap", "--unshare-pid", "--as-pid-1", "--unshare-uts", "--clearenv", "--proc", "/proc",
                "--dev", "/dev", "--perms", "0755", "--dir", "/etc", "--ro-bind", self.hosts, "/etc/hosts"]
        for path in ("/usr", "/bin", "/lib", "/lib64", "/sys", "/etc/ld.so.cache", *Path("/etc").glob("java*")):
            line += ["--ro-bind-try", path, path]
        return line


class Pod:
    """A pod with one container. Its volumes outlast restarts."""

    def __init__(self, kubelet, pod):
        self.kubelet, self.object, self.spec, self.name = kubelet, pod, pod["spec"], pod["metadata"]["name"]
        [self.container] = self.spec["containers"]
        self.address, self.inside = kubelet.network.add_host()
        self.directory, self.process = kubelet.work / self.name, None
        self.log = self.directory / "log"
        for volume in self.spec["volumes"]:
            path = self.directory / volume["name"]
            path.mkdir(parents=True)
            if "configMap" in volume:
                for name, text in kubelet.config_maps[volume["configMap"]["name"]]["data"].items():
                    (path / name).write_text(text)
            elif "persistentVolumeClaim" in volume:
                # A new ext4 file system that belongs to root, as the kubelet prepares it.
                (path / "lost+found").mkdir()
                os.chown(path, 0, self.spec["securityContext"]["fsGroup"])
                path.chmod(0o2775)
            else:
                path.chmod(0o777)

    def field(self, path):
        label = re.fullmatch(r"metadata\.labels\['(.*)'\]", path)
        return self.object["metadata"]["labels"][label[1]] if label else self.object["metadata"][path.removeprefix("metadata.")]

    def launch(self, container):
        variables = {each["name"]: self.field(each["valueFrom"]["fieldRef"]["fieldPath"]) for each in container["env"]}
        if container["image"].startswith("apache/kafka:"):
            java = Path(shutil.which("java")).resolve().parent.parent
            files, programs = {java: java, "/opt/kafka/libs": provision.JARS}, java / "bin"
        else:
            files, programs = {"/image/millrace": self.kubelet.binary}, "/image"
        mounts = [("--ro-bind", source, path) for path, source in files.items()]
        mounts += [("--ro-bind" if mount.get("readOnly") else "--bind", self.directory / mount["name"], mount["mountPath"])
                   for mount in container["volumeMounts"]]
        line = [*self.inside, *self.kubelet.sandbox(), "--hostname", self.name, "--setenv", "PATH", f"{programs}:/usr/bin:/bin"]
        for kind, source, path in mounts:
            # Without --dir, only root could enter the parents of a mount point.
            line += ["--dir", Path(path).parent, kind, source, path]
        user = self.spec["securityContext"]
        line += ["--remount-ro", "/", "setpriv", f"--reuid={user['runAsUser']}", f"--regid={user['runAsGroup']}",
                 f"--groups={user['fsGroup']}", "--bounding-set=-all", "--no-new-privs"]
        for word in container["command"] + container.get("args", []):
            line.append(re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], word))
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def start(self):
        for container in self.spec.get("initContainers", []):
            self.launch(container)
            expect(self.process.wait() == 0, self.failure(f"{container['name']} failed"))
        self.launch(self.container)

    def stop(self):
        """Sends SIGTERM to the container's first process, and waits for the grace period at most. Returns the exit code."""
        os.kill(int(Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text()), signal.SIGTERM)
        return self.process.wait(self.spec["terminationGracePeriodSeconds"])

    def port(self, name):
        return next(port["containerPort"] for port in self.container["ports"] if port["name"] == name)

    def get(self, port, path):
        """Returns the status and the body of a response to another machine."""
        with contextlib.closing(http.client.HTTPConnection(self.address, port, timeout=20)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def passes(self, probe):
        """Returns whether a probe of the container succeeds."""
        expect(self.process.poll() is None, self.failure(f"exit code {self.process.returncode}"))
        probe = self.container[probe]
        try:
            if "httpGet" in probe:
                return self.get(self.port(probe["httpGet"]["port"]), probe["httpGet"]["path"])[0] == 200
            socket.create_connection((self.address, self.port(probe["tcpSocket"]["port"])), 20).close()
            return True
        except OSError:
            return False

    def failure(self, text):
        return f"{self.name}: {text}; end of its log:\n{self.log.read_text(errors='replace')[-2000:]}"
