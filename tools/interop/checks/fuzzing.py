"""Each target of `tools/fuzz` with coverage guidance."""

import functools
import re

from check import Context, check, expect
from client import run
from provision import ROOT

from .packages import HOURS, ONLY, USER_ENVIRONMENT

FUZZ = ROOT / "tools" / "fuzz"
SECONDS = 600


def fuzz(target: str, context: Context) -> None:
    summary, _ = run([FUZZ / "run", SECONDS, target], seconds=2 * HOURS, env=USER_ENVIRONMENT)
    expect(re.match(rf"{target}: [1-9]\d* inputs", summary), f"nothing has run: {summary}")
    context.note(summary.strip())


for corpus in sorted(FUZZ.glob("corpus/*.txt")):
    check(f"fuzz: {corpus.stem} for ten minutes", long=True, seconds=3 * HOURS, **ONLY)(functools.partial(fuzz, corpus.stem))
