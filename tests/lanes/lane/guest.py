"""Runs inside a machine of the lane, and makes it what a configuration of NixOS says: files of /etc, units, users, firewall, programs.

usage: guest.py boot            at boot, before anything of it starts: the configuration that the boot loader names, or else the base one
       guest.py menu SYSTEM     writes the boot menu, with this configuration as its default
       guest.py switch SYSTEM   while it runs: another one of its configurations

It does what NixOS' own programs are documented to do: a unit that changed is stopped and started, or restarted if it says X-StopIfChanged=false; one of
which only X-Reload-Triggers= changed is reloaded; one that is gone is stopped; one that stayed as it is is left alone. The configurations are in
NAME/systems.json beside this file's copy, which the host made.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
UNITS = Path("/etc/systemd/system")
PROGRAMS = Path("/usr/local/bin")
# What this program put there, to be taken away when a configuration does not have it any more.
WRITTEN = Path("/var/lib/lane-written")
BOOT_MENU = Path("/boot/grub/grub.cfg")
GRUBENV = Path("/boot/grub/grubenv")
EMPTY_GRUBENV = "# GRUB Environment Block\n".ljust(1024, "#")
FAILED_UNITS = 4
# How long switch-to-configuration waits for systemd before it looks for failed units.
SETTLE_SECONDS = 0.25
# How long systemd is unreachable when it re-executes: longer than one poll of `floe cluster apply`.
REEXEC_SECONDS = 2
LOGIND_TRIGGERS = Path("/etc/lane-logind-triggers")
# NAME/bin has the programs of one Nix package, for the PATH of units; `system` has all programs, as a system's sw/bin does.
SEARCH_PATH = Path("/run/lane-path")
DEBIAN_PACKAGES = {
    "coreutils": ["coreutils"],
    "findutils": ["findutils"],
    "gnugrep": ["grep"],
    "gnused": ["sed"],
    "iproute2": ["iproute2"],
    "openssh": ["openssh-client"],
    "restic": ["restic"],
    "rsync": ["rsync"],
    "systemd": ["systemd", "systemd-sysv", "udev"],
    "wireguard-tools": ["wireguard-tools"],
}


def run(*command):
    """Runs a command; says so and returns false when it fails."""
    done = subprocess.run(command, stdin=subprocess.DEVNULL, check=False)
    if done.returncode != 0:
        print(f"lane: `{' '.join(command)}` ended with status {done.returncode}", file=sys.stderr)
    return done.returncode == 0


def must(*command):
    if not run(*command):
        sys.exit(1)


def unit_states(units):
    """The state of each unit, as systemd properties."""
    if not units:
        return []
    show = ["systemctl", "show", "--property=Id,ActiveState,SubState,ExecMainStatus", *units]
    shown = subprocess.run(show, stdout=subprocess.PIPE, text=True, check=True).stdout
    return [dict(line.split("=", 1) for line in block.splitlines()) for block in shown.strip().split("\n\n")]


def active_units(units):
    """Those of these units that run, or are about to."""
    return {unit["Id"] for unit in unit_states(units) if unit["ActiveState"] in ("active", "activating", "reloading")}


def failed_units(units):
    """The units that fail a NixOS switch: failed ones, and those that wait for a restart after a non-zero exit."""
    return [
        unit["Id"]
        for unit in unit_states(units)
        if unit["ActiveState"] == "failed" or (unit["SubState"] == "auto-restart" and unit["ExecMainStatus"] != "0")
    ]


def contents(system):
    """The files that the configuration has: by path, the text, or where a link leads."""
    files = {Path("/etc", name): text for name, text in system["etc"].items()}
    files[Path("/etc/tmpfiles.d/lane-system.conf")] = "".join(f"{rule}\n" for rule in system["tmpfiles"])
    for name, unit in system["units"].items():
        files[UNITS / name] = unit["text"]
        for target in unit["wantedBy"]:
            files[UNITS / f"{target}.wants" / name] = UNITS / name
    files[Path("/etc/NIXOS")] = ""
    files[PROGRAMS / "nix-env"] = HERE / "nix-env"
    if system["sshd"]:
        files[UNITS / "multi-user.target.wants/ssh.service"] = Path("/lib/systemd/system/ssh.service")
    for package in system["path"]:
        for program in Path(package, "bin").iterdir():
            files[PROGRAMS / program.name] = program
    return files


def put(files):
    """Makes the machine's files those, and removes what an earlier configuration had beyond them."""
    before = [Path(line) for line in WRITTEN.read_text().splitlines()] if WRITTEN.exists() else []
    WRITTEN.write_text("".join(f"{path}\n" for path in {*before, *files}))
    for path in set(before) - set(files):
        path.unlink(missing_ok=True)
    for path, content in files.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        unfinished = path.with_name(f".{path.name}.lane")
        unfinished.unlink(missing_ok=True)
        if isinstance(content, Path):
            unfinished.symlink_to(content)
        else:
            unfinished.write_text(content)
        unfinished.rename(path)
    WRITTEN.write_text("".join(f"{path}\n" for path in files))


