import itertools


def roles() -> dict[str, str]:
    (database,) = ask(one, "/v1/failover/db")
    return {member["NodeName"]: member["Role"] for member in database["Members"]}


def is_whole() -> bool:
    return sorted(roles().values()) == ["primary", "standby", "standby"]


def sql(statement: str) -> str:
    return one.wait_until_succeeds(f"floe alloc exec -job db psql -h db.service.floe -Atc '{statement}' </dev/null", timeout=300)


def acknowledged() -> list[tuple[int, str]]:
    """The time and the row of each acknowledged write."""
    lines = [line.split() for host in HOSTS for line in host.succeed("cat /srv/acks/log || true").splitlines()]
    return sorted((int(second), row) for second, row in lines)


set_up()

with subtest("an inventory declares a replicated database"):
    declare("first")
    apply()
    wait_for("the database has all members", is_whole, timeout=300)
    sql("CREATE TABLE t (id text)")
    wait_for("the writers write", lambda: len(acknowledged()) > 10)

with subtest("three reboots take the primary last, and lose no row"):
    primary = next(name for name, role in roles().items() if role == "primary")
    declare("kernel")
    start_apply()
    seen = wait_for_event("the plan", lambda event: event["Event"] == "plan")
    steps = events()[seen - 1]["Steps"][:3]
    t.assertEqual(steps[2]["Host"], primary)
    for step in steps:
        t.assertTrue(step["Drain"] and step["Reboot"])
        seen = wait_for_event("the step", lambda event: event["Event"] == "started" and event["Step"] == step, seen)
        seen = wait_for_event("the reboot", is_away, seen)
        power_on(next(host for host in HOSTS if host.name == step["Host"]))
    wait_for_event("the end", lambda event: event["Event"] == "finished")
    wait_for("the database has all members", is_whole, timeout=300)
    before = len(acknowledged())
    wait_for("the writers go on", lambda: len(acknowledged()) > before)
    writes = acknowledged()
    t.assertEqual({row for _, row in writes} - set(sql("SELECT id FROM t").split()), set())
    pauses = sorted(later[0] - earlier[0] for earlier, later in itertools.pairwise(writes))
    admin.log(f"{len(writes)} rows; the longest pauses took {pauses[-3:]} seconds")
