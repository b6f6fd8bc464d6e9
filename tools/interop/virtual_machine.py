"""A machine under QEMU's software emulation, with the kernel of this Debian system, two NUMA nodes, and xfs on an NVMe disk."""

import fcntl
import itertools
import re
import shutil
import subprocess
import time
from pathlib import Path
from typing import NamedTuple, Self

import kafka_node
import namespaces
import provision
from check import expect
from client import run

from target import LISTENING


class Architecture(NamedTuple):
    debian: str
    flags: str
    console: str


ARCHITECTURES = {"x86_64": Architecture("amd64", "-machine q35 -cpu max", "ttyS0"),
                 "aarch64": Architecture("arm64", "-machine virt,gic-version=3 -cpu neoverse-n1", "ttyAMA0")}
PROCESSORS, NODES, NODE_MIB, SECTOR_BYTES = 16, 2, 3072, 4096
MODULES = ("crc32c_generic", "xfs", "nvme", "virtio_pci", "virtio_net")
COMMAND_SECONDS = 600
ADDRESS, CGROUP = "10.0.2.15", "/sys/fs/cgroup/broker"
# The first serial port has the kernel's messages, and a shell without prompts.
INIT = f"""#!/bin/busybox sh
set -e
/bin/busybox --install -s /bin
mkdir -p /proc /sys /dev /data
mount -t proc proc /proc; mount -t sysfs sysfs /sys; mount -t devtmpfs dev /dev; mount -t cgroup2 cgroup /sys/fs/cgroup
depmod; modprobe -a {" ".join(MODULES)}
ip link set lo up; ip link set eth0 up; ip address add {ADDRESS}/24 dev eth0
until [ -b /dev/nvme0n1 ]; do sleep 1; done
mount -t xfs /dev/nvme0n1 /data
echo user:x:1000:1000::/data:/bin/sh >/etc/passwd; chown user /data
stty -echo -onlcr; echo the machine has booted
set +e; while read -r line; do eval "$line"; done
"""


def system(architecture: str) -> Path:
    """Returns a directory with the kernel and the root file system. APT keeps its state there, too."""
    directory, debian = provision.CACHE / f"machine-{architecture}", ARCHITECTURES[architecture].debian
    work, root = directory / "work", directory / "root"
    options = [f"-o{it}" for it in (f"APT::Architecture={debian}", f"APT::Architectures={debian}", f"Dir::State={work}",
                                    f"Dir::Cache={work}", "Dir::State::status=/dev/null")]

    def build() -> None:
        shutil.rmtree(directory)
        (work / "lists/partial").mkdir(parents=True)
        provision.run(["apt-get", *options, "update"])
        [version] = re.findall(r"Depends: linux-image-(\S+)", provision.run(["apt-cache", *options, "depends", f"linux-image-{debian}"]))
        provision.run(["apt-get", *options, "download", f"linux-image-{version}", "busybox-static", "libc6", "libgcc-s1"], cwd=work)
        for package in work.glob("*.deb"):
            provision.run(["dpkg-deb", "--extract", package, work if package.name.startswith("linux-") else root])
        (work / f"boot/vmlinuz-{version}").rename(directory / "kernel")
        provision.run(["depmod", "--basedir", work, version])
        needed = provision.run(["modprobe", "--dirname", work, "--set-version", version, "--show-depends", "--all", *MODULES])
        for module in map(Path, set(re.findall(r"^insmod (\S+)", needed, re.MULTILINE))):
            provision.run(["install", "-D", module, root / module.relative_to(work)])
        (root / "init").write_text(INIT)
        (root / "init").chmod(0o755)
        shutil.rmtree(work)
    # Several checks can begin at once.
    with directory.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        provision.once(directory, INIT, build)
    return directory


