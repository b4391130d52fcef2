def node(machine):
    """What the servers know of a machine's node."""
    (row,) = [n for n in ask(first, "/v1/nodes") if n["Name"] == machine.name]
    return ask(first, f"/v1/node/{row['ID']}")


def takes_work(machine):
    return node(machine)["SchedulingEligibility"] == "eligible" and machine.name in ready(first)


start_all()
first.wait_for_unit("floe.service")
wait_for("first is there", lambda: ready(first) == ["first"])
let_in(second, first)
wait_for("both are there", lambda: ready(first) == ["first", "second"])
first.succeed("floe node eligibility -disable -self >&2", "floe job run /etc/jobs/web.json >&2", "floe node eligibility -enable -self >&2", timeout=120)
t.assertEqual(running(first, "web"), ["second"])
pid = task(second)

with subtest("a restart of the agent moves nothing"):
    second.succeed("systemctl restart floe.service", timeout=60)
    wait_for("it is back", lambda: ready(first) == ["first", "second"])
    t.assertEqual(task(second), pid)
    t.assertEqual(node(second)["LastDrain"], None)

with subtest("only logind is believed that the machine goes down"):
    second.wait_until_succeeds("systemd-inhibit --list --no-legend | grep '^floe .* shutdown .* delay'", timeout=60)
    manager = "/org/freedesktop/login1 org.freedesktop.login1.Manager"
    t.assertEqual(second.succeed(f"busctl get-property org.freedesktop.login1 {manager} InhibitDelayMaxUSec").split(), ["t", "210000000"])
    (name,) = second.succeed("busctl list --unique --no-legend | grep floe.service | cut -d' ' -f1").split()
    second.succeed(f"busctl emit {manager} PrepareForShutdown b true", f"busctl emit --destination {name} {manager} PrepareForShutdown b true")
    second.succeed("sleep 1")
    t.assertEqual(node(second)["LastDrain"], None)

with subtest("before any unit of a machine is stopped its work runs elsewhere"):
    # As a VPN that is stopped before the agent is.
    cut = "$(command -v ip) route add unreachable 192.168.1.1"
    second.succeed(f'systemd-run --remain-after-exit --property After=floe.service --property "ExecStop={cut}" true')
    second.shutdown()
    t.assertEqual(running(first, "web"), ["first"])
    t.assertEqual(page(first, "first"), "hello")
    t.assertEqual(node(second)["LastDrain"]["Status"], "complete")
    t.assertEqual(node(second)["SchedulingEligibility"], "ineligible")

with subtest("it takes work again when it is back"):
    second.start()
    wait_for("it does", lambda: takes_work(second), timeout=300)

with subtest("a server moves its own work before it goes, also when logind is not asked"):
    first.execute("systemctl start --no-block poweroff.target", check_return=False, check_output=False)
    first.wait_for_shutdown()
    t.assertEqual(get(second, "http://second:8080/").strip(), "hello")
    first.start()
    wait_for("it takes work", lambda: takes_work(first), timeout=300)
    wait_for("it hears what runs elsewhere", lambda: running(first, "web") == ["second"])

with subtest("who was drained by somebody stays so"):
    first.succeed("floe node drain -enable second >&2", timeout=120)
    second.shutdown()
    second.start()
    wait_for("it is back", lambda: "second" in ready(first), timeout=300)
    second.wait_until_succeeds("journalctl --boot --unit floe.service | grep --quiet 'floe agent started'")
    t.assertEqual(node(second)["SchedulingEligibility"], "ineligible")

with subtest("work without another place does not hold a machine up"):
    t.assertEqual(running(first, "web"), ["first"])
    first.shutdown()
    first.start()
    wait_for("it runs again", lambda: running(first, "web") == ["first"] and page(first, "first") == "hello", timeout=300)
    t.assertTrue(takes_work(first))
