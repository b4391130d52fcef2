# What the scenarios of `floe cluster apply` share. SSH is real. A test cannot build or install a system, so two scripts replace Nix and nixos-anywhere.
FLAKE = "/root/test"
PROFILE = "/nix/var/nix/profiles/system"
HOSTS = [m for m in machines if m.name != "admin"]

NIX = """#!/bin/sh
set -eu
case "$3 $4" in
  "build --out-link")
    host=${6#.#nixosConfigurations.}
    system=$(cat /root/systems/${host%%.*})/specialisation/$(cat generation)
    ln -s "$(readlink -e "$system")" "$5" ;;
  "copy --substitute-on-destination") ;;
  *) exit 1 ;;
esac
"""
NIXOS_ANYWHERE = f"""#!/bin/sh
set -eu
[ "$1 $4 $5 $6 $7 $9" = "--store-paths --build-on local --copy-host-keys --extra-files --target-host" ]
tar -C "$8" -cpf- . | ssh "${{10}}" "tar -C / -xf- --no-same-owner && chmod 755 / && touch /etc/NIXOS &&
  nix-env -p {PROFILE} --set $3 && $3/bin/switch-to-configuration switch"
"""


def set_up():
    """Lets admin log in everywhere, and creates the flake."""
    start_all()
    key = admin.succeed("ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519 </dev/null && cat /root/.ssh/id_ed25519.pub")
    write(admin, "/root/bin/nix", NIX, "0755")
    write(admin, "/root/bin/nixos-anywhere", NIXOS_ANYWHERE, "0755")
    admin.succeed(f"floe cluster init -floe git+file:///floe {FLAKE} >&2")
    write(admin, f"{FLAKE}/hosts.nix", "builtins.fromJSON (builtins.readFile ./inventory.json)")
    for host in HOSTS:
        write(host, "/root/.ssh/authorized_keys", key)
        base = host.succeed(f"base=$(readlink -e /run/booted-system) && nix-env -p {PROFILE} --set $base && sync && echo $base")
        write(admin, f"/root/systems/{host.name}", base)
        host.wait_for_open_port(22)


def declare(generation):
    """As if the operator had edited the flake."""
    admin.succeed(f"cp -fL /etc/inventories/{generation}.json {FLAKE}/inventory.json && echo {generation} >{FLAKE}/generation")


def apply_command(flags):
    return f"env PATH=/root/bin:$PATH floe cluster apply -min-healthy-time 2s {flags} {FLAKE}"


def apply(flags="-yes", status=0):
    """Runs floe cluster apply to its end; returns all its output."""
    code, output = admin.execute(f"{apply_command(flags)} 2>&1", timeout=1500)
    admin.log(output)
    t.assertEqual(code, status, output)
    return output


def start_apply(flags="-yes"):
    """As in a terminal, child processes may outlive the command."""
    admin.succeed(f"systemd-run --collect --unit apply --property KillMode=process --setenv HOME=/root --property StandardOutput=truncate:/root/events {apply_command('-json ' + flags)}")


def events():
    """The events of the apply that runs in the background."""
    lines = admin.succeed("cat /root/events").splitlines(keepends=True)
    return [json.loads(line) for line in lines if line.startswith("{") and line.endswith("\n")]


def wait_for_event(what, matches, after=0):
    """Returns the number of events up to the first one after `after` that matches. Fails at once if the apply ends without one."""

    def numbers():
        return [number for number, event in enumerate(events(), 1) if number > after and (matches(event) or event["Event"] in ("error", "finished"))]

    wait_for(what, numbers, timeout=600)
    number = numbers()[0]
    t.assertTrue(matches(events()[number - 1]), events())
    return number


def is_away(event):
    return event["Event"] == "waiting" and event["Message"].startswith(("rebooting", "unreachable"))


def power_on(host):
    """A VM ends when it reboots."""
    host.wait_for_shutdown()
    host.start()


def generation_of(host, link="/run/current-system"):
    """The name of the generation that a link leads to."""
    system = host.succeed(f"readlink -e {link}").strip()
    base = admin.succeed(f"cat /root/systems/{host.name}").strip()
    return next(name for name in host.succeed(f"ls {base}/specialisation").split() if host.succeed(f"readlink -e {base}/specialisation/{name}").strip() == system)


def rebuild(host, generation):
    """What `nixos-rebuild switch` runs on its target."""
    base = admin.succeed(f"cat /root/systems/{host.name}").strip()
    host.succeed(f"system=$(readlink -e {base}/specialisation/{generation}) && nix-env -p {PROFILE} --set $system && $system/bin/switch-to-configuration switch >&2")


