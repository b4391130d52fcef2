set_up()

with subtest("apply switches hosts whose units have no coreutils by default"):
    one.fail("systemd-run --quiet --wait /bin/sh -c 'command -v readlink'")
    declare("first")
    apply()
    wait_for("the job runs", lambda: len(running(one, "web")) == 1)
    host, other = sorted(HOSTS, key=lambda machine: machine.name not in running(one, "web"))

with subtest("a missing key keeps only the tunnel down"):
    switch(host, "next", statuses=(0, 4))
    attempts = "journalctl --boot --unit wireguard-wg-floe.service --output cat | grep -c '^Starting '"
    t.assertLess(int(host.succeed(attempts)), 5)
    secret(host, "wireguard-key", host.succeed("wg genkey"))
    host.wait_until_succeeds("wg show wg-floe peers | grep .", timeout=60)

with subtest("the switch that enabled the drain has reached logind"):
    delay = host.succeed("busctl get-property org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager InhibitDelayMaxUSec")
    t.assertEqual(delay.split(), ["t", "210000000"])

with subtest("a host keeps its address until it has drained"):
    wait_for("both nodes are ready", lambda: ready(one) == ["one", "two"])
    host.execute("systemctl start --no-block poweroff.target", check_return=False, check_output=False)
    host.wait_for_shutdown()
    t.assertEqual(page(admin, "192.168.1.2" if other.name == "one" else "192.168.1.3"), "hello")
