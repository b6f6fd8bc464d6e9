"""Lets the simulator detect one part of its injected faults: `injected_faults.py NUMBER SIMULATOR...`.

The names come from the simulator, so a new fault needs no entry here.
"""

import re
import subprocess
import sys
import time

NUMBERS = range(1, 7)


def part(faults: list[str], number: int) -> list[str]:
    """Neighbours in the list need similar simulations, so they go to different parts."""
    return faults[NUMBERS.index(number)::len(NUMBERS)]


def main(number: int, simulator: list[str]) -> int:
    text = subprocess.run([*simulator, "-h"], stdout=subprocess.PIPE, text=True, check=True).stdout
    listed = re.search(r"--inject <[^[]*\[possible\s+values:([^]]+)]", text)
    if not listed:
        sys.exit("the help of the simulator lists no faults for --inject")
    outcomes = []
    for fault in part(listed[1].replace(",", " ").split(), number):
        began = time.monotonic()
        outcomes.append(subprocess.run([*simulator, "--inject-each", fault], check=False).returncode == 0)
        print(f"{'ok  ' if outcomes[-1] else 'FAIL'} the simulator detects {fault} ({time.monotonic() - began:.1f} s)", flush=True)
    print(f"{outcomes.count(True)} passed, {outcomes.count(False)} failed")
    return 0 if outcomes and all(outcomes) else 1


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), sys.argv[2:]))
