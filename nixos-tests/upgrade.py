NAMES = ["one", "three", "two"]
# In the first health report that passes through it, one follower is unhealthy, as after a late heartbeat.
LAGGING_SSH = r"""#!/bin/sh
PATH=${PATH#/root/bin:}
script=$(cat)
if [ ! -e /root/lagged ] && printf '%s\n' "$script" | grep -q '^set -- .*autopilot/health'; then
  printf '%s\n' "$script" | ssh "$@" | sed -E 's/("Leader":false[^}]*"Healthy":)true/\1false/' | tee /root/lagged
else
  printf '%s\n' "$script" | ssh "$@"
fi
"""


def priority():
    return ask(one, "/v1/job/marker")["Priority"]


set_up()

with subtest("with their secrets, a plain switch of each host is enough"):
    declare("first")
    admin.succeed(f"floe cluster secrets -copy {FLAKE} >&2")
    for host in HOSTS:
        rebuild(host, "first")
    wait_for("they form a cluster", lambda: voters(one) == NAMES and ready(one) == NAMES)
    wait_for("the jobs run", lambda: [instance["Status"] for instance in ask(one, "/v1/service/web")] == ["passing"] * 2 and priority() == 10)
    start_load(one)

with subtest("an upgrade restarts the agents, the leader last, and no task"):
    serving = [host for host in HOSTS if host.name in running(one, "web")]
    tasks, agents, first_leader = [task(host) for host in serving], [agent(host) for host in HOSTS], leader(one)
    declare("next")
    admin.succeed("touch /root/hold-builds")
    start_apply()
    # The leader changes after apply has started, and before it plans.
    wait_for_event("the build", lambda event: event.get("Message") == "building")
    successor = next(name for name in NAMES if name != first_leader)
    one.succeed(f"floe operator raft transfer-leadership -peer-address 192.168.1.{NAMES.index(successor) + 2}:4647 >&2")
    wait_for("another server leads", lambda: leader(one) == successor)
    admin.succeed("rm /root/hold-builds")
    seen = wait_for_event("the plan", lambda event: event["Event"] == "plan")
    steps = events()[seen - 1]["Steps"]
    t.assertEqual([step["Do"] for step in steps], ["activate"] * 3 + ["jobs"])
    t.assertEqual(steps[2]["Host"], successor, says(one))
    t.assertFalse(any(step["Reboot"] or step["Drain"] for step in steps[:3]), steps)
    wait_for_event("the end", lambda event: event["Event"] == "finished")
    admin.wait_until_fails("test -e /run/systemd/transient/apply.service")
    admin.succeed("rm /root/events")
    t.assertEqual([task(host) for host in serving], tasks)
    t.assertTrue(all(agent(host) != old for host, old in zip(HOSTS, agents)))
    t.assertEqual(priority(), 20)
    sent = requests()
    t.assertGreater(sent, 10)

with subtest("a server that lags for a moment is not restarted"):
    write(admin, "/root/bin/ssh", LAGGING_SSH, "0755")
    t.assertIn("there is nothing to do", apply("-dry-run"))
    t.assertIn('"Healthy":false', admin.succeed("rm /root/bin/ssh && cat /root/lagged"))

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
