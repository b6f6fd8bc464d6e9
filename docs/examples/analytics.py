"""Real-time analytics: a consumer counts the activity of users per minute, and a table shows the counts as they grow."""

import random
import sys
import time
from collections import Counter, defaultdict

from common import Event, Service, Topic, pause, run, say

ACTIONS = ["view", "cart", "buy"]
MINUTES = 5
actions: defaultdict[int, Counter[str]] = defaultdict(Counter)
users: defaultdict[int, set[str]] = defaultdict(set)


def count(event: Event) -> None:
    # The time in the event selects the minute, so an event that arrives late is still counted correctly.
    minute = event["time"] // 60 * 60
    actions[minute][event["action"]] += 1
    users[minute].add(event["user"])


def show(replaced_lines: int) -> int:
    """Prints the table, in a terminal over the previous one. Returns its number of lines."""
    lines = ["", "minute  users" + "".join(f"{action:>6}" for action in ACTIONS)]
    for minute in sorted(actions)[-MINUTES:]:
        counts = [actions[minute][action] for action in ACTIONS]
        clock = time.strftime("%H:%M", time.localtime(minute))
        lines.append(f"{clock} {len(users[minute]):>7}" + "".join(f"{each:>6}" for each in counts) + "  " + "#" * min(40, sum(counts) // 5))
    if replaced_lines and sys.stdout.isatty():
        sys.stdout.write(f"\x1b[{replaced_lines}F\x1b[J")
    say("\n".join(lines))
    return len(lines)


def main() -> None:
    topic = Topic("example-activity", partitions=3)
    counter = Service(topic, "example-analytics", count)
    counter.wait_until_assigned()

    # A web shop's last five minutes, replayed 30 times as fast.
    now, shown = int(time.time()) // 60 * 60, 0
    for minute in range(now - MINUTES * 60, now, 60):
        busiest = random.randint(10, 30)
        for second in range(minute, minute + 60, 6):
            for action in random.choices(ACTIONS, weights=[12, 3, 1], k=random.randint(1, busiest)):
                user = f"user-{random.randrange(100)}"
                topic.publish(user, {"time": second, "user": user, "action": action})
            pause(0.2)
            shown = show(shown)
        counter.wait_until_caught_up()
        shown = show(shown)


if __name__ == "__main__":
    run(main)
