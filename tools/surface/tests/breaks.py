"""usage: breaks.py FLOE. Injects a break of each kind into a copy of the tree and a wrapper of the binary, and runs the check on them."""

import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

TOOL = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(TOOL))
from releases import lost, violations

OPENAPI = "crates/server/src/http/openapi.json"
# A file, a pattern, its replacement, and the start of a fact that is lost.
EDITS = [
    (OPENAPI, '"/v1/nodes":', '"/v1/machines":', "route GET /v1/nodes"),
    (OPENAPI, '"name":"purge"', '"name":"erase"', "route DELETE /v1/job/{} ?purge"),
    (OPENAPI, '"BootstrapSecret"', '"Secret"', "json AclBootstrapRequest.BootstrapSecret"),
    (OPENAPI, r'"Rules":(\{"default":"","type":"string"\})', r'"Rules":{"anyOf":[\1,{"type":"null"}]}', "json AclPolicy.Rules is never null"),
    ("docs/reference/jobs.md", "`logs.disabled`", "`logs.off`", "job group.task.logs.disabled"),
    ("docs/reference/jobs.md", "`50`", "`60`", "job job.Priority default 50"),
    ("docs/reference/agent.md", "`audit.max_files`", "`audit.keep`", "config audit.max_files"),
    ("modules/keys.json", '"acl.policy_ttl",', "", "config acl.policy_ttl"),
    ("modules/options.nix", "joinTokenFile =", "tokenFile =", "option services.floe.joinTokenFile"),
    ("flake.nix", "gpu = withPackage", "nvidia = withPackage", "flake nixosModules.gpu"),
    ("nix/lib/default.nix", r"pkgs \? null", "pkgs", "flake lib.evalJobs requires file"),
]
# The arguments, what the wrapper does after the command, and a fact that is lost.
WRAPPED = [
    ("system -help", "| sed '/^  gc /d'", "command floe system gc"),
    ("job stop -help", "| sed s/--purge/--erase/", "flag floe job stop -purge alone"),
    ("version -help", "| sed '/^Usage/s/$/ <PART>/'", "command floe version takes 0 arguments"),
    ("job plan broken.hcl", "|| exit 1", "exit 255 floe job plan broken.hcl"),
    ("var get -out json app/db", "| sed s/Items/Values/", "json floe var get -out json app/db: .Items"),
    ("job run -output examples/hello.hcl", "| sed s/bridge/host/", "job examples/hello.hcl gives .Job.TaskGroups[].Networks[].Mode"),
    ("job validate -var driver=exec unknown-key.hcl", "2>&1 | sed 's/cap_add, //' >&2", "job exec config.cap_add"),
]


class Breaks(unittest.TestCase):
    def test_each_kind_of_break_is_reported(self):
        tree, root = Path(self.enterContext(tempfile.TemporaryDirectory())), TOOL.parents[1]
        for name in ["crates/server/src/http", "docs/reference", "examples", "hosts", "modules", "nix", "nixos-tests", "templates"]:
            shutil.copytree(root / name, tree / name)
        for name in ("flake.nix", "Cargo.toml", "CHANGELOG.md"):
            shutil.copy(root / name, tree)
        for name, pattern, replacement, *_ in EDITS:
            text, count = re.subn(pattern, replacement, (tree / name).read_text())
            self.assertTrue(count, f"{name} has no {pattern}")
            (tree / name).write_text(text)
        cases = "".join(f'"{arguments}") {FLOE} "$@" {change} ;;\n' for arguments, change, _ in WRAPPED)
        wrapper = tree / "floe"
        wrapper.write_text(f'#!/bin/sh\nPATH={Path(shutil.which("sed")).parent}\ncase "$*" in\n{cases}*) exec {FLOE} "$@" ;;\nesac\n')
        wrapper.chmod(0o755)
        result = subprocess.run([sys.executable, "-B", TOOL, wrapper, "--tree", tree], stdout=subprocess.PIPE, text=True, check=False)
        self.assertEqual(result.returncode, 1)
        self.assertEqual([fact for *_, fact in EDITS + WRAPPED if f"no longer true: {fact}" not in result.stdout], [])

    def test_requiring_less_is_no_break(self):
        released = {"flake f requires a b"}
        self.assertEqual(lost(released, {"flake f requires a"}), set())
        self.assertEqual(lost(released, {"flake f requires a c"}), released)
        self.assertEqual(lost(released, set()), released)

    def test_a_break_needs_a_step_in_the_newest_version(self):
        changelog = "# Changelog\n## 2\nUse -b. <!-- breaks: flag -a -->\n## 1\n<!-- breaks: flag -c -->"
        self.assertEqual(list(violations({"flag -a alone"}, changelog)), [])
        self.assertEqual(list(violations({"flag -a", "flag -c"}, changelog)), ["no longer true: flag -c"])
        self.assertRegex("".join(violations(set(), changelog)), "a break that there is not")


if len(sys.argv) < 2:
    sys.exit(__doc__)
FLOE = shlex.quote(str(Path(sys.argv.pop(1)).resolve()))
unittest.main()
