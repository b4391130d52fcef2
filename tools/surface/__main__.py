"""Fails if an interface of the previous release has changed, or records those of a new release. See formats/README.md."""

import argparse
from pathlib import Path

import declared
import observed
import releases


def source_facts(tree: Path) -> set[str]:
    readers = (declared.commands, declared.job_fields, declared.config_keys, declared.http_api, declared.nix_outputs)
    return {fact for reader in readers for fact in reader(tree)}


def binary_facts(floe: Path) -> set[str]:
    return {*observed.commands(floe), *observed.driver_keys(floe), *observed.session(floe)}


def record(tree: Path, floe: Path) -> None:
    files = (path for path in (tree / "examples").rglob("*") if path.is_file() and path.suffix != ".md")
    examples = {str(path.relative_to(tree)): path.read_text() for path in files}
    facts = source_facts(tree).union(binary_facts(floe), observed.examples(floe, examples))
    for step in (step for step in observed.steps() if step not in facts):
        print(f"not true, so not recorded: {step}")
    releases.Release(facts, examples).save()


def check(tree: Path, floe: Path) -> int:
    previous = releases.load()
    current = source_facts(tree).union(binary_facts(floe), observed.examples(floe, previous.examples))
    violations = list(releases.violations(releases.lost(previous.facts, current), (tree / "CHANGELOG.md").read_text()))
    print(*violations, f"surface: {len(previous.facts)} facts, {len(violations)} violations", sep="\n")
    if violations:
        print("keep the old form working, or if users gain, give the changelog an upgrade step: see formats/README.md")
    return 1 if violations else 0


parser = argparse.ArgumentParser(prog="python3 -B tools/surface", description=__doc__)
parser.add_argument("floe", type=Path, help="the binary built from the tree")
parser.add_argument("--tree", type=Path, default=releases.RECORDS.parents[1], help="the source tree; by default this one")
parser.add_argument("--record", action="store_true", help="record the tree as the previous release")
args = parser.parse_args()
if not args.floe.is_file():
    parser.error("name an existing binary, such as target/debug/floe")
elif args.record:
    record(args.tree, args.floe.resolve())
else:
    raise SystemExit(check(args.tree, args.floe.resolve()))