class VirtualMachine:
    """Runs during a `with` statement, which ends without a shutdown. It can reach nothing, and `bootstrap` leads to its port 9092."""

    def __init__(self, work: Path, architecture: str, programs: list[Path], processors: int = PROCESSORS) -> None:
        self.work, self.architecture, self.system, self.processors = work, architecture, system(architecture), processors
        self.bootstrap, self.log, self.numbers = f"127.0.0.1:{kafka_node.free_port()}", work / "console.log", itertools.count()
        self.network = f"user,restrict=on,hostfwd=tcp:{self.bootstrap}-:9092"
        root = shutil.copytree(self.system / "root", work / "root", symlinks=True)
        run(["install", *programs, root / "bin"])
        run(["sh", "-c", "find . | cpio --create --format=newc --owner=0:0 >../initramfs"], cwd=root)
        run(["mkfs.xfs", "-s", f"size={SECTOR_BYTES}", "-d", f"file,name={work / 'disk'},size=64g"])

    def connect_directly(self) -> None:
        """Moves this process to a network with only the machine, at `ADDRESS`. QEMU's own forwarding is too slow for many connections."""
        namespaces.enter_network()
        run(["sh", "-ec", "ip tuntap add machine mode tap; ip address add 10.0.2.2/24 dev machine; ip link set machine up"])
        self.bootstrap, self.network = f"{ADDRESS}:9092", "tap,ifname=machine,script=no,downscript=no"

    def command(self) -> list[str]:
        kind, cores = ARCHITECTURES[self.architecture], self.processors // NODES
        nodes = " ".join(f"-object memory-backend-ram,id=memory{it},size={NODE_MIB}M "
                         f"-numa node,memdev=memory{it},cpus={it * cores}-{(it + 1) * cores - 1}" for it in range(NODES))
        line = f"""qemu-system-{self.architecture} {kind.flags} -accel tcg -nodefaults -display none -serial stdio -no-reboot
            -smp {self.processors},sockets={NODES},cores={cores} -m {NODES * NODE_MIB} {nodes} -initrd initramfs
            -drive file=disk,if=none,id=disk,format=raw,discard=unmap,detect-zeroes=unmap
            -device nvme,drive=disk,serial=1,logical_block_size={SECTOR_BYTES},physical_block_size={SECTOR_BYTES}
            -netdev {self.network},id=network -device virtio-net-pci,netdev=network,romfile="""
        return [*line.split(), "-kernel", str(self.system / "kernel"), "-append", f"console={kind.console} quiet panic=-1"]

    def __enter__(self) -> Self:
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(self.command(), stdin=subprocess.PIPE, stdout=log, stderr=log, cwd=self.work, bufsize=0)
        try:
            self.await_output("the machine has booted")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def await_output(self, pattern: str) -> re.Match[str]:
        deadline = time.monotonic() + COMMAND_SECONDS
        while not (found := re.search(pattern, text := self.log.read_text(errors="replace"), re.DOTALL)):
            expect(self.process.poll() is None, f"QEMU has exited with {self.process.returncode}:\n{text[-3000:]}")
            expect(time.monotonic() < deadline, f"the console lacks `{pattern}`:\n{text[-3000:]}")
            time.sleep(0.1)
        return found

    def run(self, command: str) -> str:
        """Runs a line in the shell of root, and returns its output. It has to succeed."""
        number = next(self.numbers)
        self.process.stdin.write(f'echo "<{number}>"; {command}\necho "</{number}>$?"\n'.encode())
        output, code = self.await_output(rf"<{number}>\n(.*)</{number}>(\d+)\n").groups()
        expect(code == "0", f"`{command}` has exited with {code}:\n{output[-3000:]}")
        return output.strip()

    def start_broker(self, limit_mib: int, settings: dict[str, str]) -> str:
        """As an ordinary user in a cgroup, with systemd's default limits. Returns the log, which is in /log. `$broker` is its process."""
        self.run("echo +memory >/sys/fs/cgroup/cgroup.subtree_control")
        self.run(f"mkdir -p {CGROUP} && echo {limit_mib}M >{CGROUP}/memory.max && ulimit -Hn 524288 && : >/log")
        settings = {"listeners": "PLAINTEXT://:9092", "advertised.listeners": f"PLAINTEXT://{self.bootstrap}", **settings}
        line = "exec millrace " + " ".join(f"--override {name}={value}" for name, value in settings.items())
        self.run(f"(echo 0 >{CGROUP}/cgroup.procs && exec su - user -c '{line}') >/log 2>&1 & broker=$!")
        return self.run(f"while kill -0 $broker && ! grep -q '{LISTENING}' /log; do sleep 1; done; cat /log; kill -0 $broker")