def link_programs(package: str, programs: list[str]) -> None:
    """Adds programs to a package's directory in SEARCH_PATH. The first of each name counts."""
    directory = SEARCH_PATH / package / "bin"
    directory.mkdir(parents=True, exist_ok=True)
    present = set(os.listdir(directory))
    for name, program in {os.path.basename(program): program for program in reversed(programs)}.items():
        if name not in present:
            os.symlink(program, directory / name)


def restrict_path() -> None:
    """As on NixOS, a unit without a PATH of its own finds only systemd's programs."""
    for package, debian in DEBIAN_PACKAGES.items():
        files = [file for name in debian for file in Path(f"/var/lib/dpkg/info/{name}.list").read_text().splitlines()]
        link_programs(package, [file for file in files if os.path.dirname(file) in ("/bin", "/sbin", "/usr/bin", "/usr/sbin")])
    must("systemctl", "set-environment", f"PATH={SEARCH_PATH}/systemd/bin")


def reexecute_systemd() -> None:
    """NixOS does this when systemd or its settings change. The real outage is short and easy to miss, so systemd's sockets are hidden for longer."""
    sockets = [path for path in (Path("/run/systemd/private"), Path("/run/dbus/system_bus_socket")) if path.exists()]
    for path in sockets:
        path.rename(f"{path}.hidden")
    time.sleep(REEXEC_SECONDS)
    for path in sockets:
        Path(f"{path}.hidden").rename(path)
    must("systemctl", "daemon-reexec")


def activate(name, system):
    """All but the units: what NixOS' activation does before they are started."""
    put(contents(system))
    link_programs("system", [f"{directory}/{program}" for directory in (PROGRAMS, "/usr/sbin", "/usr/bin") for program in os.listdir(directory)])
    for user in system["users"]:
        if subprocess.run(["getent", "passwd", user], stdout=subprocess.DEVNULL, check=False).returncode != 0:
            must("useradd", "--system", "--user-group", "--home-dir", "/var/empty", "--shell", "/usr/sbin/nologin", user)
    must("systemd-tmpfiles", "--create", "/etc/tmpfiles.d/lane-system.conf")
    rules = Path("/run/lane-firewall.nft")
    rules.write_text(system["firewall"])
    must("nft", "--file", str(rules))
    current = Path("/run/current-system")
    current.unlink(missing_ok=True)
    current.symlink_to(toplevel(name))


def toplevel(name):
    return HERE / name_of_machine() if name == "base" else HERE / name_of_machine() / "specialisation" / name


def name_of_machine():
    return os.uname().nodename


