start_all()
# NixOS links files in /etc to the store, and a job file may not follow a link out of its directory.
left.succeed("cp -rL /etc/stack /root/stack")
# Every check of the app logs in to the database. While an instance starts on the same VM, that can take over two seconds each time.
left.succeed("sed -i 's/timeout  = \"2s\"/timeout = \"20s\"/' /root/stack/1-db.hcl /root/stack/2-app.hcl")


def curl(host):
    return f"curl --silent --show-error --fail-with-body --insecure --max-time 30 --connect-to app.localhost:443:{host}:443 https://app.localhost/"


def visit(host):
    return left.succeed(f"{curl(host)} 2>&1")


def certificate(host):
    return left.succeed(f"{curl(host)} --output /dev/null --write-out '%{{certs}}' | sed -n '/BEGIN CERT/,/END CERT/p'")


def floe(arguments):
    left.succeed(f"cd /root/stack && floe {arguments} >&2", timeout=600)


def start_requests():
    """Asks both ingress nodes in turn until stop_requests."""
    ask_both = "; ".join(f"{curl(host)} >>/root/served 2>>/root/failed" for host in ("left", "right"))
    write(left, "/root/requests", f"while [ -e /root/go ]; do {ask_both}; done")
    left.succeed("rm -f /root/served /root/failed; touch /root/go; systemd-run --unit requests --collect /bin/sh -c \"PATH='$PATH'; . /root/requests\"")


def stop_requests():
    left.succeed("rm /root/go")
    left.wait_until_fails("systemctl is-active --quiet requests", timeout=90)
    served = left.succeed("cat /root/served")
    if failed := left.succeed("cat /root/failed"):
        for host in machines:
            host.log(says(host))
        t.fail(f"{failed}The app itself reported an unavailable database {served.count('database unavailable')} times.")
    t.assertGreater(served.count("visits"), 4)
    left.log(f"{served.count('visits')} requests, none failed")
    return served


def settled():
    """Where the app runs, once no stopped instance is left."""
    live = [a for a in ask(left, "/v1/job/app/allocations") if a["ClientStatus"] in ("pending", "running")]
    return sorted(a["NodeName"] for a in live) if all(a["DesiredStatus"] == a["ClientStatus"][:3] for a in live) else None


share_secrets([left], {"keyring-key": server_secrets(left)["keyring-key"]})
wait_for("left is there", lambda: ready(left) == ["left"])

with subtest("both ingress nodes serve the app with one certificate"):
    left.wait_until_succeeds("floe var put nomad/jobs db_password=secret >&2", timeout=60)
    # The volume is created before the second node joins, so the database is not on the one that is drained.
    floe("volume create db.volume.hcl")
    let_in(right, left)
    floe("job run 1-db.hcl")
    wait_for("both are there", lambda: ready(left) == ["left", "right"])
    # The scheduler would pack both instances onto one node.
    left.succeed("sed -i 's/^job \"app\" {/& \\n spread { attribute = \"${node.unique.name}\" }/' /root/stack/2-app.hcl")
    floe("job run 2-app.hcl")
    t.assertEqual(settled(), ["left", "right"])
    for host in ("left", "right"):
        wait_for(f"{host} serves the page", lambda: "Hello from floe" in visit(host))
    t.assertIn("BEGIN CERT", certificate("left"))
    t.assertEqual(certificate("left"), certificate("right"))
    redirect = left.succeed("curl --silent --header 'Host: app.localhost' --write-out '%{redirect_url}' http://right/a?b")
    t.assertEqual(redirect, "https://app.localhost/a?b")

with subtest("no request fails during an update"):
    start_requests()
    floe("job run -var greeting=Updated 2-app.hcl")
    wait_for("the old instances are gone", lambda: settled() == ["left", "right"])
    served = stop_requests()
    t.assertTrue("Hello from floe" in served and "Updated" in served, served)

with subtest("no request fails during a drain"):
    start_requests()
    (node,) = (n["ID"] for n in ask(left, "/v1/nodes") if n["Name"] == "right")
    floe(f"node drain -enable -yes {node}")
    wait_for("both instances are on the other node", lambda: settled() == ["left", "left"])
    stop_requests()
