"""Each target of `tools/fuzz` with coverage guidance, and the decoders of the console's page without."""

import functools
import re

from check import SEED, Context, check, expect
from client import run
from lint import CONSOLE, console_modules
from provision import HERE, ROOT

from .packages import HOURS, ONLY, USER_ENVIRONMENT

FUZZ = ROOT / "tools" / "fuzz"
SECONDS = 600


def fuzz(target: str, context: Context) -> None:
    summary, _ = run([FUZZ / "run", SECONDS, target], seconds=2 * HOURS, env=USER_ENVIRONMENT)
    expect(re.match(rf"{target}: [1-9]\d* inputs", summary), f"nothing has run: {summary}")
    context.note(summary.strip())


for corpus in sorted(FUZZ.glob("corpus/*.txt")):
    check(f"fuzz: {corpus.stem} for ten minutes", long=True, seconds=3 * HOURS, **ONLY)(functools.partial(fuzz, corpus.stem))


@check("fuzz: the console's Avro and Protobuf for ten minutes", long=True, seconds=HOURS, **ONLY)
def schemas(context: Context) -> None:
    bundle = context.work / "content.mjs"
    run([console_modules() / ".bin/esbuild", CONSOLE / "src/decode/content.ts", "--bundle", "--format=esm", f"--outfile={bundle}"])
    summary, _ = run(["node", "--max-old-space-size=256", HERE / "schema_fuzzer.mjs", bundle, SECONDS, SEED], seconds=SECONDS + 120)
    context.note(summary.strip())
