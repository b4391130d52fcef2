def problems(machine):
    return [(p["Kind"], p["ObjectName"]) for p in ask(machine, "/v1/problems")]


def visit(machine, host):
    address = f"--connect-to web.localhost:443:{host.name}:443 https://web.localhost/"
    return machine.succeed(f"curl --silent --show-error --fail --insecure --max-time 10 {address} 2>&1").strip()


start_all()
share_secrets(machines)
wait_for("all vote", lambda: voters(one) == ["one", "three", "two"], timeout=300)
wait_for("all take work", lambda: len(ready(one)) == 3)
site = json.loads(one.succeed("cat /etc/jobs/web-twice.json"))
site["job"]["web"]["group"]["web"]["service"] = {"name": "web", "port": "http", "hostnames": ["web.localhost"]}
write(one, "/root/site.json", json.dumps(site))
one.succeed("floe job run /root/site.json >&2", timeout=300)
for host in machines:
    wait_for(f"{host.name} serves the site", lambda: visit(one, host) == "hello")
(sick,) = [machine for machine in machines if machine.name == leader(one)]
other = next(machine for machine in machines if machine is not sick)
instances = running(other, "web")

with subtest("Caddy's spool is in memory"):
    sick.succeed("touch /run/floe-ingress/mark")
    sick.succeed("test -e /proc/$(systemctl show --value --property MainPID floe-ingress)/root/var/lib/floe-ingress/spool/mark")
    # After a rollback of the unit, Caddy resumes its configuration and writes to the mount point.
    t.assertEqual(sick.succeed("stat --format %U /var/lib/floe-ingress/spool").strip(), "floe-ingress")

with subtest("a leader whose disk hangs gives way and is named, and every machine serves the site meanwhile"):
    sick.succeed("fsfreeze --freeze /")
    wait_for("another leads", lambda: leader(other) not in (None, sick.name))
    other.wait_until_succeeds("floe var put -force written while=hung >&2", timeout=60)
    wait_for("the disk is named", lambda: ("disk-failing", sick.name) in problems(other))
    for host in machines:
        t.assertEqual(visit(other, host), "hello")

with subtest("it recovers by itself, and no task was replaced"):
    sick.succeed("fsfreeze --unfreeze /")
    wait_for("the problem ends", lambda: ("disk-failing", sick.name) not in problems(other))
    t.assertEqual(running(other, "web"), instances)
    t.assertEqual(len(ask(other, "/v1/job/web/allocations")), 2)
