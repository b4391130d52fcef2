SECRETS = "/root/.floe-secrets/test"
TOKEN_FILE = "/etc/floe/variable-mail-token"


def serves(token: str) -> None:
    wait_for(f"the page has {token}", lambda: page(admin, "192.168.1.5") == f"{password} {token} first-token")
    wait_for("the rollout ends", lambda: ask(one, "/v1/job/web/deployment")["Status"] == "successful")


def converge(host, generation: str) -> None:
    def state() -> str:
        return host.succeed("systemctl show --property SubState,InvocationID floe-cluster-jobs")

    before = state()
    rebuild(host, generation)
    wait_for("the unit has run again", lambda: state() != before and "exited" in state())


def policies() -> list[str]:
    return sorted(policy["Name"] for policy in ask(one, "/v1/acl/policies"))


set_up()

with subtest("a job that cannot run, and a missing secret, are named before a host changes"):
    declare("typo")
    t.assertIn('there is no volume "date"; did you mean "data"?', apply(status=1))
    declare("first")
    t.assertIn(f"{SECRETS}/mail-token, which does not exist", apply(status=1))
    for host in HOSTS:
        host.fail("test -e /etc/floe")

with subtest("one apply starts the app with its password, policy and volume"):
    write(admin, f"{SECRETS}/mail-token", "first-token\n")
    output = apply()
    password = admin.succeed(f"cat {SECRETS}/default.nomad.apps.shop.PASSWORD").strip()
    t.assertRegex(password, "^[0-9a-f]{64}$")
    t.assertEqual(page(admin, "192.168.1.5"), f"{password} first-token first-token")
    t.assertEqual(policies(), ["mail", "readers"])
    write(one, "/root/hosts.nix", f"builtins.fromJSON ''{admin.succeed('cat /etc/inventories/first.json')}''")
    t.assertIn("matches", one.succeed("floe cluster diff -jobs /root/hosts.nix 2>&1"))
    t.assertNotIn("submit", apply().lower())

with subtest("no value is in the output, a journal or the client's secrets"):
    for text in [output, worker.succeed("ls /etc/floe"), *(host.succeed("journalctl --no-pager") for host in HOSTS)]:
        t.assertNotRegex(text, f"{password}|first-token")
    worker.fail("ls /etc/floe/variable-*")

with subtest("a changed secret converges by a switch, and a server with the old file leaves it"):
    write(one, TOKEN_FILE, "second-token\n")
    converge(one, "first")
    serves("second-token")
    converge(two, "first")
    t.assertIn("the cluster has a newer secret", two.succeed("journalctl --no-pager --unit floe-cluster-jobs"))
    t.assertEqual(one.succeed("floe var get -item TOKEN shared/mail").strip(), "second-token")

with subtest("so does its revert"):
    admin.succeed(f"floe cluster secrets -copy {FLAKE} >&2")
    converge(one, "first")
    serves("first-token")

with subtest("a switch without the file is refused, and the unit names it"):
    three.succeed(f"mv {TOKEN_FILE} /root/token")
    t.assertIn(f"{TOKEN_FILE} is missing", three.fail(f"{PROFILE}/bin/switch-to-configuration switch 2>&1"))
    three.succeed("systemctl restart floe-cluster-jobs")
    three.wait_until_succeeds(f"journalctl --no-pager --unit floe-cluster-jobs | grep '{TOKEN_FILE}: it is missing or empty'")
    three.succeed(f"mv /root/token {TOKEN_FILE} && systemctl restart floe-cluster-jobs")

with subtest("apply carries a changed file, and undoes a manual change"):
    one.succeed("floe acl policy delete readers")
    t.assertRegex(one.fail("floe cluster diff -jobs /root/hosts.nix 2>&1"), "policy +readers +default +missing")
    write(admin, f"{SECRETS}/mail-token", "third-token\n")
    apply()
    t.assertEqual(page(admin, "192.168.1.5"), f"{password} third-token first-token")
    t.assertEqual(policies(), ["mail", "readers"])

with subtest("a switch prunes a policy, and a server that is behind does not bring it back"):
    converge(one, "next")
    t.assertEqual(policies(), ["mail"])
    two.succeed("systemctl restart floe-cluster-jobs")
    two.wait_until_succeeds("journalctl --no-pager --unit floe-cluster-jobs | grep 'has newer jobs'")
    t.assertEqual(policies(), ["mail"])
