def shows(machine, words):
    """The log lines of `systemctl status` do not count: they are gone while the unit waits for its restart."""
    wait_for(f"the status says: {words}", lambda: words in machine.execute("systemctl status --lines 0 --full --no-pager floe.service")[1])


def at_hetzner():
    return json.loads(get(control, "http://127.0.0.1:8099/v1/servers?page=1"))["servers"]


start_all()
share_secrets([control])

with subtest("a server names the secret that it waits for"):
    shows(control, "waiting for the secret file /var/lib/secrets/hcloud-token")
    shows(fixed, "join-token is missing or empty")
    secret(control, "hcloud-token", "token")
    wait_for("it is a cluster", lambda: voters(control) == ["control"])
    let_in(fixed, control)

with subtest("without usable user data a machine boots, and names the cause"):
    pooled.wait_for_unit("multi-user.target")
    shows(pooled, "user data at http://192.168.1.1:8099/userdata: cannot be reached")
    control.succeed("systemd-run --unit mock $(command -v python3) /etc/hcloud_mock.py")
    shows(pooled, "it is empty")
    write(control, "/run/userdata", "#cloud-config")
    shows(pooled, "invalid JSON at line 1")
    pooled.shutdown()
    control.succeed("rm /run/userdata")

with subtest("a blocked job orders a machine, which boots and joins under its own name"):
    job = json.loads(control.succeed("cat /etc/jobs/web.json"))
    job["job"]["web"]["node_pool"] = "workers"
    write(control, "/root/web.json", json.dumps(job))
    control.wait_until_succeeds("floe node pool info workers", timeout=120)
    control.execute("floe job run -detach /root/web.json >&2")
    wait_for("a server is created", lambda: len(at_hetzner()) == 1)
    (server,) = at_hetzner()
    t.assertEqual((server["image"], server["networks"], server["labels"]["cluster"]), (8, [7], "test"))
    pooled.start()
    wait_for("the job runs there", lambda: running(control, "web") == [server["name"]])
    t.assertEqual(pooled.succeed("uname -n").strip(), server["name"])
    (row,) = [n for n in ask(control, "/v1/nodes") if n["Name"] == server["name"]]
    address = ask(control, f"/v1/node/{row['ID']}")["Attributes"]["unique.network.ip-address"]
    t.assertEqual((address, row["NodePool"], row["NodeClass"]), ("192.168.1.3", "workers", "cloud"))

with subtest("it and the hosts pass each other's firewalls"):
    wait_for("the client is in", lambda: "fixed" in ready(control))
    wait_for("the page is served", lambda: page(fixed, "192.168.1.3") == "hello")
    pooled.succeed("nc -z -w 3 192.168.1.2 4647")
    fixed.succeed("nc -z -w 3 192.168.1.3 4647")

with subtest("a member restarts without the user data, and keeps its task"):
    pid = task(pooled)
    write(control, "/run/userdata", "")
    pooled.succeed("systemctl restart floe.service", timeout=60)
    t.assertIn("keeping /var/lib/floe/user-data/agent.json", says(pooled))
    t.assertEqual(task(pooled), pid)

with subtest("the machine is deleted when its work has ended"):
    control.succeed("floe job stop -detach web >&2")
    wait_for("it is gone", lambda: at_hetzner() == [] and ready(control) == ["fixed"])
