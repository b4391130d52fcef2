set_up()
declare("first")
apply()
wait_for("both nodes are ready", lambda: ready(one) == ["one", "two"])
wait_for("the job runs", lambda: len(running(one, "web")) == 2)
# The job may have been submitted before the client had joined.
if len(set(running(one, "web"))) == 1:
    first = next(alloc for alloc in ask(one, "/v1/job/web/allocations") if alloc["ClientStatus"] == "running")
    one.succeed(f"floe alloc stop {first['ID']} >&2", timeout=120)
wait_for("the instances are apart", lambda: running(one, "web") == ["one", "two"])

with subtest("a round of reboots leaves the instances on different nodes"):
    declare("kernel")
    start_apply()
    seen = wait_for_event("the plan", lambda event: event["Event"] == "plan")
    for step in events()[seen - 1]["Steps"][:2]:
        t.assertTrue(step["Drain"] and step["Reboot"])
        seen = wait_for_event("the step", lambda event: event["Event"] == "started" and event["Step"] == step, seen)
        seen = wait_for_event("the reboot", is_away, seen)
        power_on(next(host for host in HOSTS if host.name == step["Host"]))
    wait_for_event("the end", lambda event: event["Event"] == "finished")
    live = [alloc for alloc in ask(one, "/v1/job/web/allocations") if (alloc["DesiredStatus"], alloc["ClientStatus"]) == ("run", "running")]
    t.assertEqual(sorted(alloc["NodeName"] for alloc in live), ["one", "two"])
