import os

SERVERS = [fsn1, hel1]
DELAY_MS = 50
PEER_ADDRESS = {"fsn1": "192.168.1.3", "hel1": "192.168.1.2"}
NOMAD_BINARY = os.getenv("FLOE_NOMAD_CLI")


def shape_link(netem: str) -> None:
    """Applies netem to the packets between the two servers. SSH from admin is not affected."""
    for host in SERVERS:
        device = host.succeed("ip -o address | grep -F ' 192.168.1.'").split()[1]
        host.succeed(
            f"tc qdisc show dev {device} | grep netem >/dev/null || {{"
            f" tc qdisc replace dev {device} root handle 1: prio bands 4 &&"
            f" tc filter add dev {device} parent 1: protocol ip u32 match ip dst {PEER_ADDRESS[host.name]} flowid 1:4; }}",
            f"tc qdisc replace dev {device} parent 1:4 handle 40: netem {netem}",
        )


def is_reachable(region: str) -> bool:
    """Whether the other region's server reaches this region."""
    return any(status["Name"] == region and status["Reachable"] for status in ask(hel1 if region == "fsn" else fsn1, "/v1/operator/regions"))


def rollout(version: int) -> list[str]:
    """The status of the deployment of a job version in fsn and in hel, each read from its own server."""
    return [d["Status"] for host in SERVERS for d in ask(host, "/v1/job/web/deployments") if d["JobVersion"] == version]


def deployment_id(region: str) -> str:
    return str(ask(fsn1 if region == "fsn" else hel1, "/v1/job/web/deployment")["ID"])


def has_healthy_canary(region: str) -> bool:
    deployment = ask(fsn1 if region == "fsn" else hel1, "/v1/job/web/deployment")
    return bool(deployment["JobVersion"] == 1 and deployment["TaskGroups"]["web"]["HealthyAllocs"] > 0)


def nomad(arguments: str) -> str:
    """Runs the nomad command against the agent of fsn1, with the global token."""
    return fsn1.succeed(f"CHECKPOINT_DISABLE=1 NOMAD_TOKEN={token} /root/nomad {arguments}", timeout=120)


set_up()
declare("first")
shape_link(f"delay {DELAY_MS}ms")

with subtest("apply stops at the first region that fails"):
    fsn1.succeed("rm /etc/NIXOS")
    t.assertIn("region fsn (stopped before hel): installing NixOS erases the disks of fsn1", apply(status=1))
    hel1.fail("test -e /etc/floe/keyring-key")
    fsn1.succeed("touch /etc/NIXOS")

with subtest("one region is deployed alone, and waits for its peer"):
    output = apply("-yes -region fsn")
    t.assertIn("region fsn has no working link to hel", output)
    t.assertNotIn("Region hel", output)

with subtest("two regions federate by their inventories"):
    output = apply()
    t.assertLess(output.index("Region fsn"), output.index("Region hel"))
    t.assertIn("The link from fsn to hel is up", output)
    t.assertIn("The link from hel to fsn is up", output)
    t.assertEqual([ask(host, "/v1/regions") for host in SERVERS], [["fsn", "hel"]] * 2)
    seconds = fsn1.succeed(f"curl --silent --fail --output /dev/null --write-out '%{{time_total}}' {AS_ROOT} '{API}/v1/jobs?region=hel'")
    t.assertGreaterEqual(float(seconds), 2 * DELAY_MS / 1000)

with subtest("cluster diff compares both regions through one agent"):
    write(fsn1, "/root/hosts.nix", "builtins.fromJSON (builtins.readFile ./inventory.json)")
    write(fsn1, "/root/inventory.json", admin.succeed(f"cat {FLAKE}/inventory.json"))
    regions = json.loads(fsn1.succeed("floe cluster diff -json /root/hosts.nix"))["Regions"]
    t.assertEqual([(region["Region"], region["Equal"]) for region in regions], [("fsn", True), ("hel", True)])

