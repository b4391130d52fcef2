"""The recorded facts of the previous release, and their comparison with those of a later tree."""

import json
import lzma
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

RECORDS = Path(__file__).resolve().parents[2] / "formats/surface"
RECORD = RECORDS / "previous.json.xz"


@dataclass
class Release:
    facts: set[str]
    examples: dict[str, str]

    def save(self) -> None:
        with lzma.open(RECORD, "wt") as file:
            json.dump({"facts": sorted(self.facts), "examples": self.examples}, file, indent=0, sort_keys=True)


def load() -> Release:
    record = json.loads(lzma.decompress(RECORD.read_bytes()))
    return Release(set(record["facts"]), record["examples"])


def lost(released: set[str], current: set[str]) -> set[str]:
    """The released facts that no longer hold. Requiring less is no break."""
    required = {match[1]: set(match[2].split()) for fact in current if (match := re.fullmatch("(.*) requires(.*)", fact))}

    def holds(fact: str) -> bool:
        subject, requires, names = fact.partition(" requires")
        return bool(requires) and subject in required and required[subject] <= set(names.split())

    return {fact for fact in released - current if not holds(fact)}


def violations(breaks: set[str], changelog: str) -> Iterator[str]:
    """The breaks without an upgrade step. A step in the newest version's section names its facts by their start, in `<!-- breaks: TEXT -->`."""
    newest = re.split(r"(?m)^## ", changelog)[1]
    starts = tuple(re.findall(r"<!-- breaks: (.+?) -->", newest))
    for start in starts:
        if not any(fact.startswith(start) for fact in breaks):
            yield f"CHANGELOG.md names a break that there is not: {start}"
    for fact in sorted(breaks):
        if not fact.startswith(starts):
            yield f"no longer true: {fact}"
