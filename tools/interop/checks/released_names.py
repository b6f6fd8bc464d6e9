"""What users wrote against a release keeps working: its commands, flags, settings, routes, metrics and files."""

import os
import sys

from check import FRESH, check
from client import run
from provision import ROOT


@check("released names are accepted, and released bench files load", stage=FRESH, targets=("millrace",), seconds=240)
def released_names(context):
    context.work.mkdir(parents=True, exist_ok=True)
    command = [sys.executable, ROOT / "tools/releases/names.py", "check", context.target.binary.parent]
    summary, _ = run(command, seconds=230, env={**os.environ, "TMPDIR": str(context.work)})
    context.note(summary.strip())