def write_menu(default: str) -> None:
    """The parts of NixOS' GRUB menu that `floe cluster apply` reads."""
    entries = {"default": toplevel(default)} | {link.name: link.resolve() for link in Path("/nix/var/nix/profiles").glob("system-*-link")}
    BOOT_MENU.parent.mkdir(exist_ok=True)
    BOOT_MENU.write_text("save_env next_entry\n" + "".join(f'menuentry "{title}" {{\n  linux init={path}/init quiet\n}}\n' for title, path in entries.items()))
    if not GRUBENV.exists():
        GRUBENV.write_text(EMPTY_GRUBENV)
    os.sync()


def take_boot_entry() -> str:
    """The configuration to boot. As in GRUB, next_entry applies once."""
    once = re.search(r"^next_entry=(.+)", GRUBENV.read_text(), re.MULTILINE)
    GRUBENV.write_text(EMPTY_GRUBENV)
    os.sync()
    entries = dict(re.findall(r'"(.+)" {\n  linux init=(\S+)/init', BOOT_MENU.read_text()))
    path = Path(entries[once[1] if once else "default"])
    return "base" if path == toplevel("base") else path.name


def boot(systems):
    Path("/nix/store").mkdir(parents=True, exist_ok=True)
    must("mount", "--bind", str(HERE / "store"), "/nix/store")
    has_boot_loader = systems["base"].get("useBootLoader", True)
    name = take_boot_entry() if has_boot_loader and BOOT_MENU.exists() else "base"
    Path("/run/booted-system").symlink_to(toplevel(name))
    activate(name, systems[name])
    restrict_path()
    must("systemctl", "daemon-reload")
    # The targets that are about to be started have more in them now.
    must("systemctl", "--no-block", "start", "default.target")


def without_reload(unit):
    """A unit's text without what only asks for a reload."""
    return [line for line in unit.splitlines() if not line.startswith("X-Reload-Triggers=")]


def switch(name, system):
    before = {path.name: path.read_text() for path in UNITS.glob("*.service") if not path.is_symlink() and str(path) in WRITTEN.read_text().split()}
    after = {unit: given["text"] for unit, given in system["units"].items()}
    changed = {unit for unit in before if before[unit] != after.get(unit)}
    running = active_units(changed) if changed else set()
    reload = {unit for unit in running if unit in after and without_reload(before[unit]) == without_reload(after[unit])}
    restart = {unit for unit in running - reload if "X-StopIfChanged=false" in after.get(unit, "").splitlines()}
    stop = sorted(running - reload - restart)
    if stop:
        must("systemctl", "stop", *stop)
    logind_triggers = LOGIND_TRIGGERS.read_text()
    activate(name, system)
    must("systemctl", "reset-failed")
    reexecute_systemd()
    if LOGIND_TRIGGERS.read_text() != logind_triggers:
        # NixOS reloads it, which Debian 12's cannot do.
        must("systemctl", "try-restart", "systemd-logind.service")
    well = True
    if reload:
        print(f"reloading the following units: {', '.join(sorted(reload))}", flush=True)
        well = run("systemctl", "reload", *sorted(reload))
    if restart:
        print(f"restarting the following units: {', '.join(sorted(restart))}", flush=True)
        well = run("systemctl", "restart", *sorted(restart)) and well
    # What is new is wanted by it, and what was stopped and is still there.
    well = run("systemctl", "start", "default.target") and well
    again = [unit for unit in stop if unit in after]
    well = (not again or run("systemctl", "start", *again)) and well
    time.sleep(SETTLE_SECONDS)
    if failed := failed_units(after):
        print(f"warning: the following units failed: {', '.join(failed)}", file=sys.stderr)
    sys.exit(0 if well and not failed else FAILED_UNITS)


def main(what, name="base"):
    systems = json.loads((HERE / name_of_machine() / "systems.json").read_text())
    if name not in systems:
        sys.exit(f"lane: this machine has no configuration {name}; it has {', '.join(sorted(systems))}")
    if what == "boot":
        boot(systems)
    elif what == "menu":
        write_menu(name)
    else:
        switch(name, systems[name])


if __name__ == "__main__":
    os.environ["PATH"] = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    assert shutil.which("systemctl"), "guest.py runs inside a machine"
    main(*sys.argv[1:])
