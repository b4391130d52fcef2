KEYS = {
    "host1": "yD8fncRpOs4XR3xbhkS/s7/i+vc66UOAM4ZkYgYY81Y=",
    "host2": "OMzqlEAGGzAqIZA9cuvTdeZCgMKrGqNSIn0lBMlNiWo=",
    "host3": "mOb9E3RTTLqLsbzuKmouoNzeKJGk0uCigz0t43vWenQ=",
}
INSIDE = {"host1": "10.90.0.1", "host2": "10.90.0.2", "host3": "10.90.0.3"}
NAMES = ["host1", "host2", "host3"]


def places(machine):
    """Where the cluster knows its servers to be."""
    return {s["Node"]: s["Address"] for s in ask(machine, "/v1/operator/raft/configuration")["Servers"]}


def is_well(machine):
    return ask(machine, "/v1/operator/autopilot/health")["Healthy"] and voters(machine) == NAMES and ready(machine) == NAMES


def reaches(machine, other):
    machine.wait_until_succeeds(f"ping -c 1 -W 2 {INSIDE[other.name]}", timeout=60)


start_all()
share_secrets(machines)
wait_for("three servers are a cluster", lambda: is_well(host1))
host1.succeed("floe job run /etc/jobs/big.json >&2", timeout=120)
(name,) = running(host1, "big")
runs = next(m for m in machines if m.name == name)
other = next(m for m in machines if m is not runs)
pid = task(runs)

with subtest("a tunnel waits for its key, and nothing else does"):
    agents = [agent(machine) for machine in machines]
    for machine in machines:
        # NixOS' program says by its status that the tunnel has not started.
        switch(machine, "prepared", statuses=(0, 4))
    t.assertEqual([agent(machine) for machine in machines], agents)
    wait_for("all is well without it", lambda: is_well(host1))
    for machine in machines:
        secret(machine, "wireguard-key", KEYS[machine.name])
    reaches(host1, host2)
    reaches(host3, host1)

with subtest("floe moves into the tunnels, machine by machine, and the task stays"):
    for machine in machines:
        switch(machine, "tunnel")
        wait_for("the others know where it is", lambda: places(other)[machine.name] == f"{INSIDE[machine.name]}:4647" and is_well(other))
    t.assertEqual(task(runs), pid)
    host1.fail("nc -z -w 3 192.168.1.2 4647")
    host1.succeed(f"nc -z -w 3 {INSIDE[host2.name]} 4647")

with subtest("the largest packets fit, also those of tasks"):
    host1.succeed(f"ping -c 1 -W 5 -M do -s {1420 - 28} {INSIDE[host2.name]}")
    host1.fail(f"ping -c 1 -W 2 -M do -s {1420 - 27} {INSIDE[host2.name]}")
    size = other.succeed(f"curl --silent --show-error --fail --max-time 20 http://{INSIDE[runs.name]}:8080/big | wc -c")
    t.assertEqual(int(size), 4 << 20)

with subtest("who has another key is not heard"):
    host1.succeed("wg genkey >/run/other && wg set wg-floe private-key /run/other")
    host1.fail(f"ping -c 1 -W 3 {INSIDE[host2.name]}")
    host1.succeed("wg set wg-floe private-key /var/lib/secrets/wireguard-key")
    reaches(host1, host2)
    wait_for("all is well", lambda: is_well(host1))
