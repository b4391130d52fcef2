"""Benchmarks beside Docker. Each alternates its subjects, and prints the median and range of each."""

import json
import random
import re
import shutil
import statistics
import subprocess
import time
import urllib.request
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path

from machine import ADDRESS, REGISTRY, Failure, add_certificate, eventually, expect, sh

UP = {"floe": "floe deploy", "Docker": "docker compose up --detach"}
DOWN = {"floe": "floe app remove -yes -delete-data", "Docker": "docker compose down"}
FIRST_PORT = {"floe": 8100, "Docker": 8200}
PROGRAMS = {"floe": ["floe"], "Docker": ["dockerd", "containerd", "containerd-shim-runc-v2", "docker-proxy"]}
LAYERS = 5
FILES = 30_000
BYTES = 517 << 20
# As a database and a cache, an app and a worker that need both, and a proxy in front of the app.
THREE_LEVELS = {2: [0, 1], 3: [0, 1], 4: [2]}


def report(title: str, samples: dict[str, list[float]]) -> None:
    print(title)
    for name, values in samples.items():
        median = statistics.median(values)
        ratio = median / statistics.median(samples["floe"])
        print(f"  {name:32}{median:10.3f}  {ratio:5.2f} x floe  ({min(values):.3f} to {max(values):.3f}, {len(values)} runs)", flush=True)


def page_at(port: int) -> str:
    try:
        with urllib.request.urlopen(f"http://{ADDRESS}:{port}", timeout=0.1) as response:
            return str(response.read().decode().strip())
    except OSError:
        return ""


def write_project(directory: Path, services: dict[str, object]) -> None:
    directory.mkdir(exist_ok=True)
    (directory / "compose.yaml").write_text(json.dumps({"services": services}))


def deploy(engine: str, pages: list[str], image: str = "busybox:1", needs: dict[int, list[int]] | None = None) -> float:
    """Runs one web server for each page. Returns the seconds until all serve, which may be before or after the command ends.

    `needs` has the dependencies of a page's server, by the positions in `pages`.
    """
    ports = dict(enumerate(pages, FIRST_PORT[engine]))
    services: dict[str, object] = {}
    for port, page in ports.items():
        script = f"echo {page} >/index.html; trap exit TERM; httpd -f -p 8000 -h / & wait"
        depends_on = [f"s{FIRST_PORT[engine] + other}" for other in (needs or {}).get(port - FIRST_PORT[engine], [])]
        services[f"s{port}"] = {"image": image, "restart": "always", "ports": [f"{port}:8000"], "command": ["sh", "-c", script], "depends_on": depends_on}
    write_project(Path(f"bench-{engine}"), services)
    sh("sync")
    start = time.monotonic()
    with open("bench.log", "w") as log, subprocess.Popen(UP[engine].split(), cwd=f"bench-{engine}", stdout=log, stderr=log) as command:
        for port, page in ports.items():
            while page_at(port) != page:
                if command.poll() or time.monotonic() - start > 300:
                    command.kill()
                    raise Failure(f"port {port} does not serve:\n{Path('bench.log').read_text()}")
                time.sleep(0.01)
        seconds = time.monotonic() - start
    expect(command.returncode, 0, UP[engine])
    return seconds


def remove(engine: str) -> None:
    sh(DOWN[engine], Path(f"bench-{engine}"))


def deploys() -> None:
    first = defaultdict(list)
    update = defaultdict(list)
    levels = defaultdict(list)
    for engine in UP:
        deploy(engine, ["pulled"])
        remove(engine)
    for engine in 5 * list(UP):
        first[engine].append(deploy(engine, 5 * ["old"]))
        update[engine].append(deploy(engine, ["new", *4 * ["old"]]))
        remove(engine)
        levels[engine].append(deploy(engine, 5 * ["old"], needs=THREE_LEVELS))
        remove(engine)
    report("First deploy of five services, seconds", first)
    report("Update of one, seconds", update)
    report("First deploy of five services in three levels of depends_on, seconds", levels)


def memory() -> None:
    totals = {}
    for engine in UP:
        deploy(engine, 20 * ["page"])
        time.sleep(15)
        links = [link for link in Path("/proc").glob("[0-9]*/exe") if link.exists() and link.readlink().name in PROGRAMS[engine]]
        rollups = "".join(link.with_name("smaps_rollup").read_text() for link in links)
        for name, field in [(engine, "Pss"), (f"{engine}, anonymous", "Pss_Anon")]:
            totals[name] = [sum(map(int, re.findall(rf"(?m)^{field}: *(\d+)", rollups))) / 1024]
        remove(engine)
    report("PSS of the platform with 20 containers, MiB", totals)


