NAMES = ["one", "three", "two"]
# As a proxy does, it requests every instance that the catalog lists. A round without one fails, too.
LOAD = """#!/bin/sh
while :; do
  for server in 2 3 4; do
    listed=$(curl -ksf -m 1 -H "X-Nomad-Token: $1" https://192.168.1.$server:4646/v1/service/web?stale) && break
  done
  addresses=$(echo "$listed" | tr '}' '\\n' | grep '"passing"' | grep -o '"Address":"[0-9.]*"' | cut -d'"' -f4)
  [ -n "$addresses" ] || echo "no instance: $listed"
  for address in $addresses; do
    echo "$address $(curl -sS -m 10 http://$address:8080/ 2>&1)"
  done
  sleep 0.3
done >>/root/requests
"""


def priority():
    return ask(one, "/v1/job/marker")["Priority"]


def requests():
    """The number of requests so far. None may have failed."""
    results = admin.succeed("cat /root/requests").splitlines()
    t.assertEqual([result for result in results if not result.endswith(" hello")], [])
    return len(results)


set_up()

with subtest("with their secrets, a plain switch of each host is enough"):
    declare("first")
    admin.succeed(f"floe cluster secrets -copy {FLAKE} >&2")
    for host in HOSTS:
        rebuild(host, "first")
    wait_for("they form a cluster", lambda: voters(one) == NAMES and ready(one) == NAMES)
    wait_for("the jobs run", lambda: [instance["Status"] for instance in ask(one, "/v1/service/web")] == ["passing"] * 2 and priority() == 10)
    token = json.loads(one.succeed("floe acl token create -type management -json"))["SecretID"]
    write(admin, "/root/bin/load", LOAD, "0755")
    admin.succeed(f"systemd-run --unit load --setenv PATH=$PATH /root/bin/load {token}")

with subtest("an upgrade restarts the agents, the leader last, and no task"):
    serving = [host for host in HOSTS if host.name in running(one, "web")]
    tasks, agents, first_leader = [task(host) for host in serving], [agent(host) for host in HOSTS], leader(one)
    declare("next")
    start_apply()
    seen = wait_for_event("the plan", lambda event: event["Event"] == "plan")
    steps = events()[seen - 1]["Steps"]
    last = next(host for host in HOSTS if host.name == steps[2]["Host"])
    # An election may have happened while apply was preparing the hosts.
    if last.name != first_leader:
        t.assertEqual(leader(last), last.name, says(last))
    wait_for_event("the end", lambda event: event["Event"] == "finished")
    admin.wait_until_fails("test -e /run/systemd/transient/apply.service")
    admin.succeed("rm /root/events")
    t.assertEqual(len(steps), 4)
    t.assertEqual([task(host) for host in serving], tasks)
    t.assertTrue(all(agent(host) != old for host, old in zip(HOSTS, agents)))
    t.assertEqual(priority(), 20)
    sent = requests()
    t.assertGreater(sent, 10)

with subtest("a new initrd drains and reboots each host"):
    declare("kernel")
    start_apply()
    seen = wait_for_event("the plan", lambda event: event["Event"] == "plan")
    for step in events()[seen - 1]["Steps"][:3]:
        t.assertTrue(step["Drain"] and step["Reboot"])
        seen = wait_for_event("the step", lambda event: event["Event"] == "started" and event["Step"] == step, seen)
        seen = wait_for_event("the reboot", is_away, seen)
        power_on(next(host for host in HOSTS if host.name == step["Host"]))
    wait_for_event("the end", lambda event: event["Event"] == "finished")
    t.assertEqual([generation_of(host, "/run/booted-system") for host in HOSTS], ["kernel"] * 3)
    t.assertEqual([node["SchedulingEligibility"] for node in ask(one, "/v1/nodes")], ["eligible"] * 3)
    t.assertGreater(requests(), sent + 10)
    admin.log(f"{requests()} requests, none failed")
    admin.succeed("systemctl stop load")

with subtest("a host shows that it needs a reboot, and booting an older generation leaves the jobs alone"):
    two.succeed(f"nix-env -p {PROFILE} --switch-generation 2 && {PROFILE}/bin/switch-to-configuration boot >&2")
    wait_for("its node says so", lambda: "Reboot Required = true" in " ".join(one.succeed("floe node status two").split()))
    write(one, "/root/hosts.nix", f"builtins.fromJSON ''{admin.succeed('cat /etc/inventories/first.json')}''")
    t.assertRegex(one.succeed("floe cluster diff /root/hosts.nix"), r"one +4 +\S+ +-\s+three +4 +\S+ +-\s+two +4 +\S+ +required")
    two.shutdown()
    two.start()
    two.wait_until_succeeds("journalctl --boot --unit floe-cluster-jobs | grep 'has newer jobs'", timeout=120)
    t.assertEqual((generation_of(two), priority()), ("first", 30))
