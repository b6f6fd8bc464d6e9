"""The Debian package. Its fixed files are in debian/."""

import email.utils
import gzip
import hashlib
import os
import shutil
from pathlib import Path
from string import Template

import documents
from programs import Programs, commit_of, link_kafka_commands
from project import HERE, ROOT, BuildError, Project, run

SOURCES = HERE / "debian"
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
# The packages of the libraries that a build with the system's compiler can need.
LIBRARY_PACKAGES = {"libgcc_s.so.1": "libgcc-s1", "libstdc++.so.6": "libstdc++6", "libz.so.1": "zlib1g"}
CONFIGURATION = "etc/millrace/server.properties"


def build(project: Project, programs: Programs, share: Path, work: Path, *, fast: bool) -> Path:
    root = work / "debian"
    values = {
        "version": project.version.replace("-", "~"),
        "commit": commit_of(programs.directory, project.version),
        "architecture": ARCHITECTURES[programs.architecture],
        "maintainer": f"{os.environ.get('DEBFULLNAME', 'millrace')} <{os.environ.get('DEBEMAIL', 'millrace@packages.invalid')}>",
        "date": email.utils.formatdate(project.timestamp).replace("-0000", "+0000"),
        "libraries": library_dependencies(programs),
    }
    programs.install(root / "usr/bin")
    link_kafka_commands(root / "usr")
    shutil.copytree(share, root / "usr/share")
    documents.install(root / "usr/share/doc/millrace", programs.architecture)
    write(root / "usr/share/doc/millrace/changelog.gz", gzip.compress(fill("changelog", values), mtime=0))
    write(root / "usr/share/doc/millrace/copyright", (SOURCES / "copyright").read_bytes())
    write(root / "usr/share/lintian/overrides/millrace", (SOURCES / "lintian-overrides").read_bytes())
    write(root / CONFIGURATION, (SOURCES / "server.properties").read_bytes())
    write(root / "lib/systemd/system/millrace.service", unit())
    write_control_files(root, values)
    package = work / f"millrace_{values['version']}_{values['architecture']}.deb"
    run(["dpkg-deb", "--root-owner-group", "-Znone" if fast else "-Zxz", "--build", root, package],
        environment={"SOURCE_DATE_EPOCH": str(project.timestamp)})
    return package


def library_dependencies(programs: Programs) -> str:
    if unknown := programs.other_libraries - set(LIBRARY_PACKAGES):
        raise BuildError(f"the programs need {', '.join(sorted(unknown))}: add its package to LIBRARY_PACKAGES in {__file__}")
    return ", ".join([f"libc6 (>= {programs.glibc})", *sorted(LIBRARY_PACKAGES[name] for name in programs.other_libraries)])


def unit() -> bytes:
    """The unit of the manual, with the path of the packaged program and the mode that `postinst` gives the data."""
    text = (ROOT / "docs" / "millrace.service").read_bytes().replace(b"/usr/local/bin/", b"/usr/bin/")
    return text.replace(b"StateDirectory=millrace\n", b"StateDirectory=millrace\nStateDirectoryMode=0750\n")


def write_control_files(root: Path, values: dict[str, str]) -> None:
    files = sorted(path for path in root.rglob("*") if path.is_file() and not path.is_symlink())
    sums = [f"{hashlib.md5(path.read_bytes(), usedforsecurity=False).hexdigest()}  {path.relative_to(root)}\n"
            for path in files if path != root / CONFIGURATION]
    kibibytes = sum(-(-path.stat().st_size // 1024) for path in files)
    write(root / "DEBIAN/control", fill("control", {**values, "size": str(kibibytes)}))
    write(root / "DEBIAN/md5sums", "".join(sums).encode())
    write(root / "DEBIAN/conffiles", f"/{CONFIGURATION}\n".encode())
    for script in ("postinst", "prerm", "postrm"):
        shutil.copyfile(SOURCES / script, root / "DEBIAN" / script)
        (root / "DEBIAN" / script).chmod(0o755)


def fill(name: str, values: dict[str, str]) -> bytes:
    return Template((SOURCES / name).read_text()).substitute(values).encode()


def write(path: Path, content: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)
