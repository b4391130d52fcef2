PRIVATE = "192.168.1.1"
PUBLIC = "203.0.113.1"


def fetch(address, port, seconds=10):
    return f"curl --silent --fail --max-time {seconds} http://{address}:{port}/"


start_all()
# When server1 connects to PUBLIC, its source address is not in the inventory.
for host, address in ((client1, PUBLIC), (server1, "203.0.113.2")):
    interface = host.wait_until_succeeds("ip -o address | grep -F ' 192.168.1.'").split()[1]
    host.succeed(f"ip address add {address}/24 dev {interface}")
share_secrets([server1])
wait_for("the cluster has a leader", lambda: leader(server1) == "server1")
let_in(client1, server1)
wait_for("the node is ready", lambda: ready(server1) == ["client1"])
server1.succeed("floe job run /etc/jobs/ports.json >&2", timeout=180)
dynamic = ask(server1, "/v1/service/dynamic")[0]["Port"]

with subtest("a mapped port is public only if the job asks for it"):
    t.assertEqual(server1.succeed(fetch(PRIVATE, 8080)), "private")
    t.assertEqual(server1.succeed(fetch(PUBLIC, 8081)), "public")
    server1.fail(fetch(PUBLIC, 8080, 1))

with subtest("host-mode tasks are open to peers and closed to other sources"):
    for name, port in (("dynamic", dynamic), ("listed", 9000)):
        t.assertEqual(server1.succeed(fetch(PRIVATE, port)), name)
        server1.fail(fetch(PUBLIC, port, 1))
    t.assertEqual(client1.succeed(fetch(PRIVATE, 9001)), "unlisted")
    server1.fail(fetch(PRIVATE, 9001, 1))

pid = client1.succeed("pgrep --oldest --full 'httpd -f -p 808[0]'").strip()
in_container = f"nsenter --net --target {pid} "

with subtest("local containers reach host-mode tasks, but no other port of the host"):
    t.assertEqual(client1.succeed(in_container + fetch(PRIVATE, dynamic)), "dynamic")
    t.assertEqual(client1.succeed(in_container + fetch(PRIVATE, 9000)), "listed")
    client1.fail(in_container + fetch(PRIVATE, 9001, 1))

with subtest("containers reach other hosts although forwarding is filtered"):
    client1.succeed(in_container + "nc -z -w 10 192.168.1.2 4647")
