#!/usr/bin/env python3
"""Runs a program under a seccomp filter that denies io_uring, as containers do, and optionally direct I/O, as some file systems do.

    restricted.py EPERM|ENOSYS direct|buffered[,CALL...] PROGRAM [ARGUMENT...]

Each CALL of `OTHER_CALLS` fails with EINVAL.
"""

import ctypes
import errno
import os
import struct
import sys

IO_URING_CALLS = (425, 426, 427)
OPENAT = {"x86_64": 257, "aarch64": 56}
OTHER_CALLS = {"epoll_create1": {"x86_64": 291, "aarch64": 20}, "fdatasync": {"x86_64": 75, "aarch64": 83}}
# Classic BPF (linux/filter.h), on a `struct seccomp_data` of a little-endian machine.
LOAD, IF_EQUAL, IF_ANY_BIT, RETURN = 0x20, 0x15, 0x45, 0x06
CALL_NUMBER, THIRD_ARGUMENT = 0, 32
ALLOW, FAIL_WITH = 0x7FFF0000, 0x00050000
PR_SET_SECCOMP, SECCOMP_MODE_FILTER, PR_SET_NO_NEW_PRIVS = 22, 2, 38


def prefix(error: str = "EPERM", files: str = "direct") -> list[str]:
    """The words that precede a command. Docker returns EPERM, and Podman ENOSYS."""
    return [sys.executable, "-IS", __file__, error, files]


def instructions(error: int, denies_direct_io: bool, others: list[str]) -> list[tuple[int, int, int, int]]:
    """Each has an opcode, the instructions to skip if its condition holds and if not, and an operand."""
    program = [(LOAD, 0, 0, CALL_NUMBER)]
    for call in IO_URING_CALLS:
        program += [(IF_EQUAL, 0, 1, call), (RETURN, 0, 0, FAIL_WITH | error)]
    for name in others:
        program += [(IF_EQUAL, 0, 1, OTHER_CALLS[name][os.uname().machine]), (RETURN, 0, 0, FAIL_WITH | errno.EINVAL)]
    if denies_direct_io:
        program += [(IF_EQUAL, 0, 3, OPENAT[os.uname().machine]), (LOAD, 0, 0, THIRD_ARGUMENT),
                    (IF_ANY_BIT, 0, 1, os.O_DIRECT), (RETURN, 0, 0, FAIL_WITH | errno.EINVAL)]
    return [*program, (RETURN, 0, 0, ALLOW)]


def main() -> None:
    error, files, *command = sys.argv[1:]
    files, *others = files.split(",")
    program = instructions(getattr(errno, error), files == "buffered", others)
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *each) for each in program))
    header = ctypes.create_string_buffer(struct.pack("HP", len(program), ctypes.addressof(code)))
    libc = ctypes.CDLL(None, use_errno=True)
    for arguments in ((PR_SET_NO_NEW_PRIVS, 1, 0), (PR_SET_SECCOMP, SECCOMP_MODE_FILTER, ctypes.addressof(header))):
        if libc.prctl(*map(ctypes.c_ulong, (*arguments, 0, 0))) != 0:
            sys.exit(f"cannot install the seccomp filter: {os.strerror(ctypes.get_errno())}")
    os.execv(command[0], command)


if __name__ == "__main__":
    main()
