"""usage: cluster_checks.py FLOE <CASES
Runs nix/lib/check.sh for each case of cluster-checks.nix, as its derivation would.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

SCRIPT = Path(__file__).resolve().parent.parent / "lib/check.sh"


def run(programs: str, check: str, files: dict[str, str]) -> subprocess.CompletedProcess[str]:
    with tempfile.TemporaryDirectory() as directory:
        for name, text in files.items():
            Path(directory, name).parent.mkdir(parents=True, exist_ok=True)
            Path(directory, name).write_text(text)
        # As in a build, the script is not root.
        user = 65534 if os.getuid() == 0 else os.getuid()
        subprocess.run(["chown", "-hR", str(user), directory], check=True)
        environment = {"PATH": f"{programs}:{os.environ['PATH']}", "HOME": "/nonexistent", "NIX_BUILD_TOP": directory}
        command = ["bash", "-c", SCRIPT.read_text(), SCRIPT.name, check]
        return subprocess.run(command, cwd=directory, env=environment, user=user, text=True, capture_output=True, check=False)


def main(floe: str) -> None:
    cases = json.load(sys.stdin)
    wrong = 0
    # A copy, because only root may be able to read the checkout.
    with tempfile.TemporaryDirectory() as programs:
        os.chmod(programs, 0o755)
        shutil.copy(floe, f"{programs}/floe")
        results = {name: run(programs, case["check"], case["files"]) for name, case in cases.items()}
    for name, result in results.items():
        output, says = result.stdout + result.stderr, cases[name]["says"]
        is_right = result.returncode == 0 if says is None else result.returncode != 0 and says in output
        if not is_right or (cases[name]["silent"] and output):
            wrong += 1
            print(f"{name}: expected {says or 'a pass'}, but the status is {result.returncode}: {output}", file=sys.stderr)
    print(f"  cases of mkCluster's checks: {len(cases) - wrong} of {len(cases)}", file=sys.stderr)
    sys.exit(wrong > 0)


main(*sys.argv[1:])
