"""Runs the container image with runc, as Podman would: with its seccomp profile, a memory limit, and a network of its own."""

import contextlib
import fcntl
import json
import os
import platform
import shutil
import socket
import subprocess
import threading
import time

import provision
from check import Failed, expect
from client import run
from network import Network

MEMORY_BYTES = 256 << 20
HOST_NAME = "broker"
WAIT_SECONDS = 30


def seccomp_profile():
    """Podman's profile in the format of runc, for a process without capabilities."""
    profile = json.loads(provision.SECCOMP_PROFILE.read_text())
    architecture = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]

    def applies(rule):
        condition = rule.get("includes") or {}
        return not condition.get("caps") and architecture in (condition.get("arches") or [architecture])

    return {"defaultAction": profile["defaultAction"], "defaultErrnoRet": profile["defaultErrnoRet"],
            "syscalls": list(filter(applies, profile["syscalls"]))}


def unpacked_image(context):
    """Builds and unpacks the image, once for all checks of a run. Returns a directory with image.tar and the bundle."""
    directory = context.work.parent / "image"
    directory.mkdir(parents=True, exist_ok=True)

    def build():
        for name in ("millrace", "millrace-tools"):
            run(["strip", "-o", directory / name, context.target.binary.with_name(name)])
        run([provision.ROOT / "tools/dist/image/build", "--fast", "--binaries", directory, "--output", directory / "image.tar"],
            seconds=120)
        run(["tar", "--extract", "--file", directory / "image.tar", f"--one-top-level={directory / 'layout'}"])
        run(["umoci", "unpack", "--image", f"{directory / 'layout'}:latest", directory / "bundle"])

    with open(directory / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        provision.once(directory, "1", build)
    return directory


def copy_stream(source, destination):
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            destination.sendall(data)
        destination.shutdown(socket.SHUT_WR)


class Host:
    """The machine of a check. Its containers with the same host name run one after the other, at the same address."""

    def __init__(self, context):
        self.work, self.image, self.count = context.work, unpacked_image(context), 0
        self.network = Network()
        # The address and the command prefix for each host name.
        self.names = {HOST_NAME: self.network.add_host()}
        self.address = self.names[HOST_NAME][0]
        # The port of the container for each published one.
        self.ports = {}

    def add_names(self, *names: str) -> None:
        """Adds host names, which all containers that are created from now on can resolve."""
        self.names |= {name: self.network.add_host() for name in names if name not in self.names}

    def publish(self, port, container_port):
        """Forwards connections like `docker run -p 127.0.0.1:port:container_port`."""
        if port not in self.ports:
            threading.Thread(target=self.forward, args=(socket.create_server(("127.0.0.1", port)), port), daemon=True).start()
        self.ports[port] = container_port

    def forward(self, listener, port):
        while True:
            outer, _ = listener.accept()
            try:
                inner = socket.create_connection((self.address, self.ports[port]))
            except OSError:
                outer.close()
                continue
            for pair in ((outer, inner), (inner, outer)):
                pair[1].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=copy_stream, args=pair, daemon=True).start()

    def volume(self, name, owner=1000):
        path = self.work / name
        path.mkdir(parents=True)
        os.chown(path, owner, 0)
        return path


class Container:
    """A container, to be used in a `with` statement. `volumes` has a directory of the host for each path in the container."""

    def __init__(self, host, variables=None, command=None, volumes=None, read_only=False, host_name=HOST_NAME):
        host.count += 1
        self.name = f"millrace-check-{os.getpid()}-{host.count}"
        self.bundle = host.work / self.name
        self.bundle.mkdir(parents=True)
        self.root = self.bundle / "rootfs"
        self.runc = ["runc", "--root", str(self.bundle / "state")]
        image = host.image / "bundle/rootfs"
        self.root.mkdir()
        run(["cp", "--archive", *(path for path in image.iterdir() if path.name != "usr"), self.root])
        # The programs are large, and the user cannot change them.
        run(["cp", "--archive", "--link", image / "usr", self.root])
        (self.root / "etc/hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{it[0]} {name}\n" for name, it in host.names.items()))
        spec = json.loads((host.image / "bundle/config.json").read_text())
        process, linux = spec["process"], spec["linux"]
        process.update(terminal=False, capabilities={}, args=command or process["args"])
        process["env"] += [f"{name}={value}" for name, value in (variables or {}).items()]
        # There is enough locked memory for io_uring, so that only the seccomp profile denies it.
        process["rlimits"] = [{"type": name, "soft": limit, "hard": limit}
                              for name, limit in (("RLIMIT_NOFILE", 1024), ("RLIMIT_MEMLOCK", 8 << 20))]
        spec.update(hostname=host_name, root={"path": "rootfs", "readonly": read_only})
        # umoci mounts a tmpfs for each volume of the image. Docker uses a directory with the owner and mode of the image's.
        anonymous = {mount["destination"]: self.root / mount["destination"][1:] for mount in spec["mounts"]
                     if not mount["destination"].startswith(("/dev", "/proc", "/sys"))}
        spec["mounts"] = [mount for mount in spec["mounts"] if mount["destination"] not in anonymous]
        spec["mounts"] += [{"destination": path, "type": "bind", "source": str(source), "options": ["bind", "rw"]}
                           for path, source in {**anonymous, **(volumes or {})}.items()]
        linux["namespaces"] = [{"type": kind} for kind in ("pid", "ipc", "uts", "mount", "cgroup")]
        linux["namespaces"].append({"type": "network", "path": f"/proc/{host.names[host_name][1][2]}/ns/net"})
        linux["resources"]["memory"] = {"limit": MEMORY_BYTES}
        linux["seccomp"] = seccomp_profile()
        (self.bundle / "config.json").write_text(json.dumps(spec))

    def __enter__(self):
        with open(self.bundle / "stdout", "w") as out, open(self.bundle / "stderr", "w") as err:
            self.began = time.monotonic()
            self.process = subprocess.Popen([*self.runc, "run", "--bundle", self.bundle, self.name],
                                            stdin=subprocess.DEVNULL, stdout=out, stderr=err)
        return self

    def __exit__(self, *_):
        run([*self.runc, "delete", "--force", self.name], code=None)
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.root)

    def output(self, stream):
        return (self.bundle / stream).read_text(errors="replace")

    def wait_until(self, condition, what):
        deadline = time.monotonic() + WAIT_SECONDS
        while not condition():
            expect(self.process.poll() is None and time.monotonic() < deadline,
                   f"waited in vain for {what} (exit code {self.process.poll()}):\n{self.output('stderr')[-2000:]}")
            time.sleep(0.002)

    def wait_for_line(self, text="Kafka Server started"):
        self.wait_until(lambda: text in self.output("stdout"), f"`{text}` on standard output")

    def execute(self, *command, **options):
        """Like `docker exec`. Returns the standard output."""
        self.wait_until(lambda: '"running"' in run([*self.runc, "state", self.name], code=None)[0], "the container to run")
        return run([*self.runc, "exec", self.name, *command], **options)[0]

    def copy_in(self, path, text, mode):
        """Like `docker cp`, which creates files that belong to root."""
        staged = self.bundle / "staged"
        staged.write_text(text)
        staged.chmod(mode)
        staged.rename(self.root / path[1:])

    def signal(self, name):
        run([*self.runc, "kill", self.name, name])

    def exit_code(self):
        try:
            return self.process.wait(WAIT_SECONDS)
        except subprocess.TimeoutExpired:
            raise Failed(f"the container has not exited:\n{self.output('stderr')[-2000:]}") from None
