machine.wait_for_unit("floe.service")
wait_for("the node is ready", lambda: ready(machine) == ["machine"])
machine.succeed("floe job run /etc/jobs/web.json >&2", timeout=120)
wait_for("the page is there", lambda: page(machine, "192.168.1.1") == "hello")
pid = task(machine)
agents = [agent(machine)]


def program():
    return machine.succeed(f"readlink /proc/{agent(machine)}/exe").strip()


def meta():
    return ask(machine, f"/v1/node/{ask(machine, '/v1/nodes')[0]['ID']}")["Meta"]


def switched(name):
    switch(machine, name)
    agents.append(agent(machine))
    t.assertEqual(task(machine), pid)
    wait_for("it runs", lambda: running(machine, "web") == ["machine"] and page(machine, "192.168.1.1") == "hello")
    t.assertEqual(task(machine), pid)


with subtest("a switch that changes nothing of floe's leaves the agent alone"):
    switched("other")
    t.assertEqual(machine.succeed("cat /etc/other"), "not floe's")
    t.assertEqual(agents[-1], agents[-2])

with subtest("settings that the agent can take over while it runs do not restart it"):
    switched("reloaded")
    t.assertEqual(agents[-1], agents[-2])
    t.assertEqual(ask(machine, "/v1/agent/self")["config"]["LogLevel"], "debug")
    wait_for("the servers know what jobs may ask for", lambda: meta() == {"rack": "r7"})
    machine.fail("test -e /etc/other")
    t.assertEqual(machine.get_unit_property("floe.service", "ActiveState"), "active")

with subtest("a configuration that the agent refuses is an error of the reload, and changes nothing"):
    machine.succeed("cp --remove-destination $(readlink --canonicalize /etc/floe/agent.json) /root/good.json")
    machine.succeed("rm /etc/floe/agent.json && echo '{' >/etc/floe/agent.json")
    machine.fail("systemctl reload floe.service")
    t.assertEqual(agent(machine), agents[-1])
    t.assertEqual(meta(), {"rack": "r7"})
    machine.succeed("cp /root/good.json /etc/floe/agent.json && systemctl reload floe.service")
    t.assertEqual(agent(machine), agents[-1])

with subtest("other settings restart the agent, and no task"):
    switched("settings")
    t.assertNotEqual(agents[-1], agents[-2])
    t.assertEqual(json.loads(machine.succeed("cat /etc/floe/agent.json"))["client"]["reserved"]["memory"], 16)
    wait_for("the node is as it was", lambda: not meta())

with subtest("a switch of its version restarts the agent, and no task"):
    old = program()
    switched("version")
    t.assertNotEqual(agents[-1], agents[-2])
    t.assertNotEqual(program(), old)
    t.assertEqual(machine.succeed("readlink --canonicalize $(type -P floe)").strip(), program())

with subtest("a generation that cannot read the data is refused before the agent stops"):
    machine.succeed("cd /var/lib/floe/server && cp cluster-version /root && echo 1000 >cluster-version")
    t.assertIn("has cluster version 1000", machine.fail("/run/booted-system/bin/switch-to-configuration test 2>&1"))
    t.assertEqual(agent(machine), agents[-1])
    machine.succeed("cp /root/cluster-version /var/lib/floe/server")

with subtest("the switch back restarts the agent, and no task"):
    switched("base")
    t.assertEqual(program(), old)

with subtest("a task that an older floe started is stopped by the newer one"):
    switched("version")
    machine.succeed("floe job stop -purge web >&2", timeout=120)
    machine.wait_until_fails("pgrep --exact busybox", timeout=60)
