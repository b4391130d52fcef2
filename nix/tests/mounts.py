"""usage: mounts.py MACHINE
Has systemd plan the boot of the machine `data-disks` of cases.nix, and checks which mounts the agent waits for and which it requires. Starts nothing.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

AWAITED = ["/srv/pg-data", "/srv/pg-data/rows/wal", "/.odd 100%", "/mnt/dynamic", "/var/lib/floe/named_volumes"]
IGNORED = ["/srv/pg", "/mnt/served"]


def run(*command: str | Path, **env: str) -> str:
    done = subprocess.run(command, env=os.environ | env, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)
    assert done.returncode == 0, done.stdout
    return done.stdout


def plan_boot(file: Path, directory: Path) -> str:
    """Returns systemd's dump of the agent's units and local-fs.target."""
    machine = json.loads(file.read_text())
    lines = [[mount["device"], path.replace(" ", r"\040"), mount["fsType"], ",".join(mount["options"])] for path, mount in machine["mounts"].items()]
    (directory / "fstab").write_text("".join(" ".join(line) + "\n" for line in lines))
    prefix = Path(shutil.which("systemd-analyze") or sys.exit("systemd-analyze is missing")).resolve().parent.parent
    generator = prefix / "lib/systemd/system-generators/systemd-fstab-generator"
    # In a container, the generator would skip devices.
    run(generator, directory, directory, directory, SYSTEMD_FSTAB=str(directory / "fstab"), SYSTEMD_SYSFS_CHECK="0")
    for name, text in machine["units"].items():
        (directory / f"{name}.service").write_text(re.sub(r"(?m)^(Exec\w+)=\S+", r"\1=/bin/true", text))
    units = ["floe.service", "floe-mounts.service", "local-fs.target"]
    return run("systemd-analyze", "verify", "--man=no", *units, SYSTEMD_UNIT_PATH=f"{directory}:", SYSTEMD_LOG_LEVEL="debug")


def related(dump: str, unit: str, kinds: str) -> set[str]:
    section = dump.split(f"-> Unit {unit}:")[1].split("-> Unit ")[0]
    return set(re.findall(rf"(?m)^\s+(?:{kinds}): (\S+)", section))


def mount_units(*paths: str) -> set[str]:
    return set(run("systemd-escape", "--path", "--suffix=mount", *paths).split())


def main(file: str) -> None:
    with tempfile.TemporaryDirectory() as directory:
        dump = plan_boot(Path(file), Path(directory))
    assert "ordering cycle" not in dump
    after = related(dump, "floe-mounts.service", "After")
    assert mount_units(*AWAITED) <= after & related(dump, "local-fs.target", "Wants"), after
    assert not mount_units(*IGNORED) & after, after
    assert related(dump, "floe-mounts.service", "Job Timeout") == {"2min"}
    assert "floe-mounts.service" in related(dump, "floe.service", "After") & related(dump, "floe.service", "Wants")
    for unit in ["floe.service", "floe-mounts.service", "local-fs.target"]:
        assert not related(dump, unit, "Requires|Requisite|BindsTo") & (mount_units(*AWAITED) | {"floe-mounts.service"}), unit
    assert mount_units("/var/lib/floe") <= related(dump, "floe.service", "Requires") & related(dump, "floe.service", "After")
    # The module warns about this one.
    assert mount_units("/mnt/strict") <= related(dump, "local-fs.target", "Requires")


main(*sys.argv[1:])
