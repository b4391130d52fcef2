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
from releases import Release, load, lost, violations
from rust_api import Api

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
    ("crates/api/src/lib.rs", "port: u16", "port: u32", "rust floe_api::operator_token_file fn(u16)"),
    ("crates/api/src/lib.rs", "pub use query::Query", "pub(crate) use query::Query", "rust floe_api::Query type"),
    ("crates/api/src/node.rs", r"(pub trait NodeApi.*\{)", r"\1 fn added(&self);", "rust floe_api::NodeApi requires"),
    ("crates/api/src/route/table/uploads.rs", "PutUpload:", "AddUpload:", "rust floe_api::Route::PutUpload variant"),
    ("crates/model/src/job.rs", "all_at_once", "atomic", "rust floe_model::Job.all_at_once"),
    ("crates/model/src/job.rs", '"AllAtOnce"', '#[doc(hidden)] "AllAtOnce"', "rust floe_model::Job.all_at_once"),
    ("crates/model/src/job.rs", "JobUiConfig", "JobUi", "rust floe_model::job::JobUiConfig type"),
]
# Changes that break nothing.
HARMLESS = [
    ("crates/model/src/job.rs", r"\bParameterizedJobConfig\b", "Parameters"),
    ("crates/model/src/job.rs", r"\Z", "#[deprecated] pub type ParameterizedJobConfig = Parameters;"),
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
    def test_only_new_types_are_non_exhaustive(self):
        tree = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name in ("crates/api", "crates/model"):
            shutil.copytree(TOOL.parents[1] / name, tree / name)
        file = tree / "crates/api/src/releases.rs"
        file.write_text(file.read_text().replace("pub struct Repeat", "#[non_exhaustive] pub struct Repeat") + "pub enum Added { A }")
        found = Api(tree).extensibility({fact for release in load().values() for fact in release.facts})
        self.assertEqual([line.split()[0] for line in found], ["floe_api::releases::Added", "floe_api::releases::RepeatRequest"])

    def test_each_kind_of_break_is_reported(self):
        tree, root = Path(self.enterContext(tempfile.TemporaryDirectory())), TOOL.parents[1]
        for name in ["crates/api", "crates/model", "crates/server/src/http", "docs/reference", "examples", "hosts", "modules", "nix", "nixos-tests", "templates"]:
            shutil.copytree(root / name, tree / name)
        for name in ("flake.nix", "Cargo.toml"):
            shutil.copy(root / name, tree)
        for name, pattern, replacement, *_ in EDITS + HARMLESS:
            text, count = re.subn(pattern, replacement, (tree / name).read_text())
            self.assertTrue(count, f"{name} has no {pattern}")
            (tree / name).write_text(text)
        cases = "".join(f'"{arguments}") {FLOE} "$@" {change} ;;\n' for arguments, change, _ in WRAPPED)
        wrapper = tree / "floe"
        wrapper.write_text(f'#!/bin/sh\nPATH={Path(shutil.which("sed")).parent}\ncase "$*" in\n{cases}*) exec {FLOE} "$@" ;;\nesac\n')
        wrapper.chmod(0o755)
        result = subprocess.run([sys.executable, "-B", TOOL, wrapper, "--tree", tree], stdout=subprocess.PIPE, text=True, check=False)
        self.assertEqual(result.returncode, 1)
        self.assertEqual([fact for *_, fact in EDITS + WRAPPED if f"): {fact}" not in result.stdout], [])
        self.assertEqual(re.findall(".*ParameterizedJobConfig.*", result.stdout), [])

    def test_requiring_less_is_no_break(self):
        released = {"flake f requires a b"}
        self.assertEqual(lost(released, {"flake f requires a"}, {}), set())
        self.assertEqual(lost(released, {"flake f requires a c"}, {}), released)
        self.assertEqual(lost(released, set(), {}), released)

    def test_exceptions_are_current_and_give_a_true_reason(self):
        releases = {"one": Release({"old"}, {}), "two": Release({"new"}, {})}
        for breaks, text, expected in [
            ({"new"}, "# A comment.\n\ncorrects: a wrong sum\nnew\n", "^$"),
            ({"old"}, "corrects nothing, shipped in two: renamed\nold", "^$"),
            ({"new", "old"}, "corrects: a wrong sum\nnew", r"^no longer true \(one\): old$"),
            (set(), "corrects: a wrong sum\nnew", "stale"),
            ({"new"}, "corrects:\nnew", "expected"),
            ({"new"}, "corrects nothing, shipped in three: renamed\nnew", "expected"),
            ({"new"}, "corrects nothing, shipped in two: renamed\nnew", "did not ship"),
            ({"new"}, "corrects nothing, shipped in one: renamed\nnew", "did not ship"),
        ]:
            self.assertRegex("\n".join(violations(breaks, text, releases)), expected)


if len(sys.argv) < 2:
    sys.exit(__doc__)
FLOE = shlex.quote(str(Path(sys.argv.pop(1)).resolve()))
unittest.main()
