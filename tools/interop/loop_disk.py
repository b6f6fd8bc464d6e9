"""A file system on a loop device, to simulate full disks, stalled disks and power failures."""

import contextlib
import fcntl
import os
import struct
import subprocess
import time
from pathlib import Path

from check import Failed

# _IOR('X', 125, __u32), and its argument for a shutdown without flushing the journal of the file system.
FS_IOC_SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2
MAKE = {"ext4": ["mkfs.ext4", "-q", "-F", "-E", "lazy_itable_init=0"], "xfs": ["mkfs.xfs", "-q", "-f"],
        "btrfs": ["mkfs.btrfs", "-q", "-f"]}


def run(*command, may_fail=False):
    try:
        done = subprocess.run([str(word) for word in command], capture_output=True, text=True, timeout=60)
    except FileNotFoundError:
        raise Failed(f"{command[0]} is not installed") from None
    if done.returncode and not may_fail:
        raise Failed(f"{' '.join(map(str, command))}: {done.stderr.strip() or done.returncode}")
    return done


class LoopDisk:
    """To be used in a `with` statement. `path` is the mount point."""

    def __init__(self, work, kind, mib):
        self.kind, self.path, self.device = kind, Path(work) / f"disk-{kind}", None
        self.image = Path(work) / f"disk-{kind}.img"
        self.at_power_failure = self.image.with_suffix(".copy")
        self.mib = mib

    def __enter__(self):
        self.path.mkdir(parents=True, exist_ok=True)
        with open(self.image, "wb") as file:
            os.posix_fallocate(file.fileno(), 0, self.mib << 20)
        run(*MAKE[self.kind], self.image)
        try:
            self.attach()
            self.mount()
        except Failed:
            self.__exit__()
            raise
        return self

    def attach(self) -> None:
        self.device = run("losetup", "--find", "--show", "--direct-io=on", self.image).stdout.strip()

    def mount(self):
        if self.at_power_failure.exists():
            run("losetup", "--detach", self.device)
            self.device = None
            self.at_power_failure.replace(self.image)
            self.attach()
        run("mount", "-t", self.kind, self.device, self.path)

    def unmount(self):
        for _ in range(50):
            if run("umount", self.path, may_fail=True).returncode == 0:
                return
            time.sleep(0.1)
        run("umount", self.path)

    def freeze(self):
        run("fsfreeze", "--freeze", self.path)

    def thaw(self):
        run("fsfreeze", "--unfreeze", self.path, may_fail=True)

    def shut_down(self):
        """Loses unflushed data, as in a power failure. Nothing that is written afterwards is there after the next mount."""
        if self.kind == "btrfs":
            # It cannot be shut down before Linux 6.19.
            self.copy_device()
            return
        directory = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(directory, FS_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
        finally:
            os.close(directory)

    def copy_device(self) -> None:
        """Copies what the device has at one moment, without the page cache of its file system."""
        device = Path("/sys/block") / Path(self.device).name
        for _ in range(100):
            counters = (device / "stat").read_text().split()
            run("cp", "--sparse=always", self.image, self.at_power_failure)
            # Completed writes, discards, and operations in flight.
            after = (device / "stat").read_text().split()
            if (after[4], after[11], after[8]) == (counters[4], counters[11], "0"):
                return
        raise Failed(f"{self.device} is written without a pause")

    def free_mib(self):
        found = os.statvfs(self.path)
        return found.f_bavail * found.f_frsize >> 20

    @contextlib.contextmanager
    def filled(self):
        """Leaves no free space on the disk."""
        ballast = self.path / "ballast"
        try:
            with open(ballast, "wb") as file:
                # Other files take and free space at the same time.
                for size in (1 << 20, 1 << 16, 1 << 12):
                    with contextlib.suppress(OSError):
                        while True:
                            os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, size)
            yield
        finally:
            ballast.unlink()

    def __exit__(self, *_):
        self.thaw()
        if os.path.ismount(self.path):
            # After a failed check, the broker may still run and use the file system.
            run("umount", "--lazy", self.path, may_fail=True)
        if self.device:
            run("losetup", "--detach", self.device, may_fail=True)
        self.image.unlink(missing_ok=True)
        self.at_power_failure.unlink(missing_ok=True)