def push_large_image() -> list[Path]:
    """Its files are slices of a real program, most of them small. Returns the compressed layers."""
    rng = random.Random(1)
    content = Path(".docker/bin/dockerd").read_bytes()
    weights = [rng.lognormvariate(0, 2) for _ in range(FILES)]
    scale = BYTES / sum(weights)
    for number, weight in enumerate(weights):
        size = round(weight * scale)
        start = rng.randrange(len(content) - size)
        file = Path(f"large/{number % LAYERS}/{number // 100}/{number}")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content[start : start + size])
    sh(f"skopeo copy --src-tls-verify=false docker://{REGISTRY}/library/busybox:1 oci:layout:1")
    for layer in range(LAYERS):
        sh(f"tar -cf layer.tar large/{layer}; umoci raw add-layer --image layout:1 layer.tar")
    sh(f"rm -r large layer.tar; skopeo copy --dest-tls-verify=false oci:layout:1 docker://{REGISTRY}/library/large:1")
    return [Path("layout/blobs", digest.replace(":", "/")) for digest in json.loads(sh("skopeo inspect oci:layout:1"))["Layers"]]


def pull() -> None:
    layers = push_large_image()
    seconds = defaultdict(list)
    for _ in range(3):
        for engine in UP:
            seconds[engine].append(deploy(engine, ["page"], "large:1"))
            remove(engine)
        sh("docker image rm large:1")
        eventually(lambda: expect(sh("floe system gc >/dev/null; find data -name large -prune"), "", "the layers after system gc"))
        sh("mkdir unpacked; sync")
        start = time.monotonic()
        sh(f"echo {' '.join(map(str, layers))} | xargs -n 1 -P 0 tar -C unpacked -xzf; sync")
        seconds["parallel tar -xz, and sync"].append(time.monotonic() - start)
        shutil.rmtree("unpacked")
    report(f"Pull of {BYTES >> 20} MiB, {sum(layer.stat().st_size for layer in layers) >> 20} compressed, until it serves, seconds", seconds)


def https() -> None:
    host = "bench.example.com"
    add_certificate(host)
    script = "echo 'server { listen 80; access_log off; return 200 hello; }' >/etc/nginx/conf.d/default.conf; exec nginx -g 'daemon off;'"
    web = {"image": "nginx:1.29", "command": ["sh", "-c", script], "x-floe": {"hostnames": [host], "port": 80}}
    write_project(Path("bench-floe"), {"web": web})
    sh("floe deploy", Path("bench-floe"))
    sh(f"echo 127.0.0.1 localhost {host} >hosts; mount --bind hosts /etc/hosts")
    config = json.loads(sh("curl -fsS --unix-socket caddy/admin.sock http://floe/config/"))
    server = config["apps"]["http"]["servers"]["https"]
    del server["logs"], config["logging"]
    server["listen"] = [":8443"]
    config["apps"]["http"]["servers"] = {"https": server}
    config["admin"] = {"disabled": True, "config": {"persist": False}}
    Path("unlogged.json").write_text(re.sub(r'\{"handler": "log_append", "key": "\w+", "value": "[^"]*"\}, ', "", json.dumps(config)))
    rates = defaultdict(list)
    with subprocess.Popen(["caddy", "run", "--config", "../unlogged.json"], cwd="caddy", stderr=subprocess.DEVNULL) as caddy:
        try:
            eventually(lambda: sh(f"curl -fsS --cacert {host}.pem https://{host}:8443"))
            for name, port in 3 * [("floe", 443), ("Caddy without a log", 8443)]:
                output = sh(f"wrk -t1 -c16 -d5 https://{host}:{port}")
                expect(re.findall("Non-2xx.*|Socket errors.*", output), [], "failed requests")
                rates[name].append(float(re.findall(r"Requests/sec: *(\S+)", output)[0]))
        finally:
            caddy.terminate()
    remove("floe")
    report("HTTPS requests per second", rates)


BENCHMARKS: dict[str, Callable[[], None]] = {"bench-memory": memory, "bench-deploy": deploys, "bench-pull": pull, "bench-https": https}
