AUTH_KEY = "/root/.floe-secrets/test/tailscale-auth-key"
DELIVERED = "/etc/floe/extra-tailscale-auth-key"
ONE = "one.tail1234.ts.net"
INSTALL = "-yes -erase one -erase two -erase three"


def assert_matches_inventory():
    write(one, "/root/site/inventory.json", admin.succeed(f"cat {FLAKE}/inventory.json"))
    write(one, "/root/site/hosts.nix", admin.succeed(f"cat {FLAKE}/hosts.nix"))
    # On a busy machine, a server can lag for a moment.
    wait_for("diff finds nothing", lambda: "matches" in one.succeed("floe cluster diff /root/site/hosts.nix"))
    wait_for("the plan is empty", lambda: json.loads(one.succeed("floe cluster plan -json /root/site/hosts.nix"))["Steps"] == [])
    t.assertIn("nothing to do", apply())


set_up()

with subtest("no machine is erased without an auth key"):
    for host in (one, two, three):
        host.succeed("rm /etc/NIXOS")
    declare("first")
    t.assertIn("tailscale-auth-key, which does not exist", apply("-dry-run", status=2))
    refusal = apply(INSTALL, status=1)
    t.assertIn("tailscale-auth-key, which does not exist", refusal)
    t.assertNotIn("building", refusal)
    write(admin, AUTH_KEY, "\n")
    t.assertIn("tailscale-auth-key, which is empty", apply(INSTALL, status=1))
    one.fail("test -e /etc/NIXOS")

with subtest("one apply serves a page, on the tailnet only"):
    write(admin, AUTH_KEY, "tskey-valid-first")
    apply(INSTALL)
    t.assertEqual((voters(one), page(two, ONE)), (["one", "three", "two"], "hello"))
    t.assertEqual(one.succeed(f"stat --format %a {DELIVERED}").strip(), "600")
    for port in (4647, 8080):
        two.succeed(f"nc -z -w 5 {ONE} {port}")
        two.fail(f"nc -z -w 2 192.168.1.2 {port}")
    assert_matches_inventory()

with subtest("a NixOS host is added with a new key, which needs no restart"):
    agents = [(host, agent(host)) for host in (one, two, three)]
    write(admin, AUTH_KEY, "\n")
    t.assertIn(f"{DELIVERED} is not replaced", admin.fail(f"floe cluster secrets -copy {FLAKE} 2>&1"))
    write(admin, AUTH_KEY, "tskey-valid-second")
    declare("grown")
    apply()
    t.assertEqual(page(one, "worker.tail1234.ts.net"), "hello")
    t.assertEqual({host.succeed(f"cat {DELIVERED}") for host in HOSTS}, {"tskey-valid-second"})
    t.assertEqual([agent(host) for host, _ in agents], [pid for _, pid in agents])

with subtest("a host that boots without its tailnet recovers when the login succeeds"):
    write(one, DELIVERED, "tskey-expired")
    one.shutdown()
    one.start()
    wait_for("the agent names the interface", lambda: 'no interface "tailscale0"' in says(one))
    one.wait_for_open_port(22)
    admin.succeed(f"floe cluster secrets -copy {FLAKE} >&2")
    wait_for("the page is served again", lambda: page(two, ONE) == "hello" and ready(one) == ["one", "worker"])
    assert_matches_inventory()
