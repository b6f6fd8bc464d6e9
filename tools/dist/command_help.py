"""The manual pages and shell completions of millrace-tools, which the program generates itself."""

import gzip
from pathlib import Path

from programs import HOST, Programs
from project import run

COMPLETIONS = {"bash": "bash-completion/completions/millrace-tools", "fish": "fish/vendor_completions.d/millrace-tools.fish",
               "zsh": "zsh/vendor-completions/_millrace-tools"}


def generate(programs: Programs, share: Path) -> None:
    """Writes the files with the layout of /usr/share. Programs for another architecture cannot run, so Cargo builds one that can."""
    native = programs.architecture == HOST
    tool = [str(programs.directory / "millrace-tools")] if native else ["cargo", "run", "--locked", "--package=millrace-tools", "--"]
    pages = share / "man" / "man1"
    pages.mkdir(parents=True)
    run([*tool, "manual-pages", pages])
    for page in list(pages.iterdir()):
        page.with_suffix(".1.gz").write_bytes(gzip.compress(page.read_bytes(), mtime=0))
        page.unlink()
    for shell, name in COMPLETIONS.items():
        (share / name).parent.mkdir(parents=True)
        (share / name).write_text(run([*tool, "completions", shell]))
