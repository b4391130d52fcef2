"""Fails if an interface of a release has changed, or records those of a new release. See formats/README.md."""

import argparse
from pathlib import Path

import declared
import observed
import releases
from rust_api import Api


def source_facts(tree: Path) -> set[str]:
    readers = (declared.commands, declared.job_fields, declared.config_keys, declared.http_api, declared.nix_outputs)
    return {fact for reader in readers for fact in reader(tree)}


def binary_facts(floe: Path) -> set[str]:
    return {*observed.commands(floe), *observed.driver_keys(floe), *observed.session(floe)}


def record(name: str, tree: Path, floe: Path | None) -> None:
    files = (path for path in (tree / "examples").rglob("*") if path.is_file() and path.suffix != ".md")
    examples = {str(path.relative_to(tree)): path.read_text() for path in files}
    facts = source_facts(tree) | Api(tree).facts(only_exposed=True)
    if floe:
        facts.update(binary_facts(floe), observed.examples(floe, examples))
        for step in (step for step in observed.steps() if step not in facts):
            print(f"not true of {name}, so not recorded: {step}")
    releases.Release(facts, examples).save(name)


def check(tree: Path, floe: Path) -> int:
    api, recorded = Api(tree), releases.load()
    current = source_facts(tree) | binary_facts(floe) | api.facts(only_exposed=False)
    breaks: set[str] = set()
    for release in recorded.values():
        breaks |= releases.lost(release.facts, current.union(observed.examples(floe, release.examples)), api.aliases())
    violations = list(releases.violations(breaks, (releases.RECORDS / "exceptions.txt").read_text(), recorded))
    released = {fact for release in recorded.values() for fact in release.facts}
    violations += api.extensibility(released)
    print(*violations, f"surface: {len(released)} facts of {len(recorded)} releases, {len(violations)} violations", sep="\n")
    if violations:
        print("keep the old form working beside the new one; for a corrected wrong result, see formats/README.md")
    return 1 if violations else 0


parser = argparse.ArgumentParser(prog="python3 -B tools/surface", description=__doc__)
parser.add_argument("floe", type=Path, nargs="?", help="the binary built from the tree; without it, --record reads only the source")
parser.add_argument("--tree", type=Path, default=releases.RECORDS.parents[1], help="the source tree; by default this one")
parser.add_argument("--record", metavar="COMMIT", help="record the tree as this release")
args = parser.parse_args()
if args.record and not args.floe:
    record(args.record, args.tree, None)
elif not args.floe or not args.floe.is_file():
    parser.error("name an existing binary, such as target/debug/floe")
elif args.record:
    record(args.record, args.tree, args.floe.resolve())
else:
    raise SystemExit(check(args.tree, args.floe.resolve()))
