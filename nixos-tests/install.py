ERASE = "-yes -erase one,two"
SPARE = "/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_2"


def add(flags, status=0):
    code, output = admin.execute(f"floe cluster add {flags} {FLAKE} 2>&1")
    t.assertEqual(code, status, output)
    return output


def digests(disk):
    return [host.succeed(f"sync && sha256sum /root/$(basename {disk})") for host in HOSTS]


def is_served():
    return [page(admin, host.name) for host in HOSTS] == ["hello", "hello"]


set_up("hetzner")
write(admin, f"{FLAKE}/generation", "first")
write(admin, "/root/bin/nixos-anywhere", "#!/bin/sh\necho the installer on PATH is not pinned; exit 1", "0755")
for host in HOSTS:
    host.succeed(f"rm /etc/NIXOS && /root/attach {VOLUME} {SYSTEM_DISK} {SPARE} && mke2fs -q -t ext4 -L data -d /etc/ssh {VOLUME}")
one.succeed(f"/root/attach {SYSTEM_DISK} {VOLUME}")
data, blank = digests(VOLUME), digests(SYSTEM_DISK)

with subtest("cluster add does not choose between the booted disk and an empty one"):
    t.assertRegex(add("-name one -ip 192.168.1.2 root@192.168.1.2", status=1), r"(?s)2 could be meant.*/dev/disk/by-id/virtio-root")

# From here on, the loop devices are the machine's disks. The VM's own is no candidate without a stable name.
for host in HOSTS:
    host.succeed("""disk=$(readlink /dev/disk/by-id/virtio-root) && find /dev/disk -regex '.*/by-\\(id\\|path\\)/.*' -lname "$disk" -delete""")

with subtest("cluster add replaces the examples, and does not guess a disk"):
    t.assertIn("in place of the examples", add("-name one -ip 192.168.1.2 root@192.168.1.2"))
    t.assertIn("already in", add("root@192.168.1.2", status=1))
    t.assertIn("choose with -disk", add("-name two -ip 192.168.1.3 root@192.168.1.3", status=1))
    t.assertIn(f'hetzner.disks = [ "{SYSTEM_DISK}" ];', add("-name two -ip 192.168.1.3 -disk /dev/loop1 root@192.168.1.3"))

with subtest("a fault of any machine is named before one changes"):
    for file, text, message in [("device", "/dev/loop0", "two: /dev/loop0 is a Hetzner Volume"), ("architecture", "riscv64", "configured for riscv64-linux")]:
        write(admin, f"{FLAKE}/{file}", text)
        t.assertIn(message, apply(ERASE, status=1))
        admin.succeed(f"rm {FLAKE}/{file}")
    t.assertNotIn("nixos-anywhere", admin.succeed("cat /root/nix-calls"))

with subtest("a volume that takes the system disk's name in the installer is not erased"):
    for host in HOSTS:
        host.succeed(f"/root/attach {SYSTEM_DISK}")
    write(one, "/root/at-kexec", f"/root/attach {VOLUME} {SYSTEM_DISK}")
    write(admin, f"{FLAKE}/device", "/dev/loop0")
    t.assertIn("one: it was not erased: it now runs the installer", apply(ERASE, status=1))
    admin.succeed(f"rm {FLAKE}/device")
    t.assertEqual((digests(VOLUME), digests(SYSTEM_DISK)), (data, blank))

with subtest("both disk orders end with a served page and unchanged data, built on a host that was empty"):
    one.succeed(f"/root/attach {SYSTEM_DISK} {VOLUME}")
    two.succeed(f"/root/attach {VOLUME} {SYSTEM_DISK}")
    write(two, "/root/at-kexec", f"/root/attach {SYSTEM_DISK} {VOLUME}")
    admin.succeed("rm /root/nix-calls")
    output = apply(f"{ERASE} -build-host two")
    t.assertIn(f"ERASE  {SYSTEM_DISK} (8 MiB", output)
    t.assertIn(f'keep   {VOLUME} (8 MiB, unknown model): ext4 "data"', output)
    t.assertLess(output.index("two: ERASE"), output.index("one: ERASE"))
    t.assertNotIn("build --out-link", admin.succeed("cat /root/nix-calls"))
    t.assertTrue(is_served())
    t.assertEqual(digests(VOLUME), data)
    t.assertTrue(set(digests(SYSTEM_DISK)).isdisjoint(blank))
    t.assertIn("nothing to do", apply("-build-host two"))

with subtest("a member is not added to another cluster"):
    admin.succeed("floe cluster init -floe git+file:///floe /root/other >&2")
    t.assertIn("already in a cluster", admin.fail("floe cluster add root@192.168.1.3 /root/other 2>&1"))

with subtest("state on a tmpfs is refused"):
    two.succeed("mkdir -p /var/lib/floe-apply && mount -t tmpfs volatile /var/lib/floe-apply")
    t.assertIn("two: a reboot would lose what is on a tmpfs: /var/lib/floe-apply.", apply(status=1))
    two.succeed("umount /var/lib/floe-apply")

with subtest("the only server gets back the key that it lost in a reboot"):
    one.succeed("floe var put app/db password=kept >&2 && rm /etc/floe/keyring-key")
    one.shutdown()
    one.start()
    one.wait_for_open_port(22)
    t.assertRegex(apply("-dry-run", status=2), r"(?s)The log of one:.*keyring-key.*one: copy missing secrets")
    apply()
    t.assertIn("kept", one.succeed("floe var get -item password app/db"))
    wait_for("the page is served", is_served)

with subtest("a corrected configuration reaches a server that does not start"):
    base = admin.succeed("cat /root/systems/one").strip()
    one.execute(f"{base}/specialisation/broken/bin/switch-to-configuration test >&2")
    t.assertIn("Read-only file system", apply())
    t.assertEqual(generation_of(one), "first")
    t.assertIn("nothing to do", apply())
