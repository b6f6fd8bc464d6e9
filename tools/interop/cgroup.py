"""Limits the memory of a process with a cgroup. The kernel kills it if it exceeds the limit."""

import os
from pathlib import Path

V1, V2 = Path("/sys/fs/cgroup/memory"), Path("/sys/fs/cgroup")


class MemoryCgroup:
    """To be used in a `with` statement. If cgroups are unavailable, `missing` is the reason and there is no limit."""

    def __init__(self, name, limit):
        self.name, self.limit, self.path, self.missing = f"{name}-{os.getpid()}", limit, None, None

    def __enter__(self):
        is_v2 = (V2 / "cgroup.controllers").exists()
        limit, self.events = ("memory.max", "memory.events") if is_v2 else ("memory.limit_in_bytes",
                                                                           "memory.oom_control")
        path = (V2 if is_v2 else V1) / self.name
        try:
            path.mkdir()
            self.path = path
            (path / limit).write_text(str(self.limit))
        except OSError as error:
            self.missing = f"without a cgroup limit ({error})"
            self.remove()
        return self

    def prefix(self):
        """Returns a command that moves itself to the cgroup and then executes its arguments."""
        if self.path is None:
            return []
        return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.path / "cgroup.procs")]

    def kills(self):
        """Returns how many processes the kernel has killed in the cgroup."""
        if self.path is None:
            return 0
        lines = (line.split() for line in (self.path / self.events).read_text().splitlines())
        return next((int(count) for name, count in lines if name == "oom_kill"), 0)

    def anonymous_bytes(self) -> int:
        """Returns the memory of the cgroup that belongs to no file."""
        lines = (line.split() for line in (self.path / "memory.stat").read_text().splitlines())
        return next(int(count) for name, count in lines if name in ("rss", "anon"))

    def remove(self):
        if self.path is not None and self.path.exists():
            self.path.rmdir()
        self.path = None

    def __exit__(self, *_):
        self.remove()
