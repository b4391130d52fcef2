"""The server: an agent, Caddy, and Pebble as the ACME server. Its disk is the current directory."""

import http.client
import json
import os
import shutil
import socket
import ssl
import time
import urllib.request
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import clock
import repository
from machine import ADDRESS, Failure, eventually, expect, sh, spawn

GO_PROGRAMS = ["caddy", "pebble", "restic"]
X509_V_FLAG_NO_CHECK_TIME = 0x200000


def install(floe: Path, days: int, certificate_days: int) -> None:
    work = Path.cwd()
    sh("chmod 755 .; mkdir bin caddy tmp apps")
    shutil.copy(floe, "bin/floe")
    for name in GO_PROGRAMS:
        Path(f"bin/{name}.original").symlink_to(sh(f"command -v {name}").strip())
    clock.install(days)
    repository.create()
    ingress = {"directory": f"{work}/caddy", "acme_directory": "https://127.0.0.1:14000/dir", "acme_ca_file": f"{work}/acme.pem"}
    # Without one, Caddy may take the name of a half-created account, "default", for the address.
    ingress["email"] = "year@example.com"
    pebble = {"listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000", "httpPort": 80, "tlsPort": 443}
    files = {
        "agent.json": {
            "name": "n1",
            "data_dir": f"{work}/data",
            "keyring": {"file": {"path": f"{work}/kek"}},
            "backup": {"repository": f"{work}/backups", "password_file": f"{work}/password"},
            "server": {"enabled": True},
            "client": {"enabled": True, "advertise_ip": ADDRESS, "cgroup_parent": f"{work.name}.slice", "ingress": ingress},
        },
        "caddy/start.json": {"admin": {"listen": "unix/admin.sock", "origins": ["floe"]}},
        "pebble.json": {"pebble": pebble | {"certificate": "acme.pem", "privateKey": "acme.key", "certificateValidityPeriod": certificate_days * clock.DAY}},
    }
    for name, content in files.items():
        Path(name).write_text(json.dumps(content))
    Path("resolv.conf").write_text("nameserver 127.0.0.1\n")
    sh("bin/floe server keyring-key -out kek")
    sh(f"openssl req -x509 -days {days + 2} -nodes -subj /CN=acme -addext subjectAltName=IP:127.0.0.1 -keyout acme.key -out acme.pem")


def start() -> None:
    for name in GO_PROGRAMS:
        clock.set_go_program(name, clock.today())
    os.environ.update(PEBBLE_VA_NOSLEEP="1", PEBBLE_VA_ALWAYS_VALID="1", PEBBLE_WFE_NONCEREJECT="0")
    os.environ.update(XDG_CONFIG_HOME=os.path.abspath("caddy"), XDG_DATA_HOME=os.path.abspath("caddy"))
    # Pebble starts without accounts, and an order with a lost one is repeated only after a minute.
    sh("rm -rf caddy/storage/*/acme")
    spawn("pebble -config pebble.json")
    eventually(lambda: sh("curl -fsS --cacert acme.pem https://127.0.0.1:15000/roots/0 >>roots.pem"))
    spawn("caddy run --resume --config start.json", "caddy")
    spawn("floe agent -config agent.json")
    if clock.today() == 0:
        eventually(lambda: sh("floe acl token create -type management -name year -json >token.json"))
    eventually(lambda: expect([node["Status"] for node in api("nodes")], ["ready"], "the node"))


def api(path: str) -> Any:
    headers = {"X-Nomad-Token": json.loads(Path("token.json").read_text())["SecretID"]}
    with urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:4646/v1/{path}", headers=headers), timeout=60) as response:
        return json.load(response)


def visit(host: str, valid_days: int = 0) -> str:
    """Returns a site's page. Its certificate must be valid in simulated time, and for that many more days."""
    context = ssl.create_default_context(cafile="roots.pem")
    context.verify_flags |= X509_V_FLAG_NO_CHECK_TIME
    with context.wrap_socket(socket.create_connection((ADDRESS, 443), 10), server_hostname=host) as stream:
        expiry = str((stream.getpeercert() or {})["notAfter"])
        if ssl.cert_time_to_seconds(expiry) < clock.now() + valid_days * clock.DAY:
            raise Failure(f"the certificate of {host} is valid only until {expiry}")
        connection = http.client.HTTPConnection(host)
        connection.sock = stream
        connection.request("GET", "/cgi-bin/page")
        return connection.getresponse().read().decode()


def processes() -> Iterator[tuple[Path, str]]:
    """The /proc directory and command line of each process of the machine."""
    for directory in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            yield directory, (directory / "cmdline").read_text().replace("\0", " ")


def wait_until_idle() -> None:
    """Waits for restic, because a step of the clock would run out its time limit."""
    start = busy = time.monotonic()
    while time.monotonic() - busy < 0.15:
        if any("bin/restic" in command for _, command in processes()):
            busy = time.monotonic()
        if busy - start > 120:
            raise Failure("restic has been running for two minutes")
        time.sleep(0.04)
