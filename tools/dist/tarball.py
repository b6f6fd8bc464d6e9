"""The tarball, which has the layout of a prefix such as /usr/local."""

import shutil
from pathlib import Path

import documents
from programs import Programs, commit_of, link_kafka_commands
from project import ROOT, Project, run


def build(project: Project, programs: Programs, share: Path, work: Path, *, fast: bool) -> Path:
    prefix = work / f"millrace-{project.version}"
    programs.install(prefix / "bin")
    link_kafka_commands(prefix)
    shutil.copytree(share, prefix / "share")
    manual = prefix / "share" / "doc" / "millrace"
    documents.install(manual, programs.architecture)
    shutil.copyfile(ROOT / "LICENSE", manual / "LICENSE")
    (manual / "VERSION").write_text(f"millrace {project.version} ({commit_of(programs.directory, project.version)})\n")
    archive = work / f"{prefix.name}-linux-{programs.architecture}.tar.gz"
    run(["tar", "--create", "--file", archive, f"--use-compress-program=gzip -n -{1 if fast else 9}", "--sort=name",
         f"--mtime=@{project.timestamp}", "--owner=0", "--group=0", "--numeric-owner", "--directory", work, prefix.name])
    return archive