with subtest("only the other region's servers reach the federation port, and no other port"):
    for host in SERVERS:
        host.succeed(f"nc -z -w 10 {PEER_ADDRESS[host.name]} 4648")
        host.fail(f"nc -z -w 1 {PEER_ADDRESS[host.name]} 4647")
        for outsider in (admin, hel2):
            outsider.succeed(f"nc -z -w 10 {PEER_ADDRESS[host.name]} 22")
            outsider.fail(f"nc -z -w 1 {PEER_ADDRESS[host.name]} 4648")
    hel2.fail("test -e /etc/floe/federation.fsn.hel")

with subtest("a global token works in both regions, and a local one does not"):
    token, local = (json.loads(fsn1.succeed(f"floe acl token create -type management -json {flag}"))["SecretID"] for flag in ("-global", ""))
    hel1.wait_until_succeeds(f"floe node status -token {token}", timeout=30)
    t.assertIn("fsn1", hel1.succeed(f"floe node status -token {token} -region fsn"))
    hel1.fail(f"floe node status -token {local}")

with subtest("a multiregion job runs with each region's count"):
    fsn1.succeed(f"floe job run -detach -token {token} /etc/jobs/first.json >&2")
    wait_for("both deployments succeed", lambda: rollout(0) == ["successful", "successful"])
    t.assertEqual([running(host, "web") for host in SERVERS], [["fsn1"], ["hel2", "hel2"]])

with subtest("the nomad command lists both regions"):
    if NOMAD_BINARY:
        # The NixOS driver gives its machines a default route.
        fsn1.succeed("ip -4 route flush exact 0/0", "ip -6 route flush exact ::/0")
        fsn1.copy_from_host(NOMAD_BINARY, "/root/nomad")
    else:
        log.warning("FLOE_NOMAD_CLI is not set, so this run uses floe's own nomad command instead of Nomad's CLI")
        fsn1.succeed("ln -s $(command -v floe) /root/nomad")
    log.info(nomad("version"))
    members = nomad("server members")
    t.assertRegex(members, r"fsn1\S* .* alive +true .* fsn")
    t.assertRegex(members, r"hel1\S* .* alive +true .* hel")
    for region, node in (("fsn", "fsn1"), ("hel", "hel2")):
        t.assertIn(node, nomad(f"node status -region {region}"))
        t.assertRegex(nomad(f"job status -region {region} web"), r"Status += running")
    alloc = ask(hel1, "/v1/job/web/allocations")[0]["ID"]
    t.assertIn("first.json in hel", nomad(f"alloc logs -region hel {alloc}"))

with subtest("a rollout waits while the link is cut, and each region keeps working"):
    fsn1.succeed(f"floe job run -detach -token {token} /etc/jobs/second.json >&2")
    wait_for("fsn has its canary", lambda: has_healthy_canary("fsn"))
    shape_link("loss 100%")
    nomad(f"deployment promote -detach -region fsn {deployment_id('fsn')}")
    wait_for("both regions notice the cut", lambda: not is_reachable("fsn") and not is_reachable("hel"))
    wait_for("fsn has finished its part", lambda: rollout(1) == ["blocked", "pending"])
    t.assertIn("hel", fsn1.fail(f"floe node status -token {token} -region hel 2>&1"))
    t.assertIn("hel2", hel1.succeed(f"floe node status -token {token}"))
    t.assertIn("these links did not come up: fsn to hel, hel to fsn", apply("-yes -timeout 3s", status=1))
    t.assertEqual((rollout(1), running(hel1, "web")), (["blocked", "pending"], ["hel2", "hel2"]))

with subtest("the rollout finishes when the link is healed"):
    shape_link(f"delay {DELAY_MS}ms")
    wait_for("hel has its canary", lambda: has_healthy_canary("hel") and is_reachable("hel"))
    nomad(f"deployment promote -detach -region hel {deployment_id('hel')}")
    wait_for("both deployments succeed", lambda: rollout(1) == ["successful", "successful"])

with subtest("the nomad command stops the job in both regions"):
    nomad("job stop -detach -yes -global web")
    wait_for("no allocation runs", lambda: [running(host, "web") for host in SERVERS] == [[], []])

with subtest("removing the entries removes the link"):
    declare("apart")
    apply()
    wait_for("each region is alone", lambda: [ask(host, "/v1/regions") for host in SERVERS] == [["fsn"], ["hel"]])
