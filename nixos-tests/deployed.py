# What the scenarios of `floe cluster apply` share. SSH is real. A test cannot build or install a system, so two scripts replace Nix and nixos-anywhere.
FLAKE = "/root/test"
PROFILE = "/nix/var/nix/profiles/system"
HOSTS = [m for m in machines if m.name != "admin"]

SYSTEM_DISK = "/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_1"
VOLUME = "/dev/disk/by-id/scsi-0HC_Volume_7"

# A host's layout is for the disk in its entry of hosts.nix, unless the file `device` names another.
EVALUATE = f"""
evaluate() {{
  host=${{1#.#}} && host=${{host#nixosConfigurations.}} && host=${{host%%.*}}
  system=$(readlink -e "$(cat /root/systems/$host)/specialisation/$(cat generation)")
  disk=$(cat device 2>/dev/null || sed -n "/^ *$host = /,/}};/p" hosts.nix | grep -o '/dev/[^"]*' || echo {SYSTEM_DISK})
}}
"""
NIX = f"""#!/bin/sh
set -eu
{EVALUATE}
shift 2
echo "$*" >>/root/nix-calls
while [ "$1" = build ] && [ -e /root/hold-builds ]; do sleep 1; done
case "$1 $2" in
  "eval --json")
    evaluate "$3"
    jobs=$(test -e "$system/etc/floe/cluster-jobs" && echo true || echo false)
    printf '{{"package": "%s", "mounts": [{{"path": "/", "fsType": "ext4"}}], ' "$system"
    printf '"placement": %s, ' "$(cat "$system/etc/placement.json" 2>/dev/null || echo null)"
    printf '"loginKeys": {{"root": ["%s"]}}, ' "$(cat key.pub 2>/dev/null || cat /root/.ssh/id_ed25519.pub)"
    printf '"system": "%s-linux", "hasJobs": %s, "disks": [{{"device": "%s"}}]}}' "$(cat architecture 2>/dev/null || uname -m)" $jobs "$disk" ;;
  "path-info --closure-size") echo "$3 $(cat {FLAKE}/closure-size 2>/dev/null || echo 2000000000)" ;;
  "eval --raw") evaluate "$3"; echo "$system" ;;
  "build --no-link") evaluate "$4"; echo "$system" ;;
  "build --out-link") evaluate "$4"; ln -s "$system" "$3"; echo "$host" >"/root/host-of-$(echo "$system" | tr / -)" ;;
  "copy --substitute-on-destination") ;;
  "run --inputs-from") shift 5; exec /root/installer "$@" ;;
  *) exit 1 ;;
esac
"""
NIXOS_ANYWHERE = f"""#!/bin/sh
set -eu
{EVALUATE}
while [ $# -gt 0 ]; do
  case $1 in
    --phases) phases=$2 ;;
    --target-host) target=$2 ;;
    --extra-files) files=$2 ;;
    --store-paths) evaluate "$(cat "/root/host-of-$(echo "$3" | tr / -)")"; shift ;;
    --flake) evaluate "$2" ;;
    --copy-host-keys) shift; continue ;;
    --build-on | --kexec | --ssh-option) ;;
    *) exit 1 ;;
  esac
  shift 2
done
for phase in $(echo "$phases" | tr , ' '); do
  case $phase in
    kexec) ssh "$target" '[ ! -e /root/at-kexec ] || sh /root/at-kexec' ;;
    disko) ssh "$target" "mkdir -p /mnt && (! mountpoint -q /mnt || umount /mnt) && mke2fs -qF -t ext4 -N 64 -O ^has_journal -L installed $disk && mount $disk /mnt" ;;
    reboot) ssh "$target" 'find /mnt >/root/new-disk && umount /mnt' ;;
    install)
      ssh "$target" '[ ! -e /root/at-install ] || sh /root/at-install'
      tar -C "$files" -cpf- . | ssh "$target" "tar -C / -xf- --no-same-owner && chmod 755 / && touch /etc/NIXOS &&
        nix-env -p {PROFILE} --set $system && $system/bin/switch-to-configuration switch" ;;
  esac
done
"""
# Gives a machine the named disks, as /dev/loop0, /dev/loop1 and so on. A loop device stays attached while udev has it open.
ATTACH = """#!/bin/sh
set -eu
udevadm settle
losetup --detach-all
udevadm settle
mkdir -p /dev/disk/by-id
rm -f /dev/disk/by-id/scsi-*
for name; do
  truncate --size 20G "/root/${name##*/}"
  ln -s "$(losetup --find --show "/root/${name##*/}")" "$name"
done
udevadm settle
"""
# As a proxy does, it requests every instance that the catalog lists. A round without one fails, too.
LOAD = """#!/bin/sh
while :; do
  for server in 2 3 4; do
    listed=$(curl -ksf -m 1 -H "X-Nomad-Token: $1" https://192.168.1.$server:4646/v1/service/web?stale) && break
  done
  addresses=$(echo "$listed" | tr '}' '\\n' | grep '"passing"' | grep -o '"Address":"[0-9.]*"' | cut -d'"' -f4)
  [ -n "$addresses" ] || echo "no instance: $listed"
  for address in $addresses; do
    echo "$address $(curl -sS -m 10 http://$address:8080/ 2>&1)"
  done
  sleep 0.3
done >>/root/requests
"""


