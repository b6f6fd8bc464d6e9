#!/usr/bin/env python3
"""Installs a tool of `tools/dist/build` if it is missing, and prints its path: packaging_tools.py NAME"""

import shutil
import sys

import provision
from provision import CACHE, ROOT


def system_program(command, apt_name):
    provision.package(command, apt_name)
    return shutil.which(command)


def zig():
    """The directory with cargo-zigbuild, and with the Python in which it finds Zig."""
    provision.package("cc", "gcc libc6-dev")
    provision.venv(CACHE / "zig", ROOT / "tools" / "dist" / "requirements.txt")
    return CACHE / "zig" / "bin"


def rust_source():
    """The source of the standard library that belongs to the Rust compiler."""
    directory = CACHE / "rust-src"
    package = f"rust-src={provision.run(['rustc', '--version'], cwd=ROOT).splitlines()[-1].split()[1]}"
    provision.once(directory, package, lambda: provision.conda(directory, package))
    return directory / "lib" / "rustlib" / "src" / "rust" / "library"


def helm():
    try:
        return shutil.which("helm") or provision.helm()
    except provision.Unsupported as error:
        raise provision.Missing(f"{error}; install helm, or leave out the chart with --only") from error


TOOLS = {"binutils": lambda: system_program("readelf", "binutils"), "dpkg": lambda: system_program("dpkg-deb", "dpkg"),
         "zig": zig, "rust-src": rust_source, "helm": helm}

if __name__ == "__main__":
    try:
        print(TOOLS[sys.argv[1]]())
    except (provision.Missing, provision.Unsupported) as error:
        sys.exit(str(error))
