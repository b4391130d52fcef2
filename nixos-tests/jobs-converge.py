def serves(name):
    wait_for(f"the page is {name}", lambda: page(admin, "192.168.1.2") == name and ask(one, "/v1/release/web")["Status"] == "successful")


def problems(kind="declaration-not-applied"):
    return {problem["JobID"]: problem["Command"] for problem in ask(one, "/v1/problems") if problem["Kind"] == kind}


def diff(flags, status):
    code, output = one.execute(f"floe cluster diff {flags} /root/hosts.nix 2>&1")
    t.assertEqual(code, status, output)
    return output


def roll_back():
    number = int(one.succeed(f"readlink {PROFILE} | tr -cd 0-9"))
    return one.succeed(f"nix-env -p {PROFILE} --switch-generation {number - 1} && {PROFILE}/bin/switch-to-configuration switch 2>&1")


set_up()
write(one, "/root/hosts.nix", f"builtins.fromJSON ''{admin.succeed('cat /etc/inventories/first.json')}''")

with subtest("apply shows a migration's output, and returns once the app serves"):
    declare("first")
    t.assertIn("schema 1", apply())
    t.assertEqual(page(admin, "192.168.1.2"), "first")
    t.assertIn("matches", diff("-jobs", 0))

with subtest("one unit submits the host's jobs and the cluster's, each under its owner"):
    wait_for("the host's job is there", lambda: ask(one, "/v1/job/sweep")["Meta"]["floe.declared-by"] == "one")
    t.assertEqual(ask(one, "/v1/job/web")["Meta"]["floe.declared-by"], "cluster.test")

with subtest("apply fails with its migration, also the second time"):
    declare("broken")
    output = apply(status=1)
    t.assertIn("no such table", output)
    t.assertNotIn("matches the inventory", output)
    t.assertIn("floe releases retry", apply(status=1))
    t.assertEqual(page(admin, "192.168.1.2"), "first")
    wait_for("a problem names the job", lambda: problems("release-failed") == {"web": "floe releases retry web"})
    t.assertNotIn("matches", diff("", 0))
    t.assertRegex(diff("-jobs", 2), r"web +default +failed")
    rebuild(one, "first")
    serves("first")

with subtest("a revert is a deployment, although its system was booted"):
    one.succeed("floe job stop sweep >&2")
    one.shutdown()
    one.start()
    serves("first")
    wait_for("the boot has submitted the host's job", lambda: not ask(one, "/v1/job/sweep")["Stop"])
    t.assertEqual(generation_of(one, "/run/booted-system"), "first")
    for name in ["next", "first"]:
        rebuild(one, name)
        serves(name)

with subtest("a rollback leaves the jobs alone, and says so"):
    t.assertIn("the cluster has newer jobs", roll_back())
    wait_for("a problem names the job", lambda: problems().get("web") == "sh /etc/floe/cluster-jobs -force")
    t.assertRegex(diff("-jobs", 2), r"web +default +changed")
    t.assertEqual(page(admin, "192.168.1.2"), "first")

with subtest("a new generation of the running system is a deployment"):
    rebuild(one, "next")
    serves("next")
    wait_for("the problem ends", lambda: not problems())

with subtest("a manual change survives a restart of the agent and a switch"):
    one.succeed("floe job stop web >&2 && floe job stop sweep >&2 && systemctl restart floe.service")
    rebuild(one, "next")
    one.succeed("systemctl restart floe-cluster-jobs.service")
    wait_for("the unit has ended", lambda: one.get_unit_property("floe-cluster-jobs.service", "SubState") == "exited")
    t.assertTrue(ask(one, "/v1/job/web")["Stop"])
    t.assertTrue(ask(one, "/v1/job/sweep")["Stop"])
    t.assertRegex(diff("-jobs", 2), r"web +default +changed")
