"""What configurations of NixOS make, as the machines of a run see it: a folder of the host that each of them mounts when it boots.

    store/           what is /nix/store there: our own program, mounted from where it was built; for other packages a link to Debian's program; folders of files
    NAME/            the base system of the machine NAME: systems.json, bin/switch-to-configuration, etc/, sw/, initrd, specialisation/OTHER/...
    nix-env          sets the system profile
    guest.py         the program that puts all of it where NixOS would
"""

import hashlib
import json
import shutil
from pathlib import Path

from .network import command

HERE = Path(__file__).resolve().parent
SWITCH = """#!/bin/sh
# As NixOS' program of this name. guest.py is the boot loader.
case "$*" in check | test | boot | switch) ;; *) echo "usage: $0 check|test|boot|switch" >&2; exit 1 ;; esac
[ -f /etc/NIXOS ] || {{ echo "This is not a NixOS installation!" >&2; exit 1; }}
export PRE_SWITCH_CHECK='{checks}'
"$PRE_SWITCH_CHECK" "${{0%/bin/*}}" "$1" >&2 || exit 1
[ "$1" != check ] || exit 0
[ "$1" = test ] || python3 /run/lane-system/guest.py menu {name} || exit 1
[ "$1" = boot ] || exec python3 /run/lane-system/guest.py switch {name}
"""


def prepare(folder, description, program):
    """Makes the folder for a test that nix/tests/lane.nix described. `program` is our own binary on this machine."""
    folder.mkdir()
    shutil.copy(HERE / "guest.py", folder)
    shutil.copy(HERE / "nix-env", folder)
    for name, machine in description["machines"].items():
        _machine(folder / name, machine["systems"])
    systems = [system for machine in description["machines"].values() for system in machine["systems"].values()]
    store = {path: name for system in systems for path, name in system["store"].items()}
    for path, name in store.items():
        _package(folder / "store" / Path(path).relative_to("/nix/store"), name, program)
    _stack_images(folder / "store", {rule for system in systems for rule in system["tmpfiles"]})
    for path, files in ((path, files) for system in systems for path, files in system["folders"].items()):
        inside = folder / "store" / Path(path).relative_to("/nix/store")
        inside.mkdir(parents=True, exist_ok=True)
        for name, text in files.items():
            (inside / name).write_text(text)


def _stack_images(store, rules):
    """Where NixOS would build an image of examples/stack, the machines get the one that the example's `prepare` built."""
    for _, link, *_, target in (rule.split() for rule in rules if rule.startswith("L+ /var/cache/floe-stack/")):
        inside = store / Path(target).relative_to("/nix/store")
        inside.touch()
        command("mount", "--bind", link, str(inside))


def _machine(folder, systems):
    folder.mkdir()
    (folder / "systems.json").write_text(json.dumps(systems))
    for name, system in systems.items():
        inside = folder if name == "base" else folder / "specialisation" / name
        (inside / "bin").mkdir(parents=True)
        script, checks = inside / "bin/switch-to-configuration", inside / "bin/pre-switch-checks"
        script.write_text(SWITCH.format(name=name, checks=Path("/run/lane-system") / checks.relative_to(folder.parent)))
        script.chmod(0o755)
        checks.write_text("#!/bin/bash\nset -euo pipefail\n" + "".join(f"(\n{check}\n)\n" for check in system["preSwitchChecks"]))
        checks.chmod(0o755)
        (inside / "sw").symlink_to("/run/lane-path/system")
        (inside / "init").touch()
        (inside / "nixos-version").write_text("test")
        (inside / "initrd").symlink_to(f"/nix/store/{hashlib.sha256(system['initrd'].encode()).hexdigest()[:32]}-initrd")
        units = {f"systemd/system/{unit}": given["text"] for unit, given in system["units"].items()}
        for path, text in (system["etc"] | units).items():
            (inside / "etc" / path).parent.mkdir(parents=True, exist_ok=True)
            (inside / "etc" / path).write_text(text)


def _package(folder, name, program):
    (folder / "bin").mkdir(parents=True)
    target = folder / "bin" / name
    if name == Path(program).name:
        target.touch()
        # A mount of this run's own namespace, which the guest reads through; a copy for each test would be a fifth of a gigabyte.
        command("mount", "--bind", str(program), str(target))
    elif name == "caddy":
        # Only one scenario needs it, so it is not in the image.
        target.touch()
        command("mount", "--bind", shutil.which(name), str(target))
    else:
        target.symlink_to(Path("/usr/bin") / name)


def node_names(description):
    """The machines' names in the order in which they get their addresses."""
    names = sorted(description["machines"])
    for number, name in enumerate(names, 1):
        machine = description["machines"][name]
        address = f"192.168.1.{number}"
        # A machine without an agent has not said where it is reached.
        for what in ("address", "declared"):
            if machine[what] not in (address, "127.0.0.1"):
                raise ValueError(f"{name} is at {address} here, and the test's {what} address is {machine[what]}")
    return names
