def nothing_changed():
    for host in HOSTS:
        t.assertEqual([generation_of(host), generation_of(host, PROFILE)], ["first", "first"])
        t.assertEqual(host.succeed(f"ls -d {PROFILE}-*-link").split(), [f"{PROFILE}-1-link", f"{PROFILE}-2-link"])


def findings():
    """The problems that floe doctor finds on the server, by check. No check may be skipped.

    The servers' own problems are left out, because they outlast the faults of the earlier subtests.
    """
    checks = json.loads(server.execute("floe doctor -json")[1])["Checks"]
    t.assertEqual([check for check in checks if check["Status"] == "skipped"], [])
    return {check["Name"]: check["Findings"][0]["Problem"] for check in checks if check["Findings"] and check["Name"] != "problems"}


set_up()
declare("first")
apply()
pid = task(worker)
worker.fail("test -e /etc/floe/keyring-key || test -e /etc/floe/bootstrap-secret")

with subtest("bad input stops the run before any host changes"):
    declare("offline")
    worker.block()
    t.assertIn("worker: root@192.168.1.3 is unreachable", apply(status=1))
    worker.unblock()
    admin.succeed("mv /root/.ssh/known_hosts /root/known && echo 192.168.1.3 $(cat /root/.ssh/id_ed25519.pub) >/root/.ssh/known_hosts")
    t.assertIn("worker: the SSH host key of 192.168.1.3 has changed", apply(status=1))
    admin.succeed("mv /root/known /root/.ssh/known_hosts")
    server.succeed("mkdir -p /boot && mount -t tmpfs -o size=64k full /boot")
    t.assertIn("server: /boot has 0 MiB free", apply(status=1))
    server.succeed("umount /boot")
    admin.succeed(f"echo missing >{FLAKE}/generation")
    t.assertIn("server: the build failed", apply(status=1))
    nothing_changed()

with subtest("a host that loses its network rolls back by itself, and the rollout stops"):
    declare("offline")
    t.assertIn("worker: the new generation failed, and the host returned to its previous one: it was unreachable", apply("-yes -timeout 3s", status=1))
    nothing_changed()
    t.assertEqual((page(admin, "worker"), task(worker)), ("hello", pid))

with subtest("a host that loses the servers is rolled back"):
    declare("isolated")
    t.assertIn("worker: the new generation failed, and the host returned", apply("-yes -timeout 6s", status=1))
    nothing_changed()

with subtest("a host that boots without SSH reboots into its previous generation"):
    declare("closed")
    wait_for("the node is back", lambda: ready(server) == ["worker"])
    start_apply("-yes -timeout 3s")
    wait_for_event("the reboot", is_away)
    power_on(worker)
    t.assertEqual(generation_of(worker, "/run/booted-system"), "closed")
    power_on(worker)
    wait_for_event("the error", lambda event: event["Event"] == "error" and "returned to its previous one" in event["Message"])
    nothing_changed()
    wait_for("the page is back", lambda: page(admin, "worker") == "hello")

with subtest("floe doctor finds a small path MTU, a closed port and a wrong clock"):
    wait_for("it finds nothing else", lambda: findings() == {"snapshots": "no snapshots are scheduled"})
    worker.succeed(
        "nft 'add table inet fault; add chain inet fault in { type filter hook input priority -1; };"
        " add rule inet fault in meta l4proto icmp meta length > 1400 drop'",
        "date --set '+60 seconds' >&2",
    )
    found = findings()
    t.assertIn("packets of 1500 bytes", found["mtu"])
    t.assertRegex(found["clocks"], r"the clock of worker is \d\d s ahead")
    worker.succeed("nft 'add rule inet fault in tcp dport 4647 ct state new drop'")
    t.assertIn("the RPC port of worker (192.168.1.3:4647) is unreachable", findings()["firewall"])
