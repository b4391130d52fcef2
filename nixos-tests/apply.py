def silences():
    return [silence["Comment"] for silence in ask(one, "/v1/silences")]


def agent_pids():
    return [host.succeed("systemctl show --property MainPID --value floe") for host in (one, two, three)]


set_up()

with subtest("an empty machine is erased only when that is confirmed"):
    one.succeed("rm /etc/NIXOS")
    declare("first")
    t.assertIn("one: ERASE its disks", apply("-dry-run", status=2))
    t.assertIn("add -erase one", apply("-yes", status=1))
    one.fail("test -e /etc/floe/keyring-key")

with subtest("the first start ends with a served page"):
    apply("-yes -erase one")
    t.assertEqual(page(admin, "192.168.1.3"), "hello")
    t.assertEqual(one.succeed("stat --format %a /etc /etc/floe/keyring-key /etc/floe/host-secret").split(), ["755", "600", "600"])
    one.succeed("floe var put app/db password=x >&2")
    t.assertIn("nothing to do", apply("-dry-run"))
    pid = task(one)

with subtest("one server grows to three, although the first run is killed"):
    declare("grown")
    start_apply()
    wait_for_event("a host is on trial", lambda event: event.get("Message") == "healthy")
    t.assertIn("another floe cluster apply is running", apply(status=1))
    admin.succeed("systemctl kill --signal KILL apply || true")
    t.assertEqual(silences(), ["floe cluster apply is running"])
    apply()
    t.assertEqual(silences(), [])
    t.assertEqual(voters(one), ["one", "three", "two"])
    t.assertEqual(task(one), pid)

with subtest("notifications and their secrets arrive without a restart, and Ctrl-C ends the silence"):
    declare("notifying")
    agents = agent_pids()
    t.assertIn("monitor-url, which does not exist", apply(status=1))
    write(admin, "/root/.floe-secrets/test/monitor-url", "http://192.168.1.3:8080/missing")
    start_apply()
    wait_for_event("a host is on trial", lambda event: event.get("Message") == "healthy")
    t.assertEqual(len(silences()), 1)
    # As a terminal does. `systemctl kill` would go on to signal the processes that remove the silence.
    admin.succeed("kill -INT -- -$(systemctl show --property MainPID --value apply)")
    wait_for("the silence is removed", lambda: silences() == [], timeout=60)
    apply()
    t.assertIn("404", two.fail("floe notify test 2>&1"))
    write(admin, "/root/.floe-secrets/test/monitor-url", "http://192.168.1.3:8080/")
    apply()
    for host in (one, two):
        host.succeed("floe notify test heartbeat >&2")
    t.assertEqual((agent_pids(), silences()), (agents, []))

with subtest("a server is replaced, and the old one leaves last"):
    declare("replaced")
    one.succeed("floe operator raft transfer-leadership -peer-address 192.168.1.4:4647 >&2")
    output = apply()
    t.assertLess(output.index("four: join"), output.index("three: drain, remove server"))
    t.assertEqual((voters(one), ready(one)), (["four", "one", "two"], ["one"]))
    t.assertNotIn("floe-apply", one.succeed("nft list ruleset"))

with subtest("a removed host comes back only after a reset, and as a client only without the servers' secrets"):
    declare("shrunk")
    t.assertIn("three has the state of a member, but is not in this cluster", apply(status=1))
    three.succeed("systemctl stop floe && floe operator reset -data-dir /var/lib/floe -confirm >&2")
    t.assertIn("three: it is declared as a client, but holds secrets of a server", apply(status=1))
    three.succeed("rm -rf /etc/floe/bootstrap-secret /etc/floe/keyring-key /var/lib/floe/before-reset.*")
    apply()
    t.assertEqual((voters(one), ready(one)), (["one"], ["one", "three"]))

with subtest("a client is removed"):
    declare("first")
    apply()
    t.assertEqual([node["Name"] for node in ask(one, "/v1/nodes")], ["one"])
    t.assertEqual((page(admin, "192.168.1.3"), task(one)), ("hello", pid))
    t.assertIn("nothing to do", apply())
