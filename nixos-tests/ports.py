PRIVATE = "192.168.1.1"
PUBLIC = "203.0.113.1"
# No machine of the cluster has this address in the inventory, so it stands for the internet.
VISITOR = "203.0.113.2"


def fetch(address, port, options=""):
    return f"curl --silent --fail --max-time 3 {options} http://{address}:{port}/"


start_all()
for host, address in ((client1, PUBLIC), (server1, VISITOR)):
    interface = host.wait_until_succeeds("ip -o address | grep -F ' 192.168.1.'").split()[1]
    host.succeed(f"ip address add {address}/24 dev {interface}")
share_secrets([server1])
wait_for("the cluster has a leader", lambda: leader(server1) == "server1")
let_in(client1, server1)
wait_for("the node is ready", lambda: ready(server1) == ["client1"])
server1.succeed("floe job run /etc/jobs/shop.json >&2", timeout=180)
dynamic = ask(server1, "/v1/service/dynamic?namespace=shop")[0]["Port"]
pid = client1.succeed("pgrep --oldest --full 'httpd -f -p 800[0]'").strip()
bridged = client1.succeed(f"nsenter --net --target {pid} ip -4 -o address show eth0").split()[3].split("/")[0]


def check_ports():
    for name, port in (("static", 8080), ("published", 6379)):
        t.assertEqual(server1.succeed(fetch(PUBLIC, port)), name)
    for name, port in (("dynamic", dynamic), ("database", 5432)):
        t.assertEqual(server1.succeed(fetch(PRIVATE, port)), name)
        server1.fail(fetch(PUBLIC, port))
        server1.fail(fetch(PRIVATE, port, f"--interface {VISITOR}"))


with subtest("a visitor reaches only the ports that the job publishes"):
    check_ports()

with subtest("a machine on the same link cannot route to the bridge"):
    server1.succeed(f"ip route add {bridged} via {PRIVATE}")
    t.assertEqual(client1.succeed(fetch(bridged, 8000)), "dynamic")
    server1.fail(fetch(bridged, 8000))

with subtest("a task of another namespace cannot reach the app"):
    server1.succeed("floe job run /etc/jobs/other.json >&2", timeout=180)
    other = client1.succeed("pgrep --oldest --full 'httpd -f -p 900[0]'").strip()
    in_other = f"nsenter --net --target {other} "
    t.assertEqual(client1.succeed(in_other + fetch(PRIVATE, 6379)), "published")
    for address, port in ((bridged, 8000), (PRIVATE, dynamic), (PUBLIC, 8080)):
        client1.fail(in_other + fetch(address, port))

with subtest("the ports stay closed while the agent is stopped"):
    client1.succeed("systemctl stop floe.service")
    check_ports()
    client1.fail(in_other + fetch(bridged, 8000))
