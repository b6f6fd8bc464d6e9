"""Moves the calling process to new namespaces, which end with it and its children."""

import ctypes
import subprocess

CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000


def unshare(flag: int, kind: str) -> None:
    if ctypes.CDLL(None, use_errno=True).unshare(flag):
        raise OSError(ctypes.get_errno(), f"cannot create a {kind} namespace")


def enter_network() -> None:
    """The new namespace has no devices but loopback, which is down."""
    unshare(CLONE_NEWNET, "network")


def enter_mounts() -> None:
    """Other processes do not see what is mounted afterwards."""
    unshare(CLONE_NEWNS, "mount")
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
