SERVERS = [server1, server2, server3]
CLIENTS = [client1, client2]
NAMES = ["server1", "server2", "server3"]


def by_name(name):
    return next(m for m in machines if m.name == name)


def well(machine):
    return ask(machine, "/v1/operator/autopilot/health")["Healthy"] and voters(machine) == NAMES


start_all()

with subtest("a server that waits for the others counts as started"):
    # The others cannot start without their secrets, so server1 is certain to wait.
    secrets = server_secrets(server1)
    share_secrets([server1], secrets)
    server1.succeed("systemctl restart floe.service", timeout=120)
    t.assertIn("waiting to bootstrap a cluster of 3 servers", server1.get_unit_property("floe.service", "StatusText"))

with subtest("three servers begin a cluster"):
    share_secrets([server2, server3], secrets)
    for machine in SERVERS:
        machine.wait_for_unit("floe.service")
        wait_for(f"{machine.name} knows three voters", lambda: voters(machine) == NAMES)
    wait_for("one leads", lambda: leader(server1) in NAMES)

with subtest("declared jobs are reconciled although the agent's secrets came late"):
    wait_for("floe-cluster-jobs has finished", lambda: server2.get_unit_property("floe-cluster-jobs.service", "SubState") == "exited")
    t.assertEqual(server2.get_unit_property("floe-cluster-jobs.service", "NRestarts"), "0")

with subtest("a server without a client has no rights"):
    status = server1.succeed(f"cat /proc/{agent(server1)}/status")
    t.assertRegex(status, r"CapEff:\s+0+\n")
    t.assertRegex(status, r"NoNewPrivs:\s+1\n")
    t.assertRegex(status, r"Seccomp:\s+2\n")
    t.assertEqual(server1.succeed(f"ps -o user= -p {agent(server1)}").strip(), "floe")
    t.assertEqual(server1.succeed("stat --format '%U %a' /var/lib/floe /var/lib/floe/identity").split(), ["floe", "700", "floe", "600"])

with subtest("clients without a token say so, and join with one"):
    wait_for("it says what is missing", lambda: "create a token on a server" in says(client1))
    for machine in CLIENTS:
        let_in(machine, server1)
    wait_for("both are in", lambda: ready(server2) == ["client1", "client2"])

with subtest("the RPC port is open to the others, and to nobody else"):
    server2.succeed("nc -z 192.168.1.3 4647")
    # An address of the same network that the inventory does not name.
    server2.succeed("ip address add 192.168.1.99/24 dev $(ip -o route get 192.168.1.3 | sed 's/.* dev \\([^ ]*\\) .*/\\1/')")
    server2.fail("nc -z -w 1 -s 192.168.1.99 192.168.1.3 4647")
    server2.succeed("ip address delete 192.168.1.99/24 dev $(ip -o route get 192.168.1.3 | sed 's/.* dev \\([^ ]*\\) .*/\\1/')")
    client1.fail("nc -z -w 1 server1 4646")

with subtest("a job runs on both clients"):
    t.assertIn("this machine is a client", client1.fail("floe job run /etc/jobs/web-twice.json 2>&1"))
    server1.succeed("floe job run /etc/jobs/web-twice.json >&2", timeout=120)
    wait_for("the pages are there", lambda: page(server1, "client1") == page(server1, "client2") == "hello")
    tasks = {machine: task(machine) for machine in CLIENTS}

with subtest("the leader's machine loses its power"):
    lost = by_name(leader(server1))
    rest = [m for m in SERVERS if m is not lost]
    lost.crash()
    wait_for("another one leads", lambda: leader(rest[0]) in [m.name for m in rest])
    rest[1].succeed("floe job run -detach /etc/jobs/web-twice.json >&2", timeout=60)
    lost.start()
    wait_for("it is back", lambda: well(lost), timeout=300)

with subtest("all servers lose their power at once, and nothing of what they acknowledged"):
    written = [f"kept-{n}" for n in range(20)]
    for name in written:
        nowhere = {
            "ID": name,
            "Type": "batch",
            "Datacenters": ["nowhere"],
            "TaskGroups": [{"Name": "g", "Tasks": [{"Name": "t", "Driver": "exec", "Config": {"command": "true"}}]}],
        }
        server2.succeed(f"curl --silent --fail {AS_ROOT} --request PUT --data '{json.dumps({'Job': nowhere})}' {API}/v1/jobs")
    for machine in SERVERS:
        machine.crash()
    for machine in SERVERS:
        machine.start()
    for machine in SERVERS:
        wait_for(f"{machine.name} is back", lambda: well(machine), timeout=300)
    t.assertEqual(sorted(job["ID"] for job in ask(server1, "/v1/jobs?prefix=kept-")), sorted(written))

with subtest("a server that is cut off is not missed, and follows when it is back"):
    lonely = by_name(leader(server1))
    rest = [m for m in SERVERS if m is not lonely]
    lonely.block()
    wait_for("another one leads", lambda: leader(rest[0]) in [m.name for m in rest])
    lonely.unblock()
    wait_for("it follows", lambda: leader(lonely) == leader(rest[0]) and well(lonely))

with subtest("servers are restarted one after the other"):
    for machine in SERVERS:
        machine.succeed("systemctl restart floe.service", timeout=60)
        wait_for("all are well", lambda: well(machine))
        # While it goes on the others write.
        other = next(m for m in SERVERS if m is not machine)
        other.succeed("floe job run -detach /etc/jobs/web-twice.json >&2", timeout=60)

with subtest("no task noticed"):
    t.assertEqual({machine: task(machine) for machine in CLIENTS}, tasks)
    t.assertEqual(ready(server1), ["client1", "client2"])
    t.assertEqual(running(server1, "web"), ["client1", "client2"])
