"""The recorded facts of the releases, and their comparison with those of a later tree."""

import json
import lzma
import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product
from pathlib import Path

RECORDS = Path(__file__).resolve().parents[2] / "formats/surface"


@dataclass
class Release:
    facts: set[str]
    examples: dict[str, str]

    def save(self, name: str) -> None:
        number = len(list(RECORDS.glob("*.json.xz"))) + 1
        path = next(RECORDS.glob(f"*.{name}.json.xz"), RECORDS / f"{number:02}.{name}.json.xz")
        with lzma.open(path, "wt") as file:
            json.dump({"facts": sorted(self.facts), "examples": self.examples}, file, indent=0, sort_keys=True)


def load() -> dict[str, Release]:
    """The releases by name, oldest first."""
    records = {path.name.split(".")[1]: json.loads(lzma.decompress(path.read_bytes())) for path in sorted(RECORDS.glob("*.json.xz"))}
    if not records:
        raise SystemExit(f"{RECORDS} has no release")
    return {name: Release(set(record["facts"]), record["examples"]) for name, record in records.items()}


def lost(released: set[str], current: set[str], aliases: dict[str, set[str]]) -> set[str]:
    """The released facts that no longer hold. Requiring less is no break, nor is a type's new name while the old one is its alias."""
    required = {match[1]: set(match[2].split()) for fact in current if (match := re.fullmatch("(.*) requires(.*)", fact))}

    def holds(fact: str) -> bool:
        subject, requires, names = fact.partition(" requires")
        if requires:
            return subject in required and required[subject] <= set(names.split())
        if match := re.fullmatch(r"(rust \S+)(.*)", fact):
            choices = [{word, *aliases.get(word, ())} for word in re.split(r"(\w+)", match[2])]
            return any(match[1] + "".join(words) in current for words in product(*choices))
        return False

    return {fact for fact in released - current if not holds(fact)}


def violations(breaks: set[str], exceptions: str, releases: dict[str, Release]) -> Iterator[str]:
    """The breaks without an exception, and the exceptions that are stale or have no valid reason."""
    remaining = set(breaks)
    for paragraph in filter(None, re.split(r"\n\n+", re.sub(r"(?m)^#.*\n", "", exceptions).strip())):
        reason, *facts = paragraph.splitlines()
        match = re.fullmatch(r"(?:corrects|corrects nothing, shipped in (\w+)): \S.*", reason)
        if not match or not facts or (match[1] and match[1] not in releases):
            yield f"exceptions.txt: expected `corrects: WRONG RESULT` or `corrects nothing, shipped in RELEASE: TEXT`, then facts: {reason}"
            continue
        for fact in facts:
            if fact not in remaining:
                yield f"exceptions.txt: stale, remove it: {fact}"
            elif match[1] and not precedes(fact, match[1], releases):
                yield f"exceptions.txt: {match[1]} did not ship this break: {fact}"
            remaining.discard(fact)
    for fact in sorted(remaining):
        yield f"no longer true ({', '.join(name for name, release in releases.items() if fact in release.facts)}): {fact}"


def precedes(fact: str, name: str, releases: dict[str, Release]) -> bool:
    """Whether only releases before `name` have the fact."""
    names = list(releases)
    return all(fact not in releases[later].facts for later in names[names.index(name) :])