def set_up(template=None):
    """Lets admin log in everywhere, and creates the flake. Without a template, `declare` sets its inventory."""
    start_all()
    key = admin.succeed("ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519 </dev/null && cat /root/.ssh/id_ed25519.pub")
    write(admin, "/root/bin/nix", NIX, "0755")
    write(admin, "/root/installer", NIXOS_ANYWHERE, "0755")
    admin.succeed(f"floe cluster init -floe git+file:///floe -template {template or 'default'} {FLAKE} >&2")
    if template is None:
        write(admin, f"{FLAKE}/hosts.nix", "builtins.fromJSON (builtins.readFile ./inventory.json)")
    for host in HOSTS:
        write(host, "/root/.ssh/authorized_keys", key)
        write(host, "/root/attach", ATTACH, "0755")
        host.succeed(f"/root/attach {SYSTEM_DISK}")
        base = host.succeed(f"base=$(readlink -e /run/booted-system) && nix-env -p {PROFILE} --set $base && sync && echo $base")
        write(admin, f"/root/systems/{host.name}", base)
        host.wait_for_open_port(22)


def declare(generation):
    """As if the operator had edited the flake."""
    admin.succeed(f"cp -fL /etc/inventories/{generation}.json {FLAKE}/inventory.json && echo {generation} >{FLAKE}/generation")


def apply_command(flags):
    if "-min-healthy-time" not in flags:
        flags += " -min-healthy-time 2s"
    return f"env PATH=/root/bin:$PATH floe cluster apply {flags} {FLAKE}"


def apply(flags="-yes", status=0):
    """Runs floe cluster apply to its end; returns all its output."""
    code, output = admin.execute(f"{apply_command(flags)} 2>&1", timeout=1500)
    admin.log(output)
    t.assertEqual(code, status, output)
    return output


def start_apply(flags="-yes"):
    """As in a terminal, child processes may outlive the command."""
    # systemd-run returns before the unit opens the file, which still has the previous run's events.
    admin.succeed(": >/root/events")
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


def start_load(server) -> None:
    """Requests the job `web` from admin. The servers' API must be reachable from there."""
    token = json.loads(server.succeed("floe acl token create -type management -json"))["SecretID"]
    write(admin, "/root/bin/load", LOAD, "0755")
    admin.succeed(f"systemd-run --unit load --setenv PATH=$PATH /root/bin/load {token}")


def requests():
    """The number of requests so far. None may have failed."""
    results = admin.succeed("cat /root/requests").splitlines()
    t.assertEqual([result for result in results if not result.endswith(" hello")], [])
    return len(results)


def generation_of(host, link="/run/current-system"):
    """The name of the generation that a link leads to."""
    system = host.succeed(f"readlink -e {link}").strip()
    base = admin.succeed(f"cat /root/systems/{host.name}").strip()
    return next(name for name in host.succeed(f"ls {base}/specialisation").split() if host.succeed(f"readlink -e {base}/specialisation/{name}").strip() == system)


def rebuild(host, generation):
    """What `nixos-rebuild switch` runs on its target."""
    base = admin.succeed(f"cat /root/systems/{host.name}").strip()
    host.succeed(f"system=$(readlink -e {base}/specialisation/{generation}) && nix-env -p {PROFILE} --set $system && $system/bin/switch-to-configuration switch >&2")


