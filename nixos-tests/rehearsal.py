with subtest("the app runs with its variable, and the other jobs are named"):
    t.assertEqual(page(control, "192.168.1.2"), "it's \"rehearsed\"")
    t.assertEqual(sorted(not_rehearsed), ["db", "foreign", "mailer", "report", "yearly"])
    t.assertEqual(not_rehearsed["report"], "it is listed in skip")
    t.assertEqual(sorted(job["ID"] for job in ask(control, "/v1/jobs")), ["migrate", "web", "yearly"])
    worker.succeed("test -s /etc/floe/extra-token")

with subtest("a job that is left out must be named in skip"):
    t.assertIn("it needs the architecture", not_rehearsed["foreign"])
    declared_files = {file: read_jobs(control, file) for file in control.succeed("find -L /etc/floe-rehearsal -mindepth 4 -type f").split()}
    declared_jobs = [job for own in declared_files.values() for job in own]
    incomplete: Json = {"skip": ["mailer"], "pools": []}
    excluded = choose_left_out(declared_files, incomplete, [ask(control, f"/v1/node/{node['ID']}") for node in ask(control, "/v1/nodes")])
    with t.assertRaisesRegex(Exception, 'job report: it depends on db\n.*skip = . "db" "foreign" "mailer" "report" .;'):
        require_skips(excluded, declared_jobs, incomplete)

with subtest("no route leads to a gateway"):
    for vm in machines:
        t.assertNotIn("via", vm.succeed("ip -4 route; ip -6 route"))


def assert_unhealthy(name: str, kind: str, command: str, group: Json) -> None:
    busybox = ask(control, "/v1/job/web")["TaskGroups"][0]["Tasks"][0]["Config"]["command"]
    main = {"driver": "exec", "config": {"command": busybox, "args": ["sh", "-c", f"{busybox} {command}"]}, "resources": {"memory": 32}}
    write(control, "/root/job.json", json.dumps({"job": {name: {"type": kind, "group": {"main": {**group, "task": {"main": main}}}}}}))
    control.succeed("floe job run -detach /root/job.json")
    wait_for("its task starts", lambda: any(alloc["ClientStatus"] != "pending" for alloc in ask(control, f"/v1/job/{name}/allocations")))
    with t.assertRaisesRegex(Exception, f"not healthy after 5 s:\njob {name}: "):
        wait_until_healthy(control, read_jobs(control, "/root/job.json"), 5)
    control.succeed(f"floe job stop -detach -purge {name}")


with subtest("an unhealthy job fails the rehearsal"):
    service = {"name": "deaf", "provider": "nomad", "port": "http", "check": {"type": "tcp", "interval": "2s", "timeout": "1s"}}
    assert_unhealthy("deaf", "service", "sleep 600", {"network": {"port": {"http": {}}}, "service": service})
    assert_unhealthy("crashing", "service", "sleep 7", {"restart": {"attempts": 50, "delay": "1s"}})
    assert_unhealthy("failing", "batch", "false", {})
