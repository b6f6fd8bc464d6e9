"""Finds the differences between two sets of answers, and matches them with the table in accepted.md."""

import json
import lzma
import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from .schemas import Message

Answers = dict[str, Message]

RECORDED = Path(__file__).with_name("kafka-4.3.1.json.xz")
ACCEPTED = Path(__file__).with_name("accepted.md")
ABSENT = "(absent)"


class Difference(NamedTuple):
    """`request` is the name of an answer, and `field` a path in it."""

    request: str
    field: str
    kafka: Any
    other: Any


class Accepted(NamedTuple):
    """A row of the table. Each column has alternative patterns, in which `*` matches any text."""

    apis: tuple[str, ...]
    cases: tuple[str, ...]
    fields: tuple[str, ...]

    def covers(self, difference: Difference) -> bool:
        api, case = difference.request.split(" | ")[:2]
        columns = zip(self, (api.split()[0], case, difference.field))
        return all(any(re.fullmatch(re.escape(pattern).replace(r"\*", ".*"), text) for pattern in patterns) for patterns, text in columns)


def load(file: Path = RECORDED) -> Answers:
    return json.loads(lzma.decompress(file.read_bytes()))


def save(answers: Answers, file: Path = RECORDED) -> None:
    """Writes one answer per line, for `xzdiff` and `xzgrep`."""
    lines = (f"{json.dumps(name)}: {json.dumps(answer, sort_keys=True)}" for name, answer in sorted(answers.items()))
    file.write_bytes(lzma.compress(("{\n" + ",\n".join(lines) + "\n}\n").encode()))


def differing_fields(path: str, kafka: Any, other: Any) -> Iterator[tuple[str, Any, Any]]:
    if kafka == other:
        return
    # An array of structures is a dictionary, unless it is empty.
    left, right = ({} if value == [] else value for value in (kafka, other))
    if not (isinstance(left, dict) and isinstance(right, dict)) or "connection" in {*left, *right}:
        yield path or "response", kafka, other
        return
    for key in sorted({*left, *right}):
        separator = "." if path and not key.startswith("[") else ""
        yield from differing_fields(path + separator + key, left.get(key, ABSENT), right.get(key, ABSENT))


def differences(kafka: Answers, other: Answers) -> list[Difference]:
    return [Difference(name, *found) for name in sorted({*kafka, *other})
            for found in differing_fields("", kafka.get(name, ABSENT), other.get(name, ABSENT))]


def accepted() -> list[Accepted]:
    rows = [line.split("|")[1:4] for line in ACCEPTED.read_text().splitlines() if line.startswith("| `")]
    return [Accepted(*(tuple(re.findall("`([^`]+)`", cell)) for cell in row)) for row in rows]


def describe(found: list[Difference]) -> list[str]:
    """One line for each field of an API that differs in the same way, with the first request that shows it."""
    alike = defaultdict(list)
    for each in found:
        alike[each.request.split()[0], re.sub(r"\[[^]]*]", "[]", each.field), f"{each.kafka!r:.200}", f"{each.other!r:.200}"].append(each)
    return [f"{first.request}: {first.field} is {other}, expected {kafka}" + (f" (and {len(more)} more)" if more else "")
            for (_, _, kafka, other), (first, *more) in alike.items()]


def unexplained(kafka: Answers, millrace: Answers) -> list[str]:
    """Describes the differences that the table does not list, and its rows that match no difference."""
    found, rows = differences(kafka, millrace), accepted()
    unlisted = [each for each in found if not any(row.covers(each) for row in rows)]
    outdated = [row for row in rows if not any(row.covers(each) for each in found)]
    return describe(unlisted) + [f"{ACCEPTED.name} lists a difference that does not occur: {row}" for row in outdated]
