"""A writable view of this machine's root file system, in which packages can be installed without changing the machine."""

import os
import shutil
from pathlib import Path

import namespaces
from client import run

# Replaces systemd, which cannot run inside another system without changing its cgroups and kernel settings.
SYSTEMCTL = '#!/bin/sh\necho "$*" >> /run/systemctl-calls\n'


class OverlaySystem:
    """Moves the calling process into a mount and a network namespace of its own. All changes end with that process."""

    def __init__(self, work):
        namespaces.enter_mounts()
        namespaces.enter_network()
        run(["ip", "link", "set", "lo", "up"])
        work.mkdir(parents=True)
        run(["mount", "-t", "tmpfs", "tmpfs", work])
        self.root = work / "root"
        for name in ("root", "upper", "work"):
            (work / name).mkdir(mode=0o755)
        run(["mount", "-t", "overlay", "overlay", "-o", f"lowerdir=/,upperdir={work}/upper,workdir={work}/work", self.root])
        for name in ("dev", "proc", "sys"):
            run(["mount", "--rbind", f"/{name}", self.root / name])
        run(["mount", "-t", "tmpfs", "tmpfs", self.root / "run"])
        self.path("/run/systemd/system").mkdir(parents=True)
        self.path("/run/systemctl-calls").touch()
        self.path("/run/bin").mkdir()
        self.path("/run/bin/systemctl").write_text(SYSTEMCTL)
        self.path("/run/bin/systemctl").chmod(0o755)
        # Container images use it to forbid starting and stopping services.
        self.path("/usr/sbin/policy-rc.d").unlink(missing_ok=True)

    def path(self, inside):
        return self.root / Path(inside).relative_to("/")

    def command(self, *arguments):
        return [shutil.which("chroot", path=os.defpath + ":/usr/sbin"), self.root, "env", "-i",
                "PATH=/run/bin:/usr/sbin:/usr/bin:/sbin:/bin", *arguments]

    def run(self, *arguments, **options):
        return run(self.command(*arguments), **options)[0]

    def take_systemctl_calls(self):
        """Returns the arguments of each call since the last time."""
        calls = self.path("/run/systemctl-calls").read_text().splitlines()
        self.path("/run/systemctl-calls").write_text("")
        return calls
