"""Limits that need Debian's own kernel: project quotas on ext4 and xfs, and cores by the cpuset of cgroup v2. One machine.

Needs the floe binary: tests/lanes/run --qemu --memory 1024 --payload target/debug/floe tests/lanes/limits.py
"""

import json
import shlex
from pathlib import Path

DATA = "/var/lib/floe"
FORMATS = {"ext4": "mkfs.ext4 -q -O quota,project", "xfs": "mkfs.xfs -q"}
SIZE_MIB = 10
# Half as much again, and a log file of 1 MiB and a time index of half that for each of two outputs.
QUOTA_MIB = 18
CURL = "curl --silent --show-error --fail-with-body http://127.0.0.1:4646/v1"
ON_IMAGE = {"image": "docker-archive:/srv/image.tar", "command": "/busybox"}


def until(find):
    """What `find` returns, as soon as that is something."""
    found = []
    try:
        retry(lambda _last_try: found.append(find()) or found[-1], 120)
    except AssertionError:
        log.warning(machine.execute(f"journalctl --no-pager --unit floe --lines 40; {CURL}/allocations")[1])
        raise
    return found[-1]


def ask(path):
    return json.loads(machine.succeed(f"{CURL}{path}"))


def run(name, script, config=None, **more):
    """Runs a script as a new version of a service. Returns the allocation's id, and the words that the script printed."""
    config = {"command": "/bin/busybox", **(config or {}), "args": ["sh", "-c", f'echo $({script}) >/secrets/said; exec sleep 1000']}
    task = {"Name": "t", "Driver": "docker" if "image" in config else "exec", "Config": config, "KillSignal": "SIGKILL"}
    task |= {"Resources": {"CPU": 50, "MemoryMB": 64}, "LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1}, **more}
    group = {"Name": "g", "Tasks": [task], "EphemeralDisk": {"SizeMB": SIZE_MIB, "Sticky": True}}
    group |= {"ReschedulePolicy": {"Attempts": 0, "Unlimited": False}, "Update": {"MaxParallel": 0}}
    before = {alloc["ID"] for alloc in ask("/allocations")}
    machine.succeed(f"{CURL}/jobs --data {shlex.quote(json.dumps({'Job': {'ID': name, 'TaskGroups': [group]}}))}")
    (alloc,) = until(lambda: {alloc["ID"] for alloc in ask("/allocations")} - before)
    return alloc, until(lambda: machine.execute(f"cat {DATA}/alloc/{alloc}/t/secrets/said 2>/dev/null")[1].split())


def room(file):
    """A script that prints how many MiB a file can have, and gives them back before they are measured."""
    return f"exec 3>{file}; rm {file}; dd if=/dev/zero bs=64k count=640 >&3; echo $(($(stat -Lc %s /proc/self/fd/3) >> 20))"


def limited():
    """How many projects have a limit."""
    rows = machine.succeed(f"xfs_quota -f -x -c 'report -p -N -n' {DATA}").splitlines()
    return len([row for row in rows if row.strip() and row.split()[3] != "0"])


def clear(*jobs):
    machine.succeed(*(f"{CURL}/job/{job}?purge=true --request DELETE" for job in jobs))
    until(lambda: not machine.succeed(f"{CURL}/system/gc --request PUT >/dev/null; ls {DATA}/alloc"))


def quotas(kind):
    with subtest(f"{kind}: no write goes beyond the quota, and a task cannot leave it"):
        script = "dd if=/dev/zero of=/local/kept bs=1M count=2; dd if=/dev/zero of=/tmp/left bs=1M count=4; ln -s kept /local/link"
        first, said = run("sticky", f"{script}; /usr/bin/chattr -p 0 /local; /usr/bin/chattr -P /local; {room('/local/big')}")
        t.assertEqual(said, [str(QUOTA_MIB - 6 - 1)])

    with subtest(f"{kind}: a sticky disk and an artifact count for the next allocation, and what stays behind does not"):
        artifact = [{"GetterSource": "file:///srv/artifact", "RelativeDest": "local/"}]
        _, said = run("sticky", f"ln /local/link /local/same; ls /local; {room('/alloc/data/big')}", Artifacts=artifact)
        t.assertEqual(said, ["artifact", "kept", "link", "same", str(QUOTA_MIB - 2 - 1 - 1)])
        machine.succeed(f"{CURL}/client/allocation/{first}/gc --request PUT", f"test ! -e {DATA}/alloc/{first}")
        t.assertEqual(limited(), 1)

    with subtest(f"{kind}: a neighbour has a quota of its own, which holds for root in an image"):
        t.assertEqual(run("boxed", room("/big"), ON_IMAGE)[1], [str(QUOTA_MIB - 1)])
        t.assertEqual(limited(), 2)

    with subtest(f"{kind}: no limit is left"):
        clear("sticky", "boxed")
        t.assertEqual(limited(), 0)


def cores():
    with subtest("a core that a task has reserved is taken from all others"):
        allowed = "grep Cpus_allowed_list /proc/self/status | cut -f2"
        other, said = run("other", allowed)
        t.assertEqual(said, ["0-1"])
        _, (core,) = run("pinned", allowed, Resources={"Cores": 1, "MemoryMB": 64})
        left = machine.succeed(f"cat /sys/fs/cgroup/floe.slice/*{other}*/cpuset.cpus.effective").strip()
        t.assertEqual({core, left}, {"0", "1"})
        clear("other", "pinned")


def ulimits():
    with subtest("a task may lock more memory and open more files than the agent"):
        _, said = run("wide", "ulimit -l; ulimit -n", {"ulimit": {"memlock": "-1", "nofile": "1000000"}})
        t.assertEqual(said, ["unlimited", "1000000"])
        clear("wide")


t.assertIsNotNone(payload, "limits.py needs --payload with the floe binary")
machine.wait_for_unit("multi-user.target")
# Not copied: most of the file is never read.
machine.succeed(f"ln -s /host{shlex.quote(payload)} /usr/local/bin/floe")
machine.copy_from_host(Path(__file__).with_name("busybox-image.sh"), "/root/busybox-image.sh")
settings = {"client": {"images": {"sources": ["/srv"]}, "artifact": {"file_folders": ["/srv"]}}}
machine.succeed("/root/busybox-image.sh /srv/image.tar", "head --bytes 1M /dev/zero >/srv/artifact", f"echo '{json.dumps(settings)}' >/etc/floe.json")

for kind, make in FORMATS.items():
    machine.succeed(f"modprobe loop; mkdir -p {DATA}; truncate --size 400M /{kind}; {make} /{kind}; mount -o loop,prjquota /{kind} {DATA}")
    machine.succeed(f"systemd-run --unit floe --service-type notify --property Delegate=yes floe agent -dev -data-dir {DATA} -config /etc/floe.json")
    (node,) = until(lambda: ask("/nodes"))
    t.assertEqual(ask(f"/node/{node['ID']}")["Attributes"]["storage.quotas"], "true")
    quotas(kind)
    if kind == "ext4":
        cores()
        ulimits()
    machine.succeed("systemctl stop floe", f"umount --lazy {DATA}")
