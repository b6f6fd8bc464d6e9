"""Runs an example. The first run installs the Kafka client in a virtual environment in the user's cache directory."""

import argparse
import fcntl
import os
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
VENV = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "millrace-examples"
PYTHON = VENV / "bin" / "python"


def install() -> None:
    requirements, stamp = HERE / "requirements.txt", VENV / "installed"
    wanted = requirements.read_text() + sys.version
    VENV.parent.mkdir(parents=True, exist_ok=True)
    with VENV.with_suffix(".lock").open("w") as lock:
        # Another terminal may be starting an example too.
        fcntl.flock(lock, fcntl.LOCK_EX)
        if stamp.exists() and stamp.read_text() == wanted:
            return
        print(f"installing the Kafka client in {VENV}", file=sys.stderr)
        subprocess.run([sys.executable, "-m", "venv", "--clear", str(VENV)], check=True)
        subprocess.run([str(PYTHON), "-m", "pip", "install", "-q", "--disable-pip-version-check", "-r", str(requirements)], check=True)
        stamp.write_text(wanted)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("example", choices=["orders", "logs", "analytics", "notifications", "jobs"])
    example = parser.parse_args().example
    try:
        install()
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"cannot install the Kafka client: {error}")
    os.execv(PYTHON, (PYTHON, "-B", "-u", HERE / f"{example}.py"))


if __name__ == "__main__":
    main()
