"""A minimal Debian system that systemd has booted. It needs `isolation.run_isolated`, and shares the network of the caller."""

import os
import subprocess
import time
from pathlib import Path

import provision
from check import expect
from client import run
from isolation import CGROUPS


class BootedSystem:
    """All changes to its files are in `work`."""

    def __init__(self, work: Path) -> None:
        self.root, self.console = Path("/run/system"), work / "console.log"
        for name in ("upper", "work"):
            (work / name).mkdir(mode=0o755)
        layers = f"lowerdir={provision.DEBIAN},upperdir={work}/upper,workdir={work}/work"
        run(["mount", "--mkdir", "-t", "overlay", "-o", layers, "overlay", self.root])
        run(["mount", "-t", "cgroup2", "cgroup2", CGROUPS])
        self.boot()

    def boot(self) -> None:
        [libraries] = provision.DEBIAN.glob("usr/lib/*-linux-*/systemd")
        with self.console.open("ab") as console:
            self.process = subprocess.Popen(
                [provision.DEBIAN / "usr/bin/systemd-nspawn", f"--directory={self.root}", "--boot", "--register=no", "--keep-unit",
                 "--resolv-conf=off", "--link-journal=no", "--console=pipe"], stdin=subprocess.DEVNULL, stdout=console, stderr=console,
                env=os.environ | {"LD_LIBRARY_PATH": f"{libraries}:{libraries.parent}"})
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
        while not (booted := [it for it in children.read_text().split() if Path("/proc", it, "root", "run/systemd/private").exists()]):
            expect(self.process.poll() is None, f"the system does not boot:\n{self.console.read_text()[-1500:]}")
            time.sleep(0.2)
        [self.init] = booted
        self.run("systemctl is-system-running --wait", code=None)

    def reboot(self) -> None:
        # systemd-nspawn turns SIGTERM into an orderly shutdown.
        self.process.terminate()
        self.process.wait(240)
        self.boot()

    def run(self, script: str, code: int | None = 0) -> str:
        """Runs shell commands as root. Returns their standard output."""
        return run(["nsenter", "--target", self.init, "--all", "env", "-i", "PATH=/usr/sbin:/usr/bin", "sh", "-ec", script],
                   seconds=300, code=code)[0].strip()
