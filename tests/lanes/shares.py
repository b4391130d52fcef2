"""Docker volumes on real NFS and CIFS shares, with Debian's kernel, its NFS server and Samba. One machine.

Needs the floe binary: tests/lanes/run --qemu --memory 1024 --payload target/debug/floe tests/lanes/shares.py
"""

# The test driver supplies globals, and checks their names itself.
# ruff: noqa: F821

import json
import shlex
from pathlib import Path

DATA = "/var/lib/floe"
CURL = "curl --silent --show-error --fail-with-body http://127.0.0.1:4646/v1"
MOUNTS = f"grep {DATA}/alloc/.shares/ /proc/mounts"
PASSWORD = "hunter2"
NFS = {"type": "nfs", "device": ":/srv/nfs", "o": "addr=localhost,vers=3,nolock,proto=tcp,mountproto=tcp"}
NFS4 = {"type": "nfs", "device": ":/", "o": "addr=localhost,vers=4.2"}
CIFS = {"type": "cifs", "device": "//localhost/films", "o": "username=root,password=${PASSWORD},vers=3.0,uid=999"}


def until(find):
    """Returns the first result of `find` that is not empty."""
    found = []
    try:
        retry(lambda _last_try: found.append(find()) or found[-1], 180)
    except AssertionError:
        log.warning(machine.execute(f"journalctl --no-pager --lines 60; {CURL}/allocations")[1])
        raise
    return found[-1]


def get(path):
    return json.loads(machine.succeed(f"{CURL}{path}"))


def submit(job, options, password=PASSWORD):
    """Runs two tasks that mount the share, and each write a file to it as user 999."""

    def task(name):
        mount = {"source": "films", "target": "/films", "volume_options": {"driver_config": {"name": "local", "options": options}}}
        script = f"echo written >/films/{job}-{name}; exec /busybox sleep 1000"
        config = {"image": "docker-archive:/srv/image.tar", "command": "/busybox", "args": ["sh", "-c", script], "mount": [mount]}
        settings = {"User": "999", "Env": {"PASSWORD": password}, "KillSignal": "SIGKILL", "Resources": {"CPU": 50, "MemoryMB": 32}}
        return {"Name": name, "Driver": "docker", "Config": config, **settings}

    group = {"Name": "g", "Tasks": [task("a"), task("b")], "Networks": [{"Mode": "host"}]}
    machine.succeed(f"{CURL}/jobs --data {shlex.quote(json.dumps({'Job': {'ID': job, 'TaskGroups': [group]}}))}")


def wait_for_files(job, directory):
    until(lambda: machine.execute(f"test -s {directory}/{job}-a -a -s {directory}/{job}-b")[0] == 0)


def purge(job):
    machine.succeed(f"{CURL}/job/{job}?purge=true --request DELETE")
    until(lambda: machine.execute(MOUNTS)[0] != 0)
    machine.succeed(f"{CURL}/system/gc --request PUT")


t.assertIsNotNone(payload, "shares.py needs --payload with the floe binary")
machine.wait_for_unit("multi-user.target")
machine.succeed(f"ln -s /host{shlex.quote(payload)} /usr/local/bin/floe")
machine.copy_from_host(Path(__file__).with_name("busybox-image.sh"), "/root/busybox-image.sh")
settings = {"client": {"host_namespaces": True, "images": {"sources": ["/srv"], "allow_network_volumes": True}}}
machine.succeed(
    "/root/busybox-image.sh /srv/image.tar",
    f"echo '{json.dumps(settings)}' >/etc/floe.json",
    "grep -q localhost /etc/hosts || echo 127.0.0.1 localhost >>/etc/hosts",
    "mkdir --mode 777 /srv/nfs /srv/cifs",
    "echo '/srv/nfs 127.0.0.1(rw,no_root_squash,no_subtree_check,fsid=0)' >/etc/exports",
    # The server accepts no writes during its grace period.
    r"printf '[nfsd]\ngrace-time=10\nlease-time=10\n' >/etc/nfs.conf",
    "modprobe nfsd && systemctl start rpcbind nfs-server",
    r"printf '[global]\ndisable spoolss = yes\n[films]\npath = /srv/cifs\nread only = no\n' >/etc/samba/smb.conf",
    rf"printf '{PASSWORD}\n{PASSWORD}\n' | smbpasswd -s -a root",
    "systemctl start smbd",
    "systemd-run --unit floe --service-type notify --property Delegate=yes "
    f"floe agent -dev -data-dir {DATA} -config /etc/floe.json",
)
machine.wait_for_open_port(445)

for name, share, served in [("cifs", CIFS, "/srv/cifs"), ("nfs3", NFS, "/srv/nfs"), ("nfs4", NFS4, "/srv/nfs")]:
    with subtest(f"{name}: two tasks write through one mount, and the files outlive the allocation"):
        submit(name, share)
        wait_for_files(name, served)
        (line,) = machine.succeed(MOUNTS).splitlines()
        t.assertLessEqual({"nosuid", "nodev"}, set(line.split()[3].split(",")))
        t.assertEqual(get("/volumes/claims"), [])
        purge(name)
        t.assertEqual(machine.succeed(f"cat {served}/{name}-a"), "written\n")

with subtest("NFS keeps the task's user ID"):
    t.assertEqual(machine.succeed("stat --format %u /srv/nfs/nfs3-a /srv/nfs/nfs4-a").split(), ["999", "999"])

with subtest("a wrong password is reported, but not shown"):
    submit("denied", CIFS, password=f"not-{PASSWORD}")
    until(lambda: "check the credentials" in json.dumps(get("/job/denied/allocations")))
    t.assertNotIn(PASSWORD, json.dumps(get("/job/denied/allocations")) + machine.succeed("journalctl --no-pager --unit floe"))
    purge("denied")

with subtest("a server that does not respond holds up neither the agent nor other shares"):
    machine.succeed("nft 'add table inet hang; add chain inet hang in { type filter hook input priority 0; }; add rule inet hang in tcp dport 2049 drop'")
    submit("hung", NFS4)
    until(lambda: machine.execute(f"ls -d {DATA}/alloc/.shares/*")[0] == 0)
    submit("other", CIFS)
    wait_for_files("other", "/srv/cifs")
    machine.succeed(f"{CURL}/job/hung --request DELETE")
    until(lambda: all(alloc["ClientStatus"] in ("complete", "failed") for alloc in get("/job/hung/allocations")))
    machine.succeed("nft delete table inet hang")
    purge("other")
