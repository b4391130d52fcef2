ERASE = "-yes -erase one,two"
SPARE = "/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_2"


def add(flags, status=0):
    code, output = admin.execute(f"floe cluster add {flags} {FLAKE} 2>&1")
    t.assertEqual(code, status, output)
    return output


def digests(disk):
    return [host.succeed(f"sync && head -c 8M /root/$(basename {disk}) | sha256sum") for host in HOSTS]


def is_served():
    return [page(admin, host.name) for host in HOSTS] == ["hello", "hello"]


set_up("hetzner")
write(admin, f"{FLAKE}/generation", "first")
write(admin, "/root/bin/nixos-anywhere", "#!/bin/sh\necho the installer on PATH is not pinned; exit 1", "0755")
for host in HOSTS:
    host.succeed(f"rm /etc/NIXOS && /root/attach {VOLUME} {SYSTEM_DISK} {SPARE} && mke2fs -q -t ext4 -L data -d /etc/ssh {VOLUME} 8M")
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
    admin.succeed(f"ssh-keygen -q -t ed25519 -N '' -f /root/old-key </dev/null && cp /root/old-key.pub {FLAKE}/key.pub")
    t.assertIn('one: the installed system would not accept the SSH key "/root/.ssh/id_ed25519"', apply(ERASE, status=1))
    admin.succeed(f"rm {FLAKE}/key.pub")
    t.assertNotIn("nixos-anywhere", admin.succeed("cat /root/nix-calls"))

with subtest("a failed kexec names the way out"):
    write(one, "/root/at-kexec", "echo kexec_file_load failed: Address not available; exit 1")
    t.assertRegex(apply(ERASE, status=1), "one: it was not erased: .*rescue system")

with subtest("a volume that takes the system disk's name in the installer is not erased"):
    for host in HOSTS:
        host.succeed(f"/root/attach {SYSTEM_DISK}")
    write(one, "/root/at-kexec", f"/root/attach {VOLUME} {SYSTEM_DISK}")
    write(admin, f"{FLAKE}/device", "/dev/loop0")
    t.assertIn("one: it was not erased: it now runs the installer", apply(ERASE, status=1))
    admin.succeed(f"rm {FLAKE}/device")
    t.assertEqual((digests(VOLUME), digests(SYSTEM_DISK)), (data, blank))

with subtest("a machine that is too small is not erased"):
    one.succeed(f"rm /root/at-kexec && /root/attach {SYSTEM_DISK}")
    t.assertRegex(apply(f"{ERASE} -build-host two", status=1), "two: it has .* of memory, and compiling floe needs")
    write(admin, f"{FLAKE}/closure-size", str(21 << 30))
    t.assertIn("one: it was not erased: it needs 21.0 GiB for /nix", apply(ERASE, status=1))
    admin.succeed(f"rm {FLAKE}/closure-size")
    t.assertEqual(digests(SYSTEM_DISK), blank)

with subtest("a build host with 4 GB builds on its new disk with swap, which an interruption leaves on"):
    two.succeed("sed 's/^MemTotal:.*/MemTotal: 3900000 kB/' /proc/meminfo >/root/meminfo && mount --bind /root/meminfo /proc/meminfo")
    two.succeed("(echo VARIANT_ID=installer; cat /etc/os-release) >/root/os-release && mount --bind /root/os-release /etc/os-release")
    write(two, "/root/at-install", "touch /root/building; while [ -e /root/building ]; do sleep 1; done")
    start_apply(f"{ERASE} -build-host two")
    two.wait_for_file("/root/building")
    admin.succeed("systemctl kill --signal KILL apply.service")
    two.succeed("rm /root/building /root/at-install")
    t.assertRegex(two.succeed("cat /proc/swaps"), r"/mnt/nix/floe-build/swap\s+file\s+629")
    t.assertIn("build-dir = /mnt/", two.succeed("cat $(sed -n 's/^!include //p' /root/.config/nix/nix.conf)"))

with subtest("the next run can erase that disk again, and removes the swap although its build fails"):
    write(two, "/root/at-install", "echo the compiler failed; rm /root/at-install; exit 1")
    t.assertRegex(apply(f"{ERASE} -build-host two", status=1), "(?s)6 GiB of temporary swap.*the compiler failed")
    two.succeed("umount /mnt $(readlink -e /etc/os-release)")

with subtest("both disk orders end with a served page and unchanged data, built on a host that was empty"):
    one.succeed(f"/root/attach {SYSTEM_DISK} {VOLUME}")
    write(one, "/root/at-kexec", f"/root/attach {VOLUME} {SYSTEM_DISK}")
    two.succeed(f"/root/attach {VOLUME} {SYSTEM_DISK}")
    write(two, "/root/at-kexec", f"/root/attach {SYSTEM_DISK} {VOLUME}")
    # A container cannot mount /proc while a part of it is covered.
    write(two, "/root/at-install", "umount /proc/meminfo")
    admin.succeed("rm /root/nix-calls")
    output = apply(f"{ERASE} -build-host two")
    t.assertIn(f"ERASE  {SYSTEM_DISK} (20 GiB", output)
    t.assertIn(f'keep   {VOLUME} (20 GiB, unknown model): ext4 "data"', output)
    t.assertLess(output.index("two: ERASE"), output.index("one: ERASE"))
    t.assertNotIn("build --out-link", admin.succeed("cat /root/nix-calls"))
    t.assertNotIn("floe-build", two.succeed("cat /root/new-disk /proc/swaps"))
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
