"""The machine that the stacks run on: its namespaces, images, agent, registry and Caddy."""

import hashlib
import json
import os
import re
import shutil
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
CACHE = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "floe-tools/compose"
ADDRESS = "192.0.2.1"
REGISTRY = "127.0.0.1:5000"

# A user namespace may mount proc only while an uncovered one exists, hence /run/proc.
BOOT = f"""
mount --bind resolv.conf /etc/resolv.conf
mount -t tmpfs -o mode=755 tmpfs /run
mount -t tmpfs -o mode=755 tmpfs /var/lib
mount -t tmpfs tmpfs /dev/shm
mount --mkdir -t proc proc /run/proc
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
ip link set lo up
ip link add up0 up type veth peer name end0
ip link set end0 up
ip address add {ADDRESS}/24 dev up0
"$@" || exit
"""


class Failure(Exception):
    pass


def expect(found: object, wanted: object, what: str) -> None:
    if found != wanted:
        raise Failure(f"{what}: expected {wanted!r}, found {found!r}")


def sh(line: str, directory: Path = Path(), status: int = 0) -> str:
    command = ["timeout", "600", "sh", "-ec", line]
    result = subprocess.run(command, cwd=directory, text=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)
    if result.returncode != status:
        raise Failure(f"`{line}` exited with {result.returncode}:\n{result.stdout}")
    return result.stdout


def eventually(check: Callable[[], object], seconds: int = 60) -> None:
    """Repeats a check until it raises nothing."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            check()
            return
        except (Failure, OSError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.25)


def api(path: str) -> Any:
    with urllib.request.urlopen(f"http://127.0.0.1:4646/v1/{path}", timeout=30) as response:
        return json.load(response)


def install(work: Path, floe: Path) -> None:
    """Writes the machine's disk."""
    work.chmod(0o755)
    for name in ["bin", "caddy", "tmp"]:
        (work / name).mkdir()
    shutil.copy(floe, work / "bin/floe")
    agent = {
        "name": "n1",
        "data_dir": f"{work}/data",
        "acl": {"enabled": False},
        "keyring": {"file": {"path": f"{work}/kek"}},
        "backup": {"repository": f"{work}/backups", "password_file": f"{work}/password"},
        "server": {"enabled": True},
        "client": {
            "enabled": True,
            "advertise_ip": ADDRESS,
            "cgroup_parent": f"{work.name}.slice",
            "cpu_total_compute": 16000,
            "memory_total_mb": 16000,
            "images": {"registry": {"docker.io": {"mirrors": [f"http://{REGISTRY}"]}}},
            "ingress": {"directory": f"{work}/caddy", "acme_directory": "https://127.0.0.1:14000/absent"},
        },
    }
    files = {
        "agent.json": json.dumps(agent),
        "password": "of the backups",
        "resolv.conf": "nameserver 127.0.0.1\n",
        "caddy/start.json": json.dumps({"admin": {"listen": "unix/admin.sock", "origins": ["floe"]}}),
        "registry.yaml": f"version: 0.1\nhttp: {{addr: '{REGISTRY}'}}\nstorage: {{filesystem: {{rootdirectory: '{work}/registry'}}}}",
        "storage.conf": f"[storage]\ndriver = 'overlay'\ngraphroot = '{work}/podman'\nrunroot = '/run/podman'",
        "containers.conf": "[engine]\nevents_logger = 'none'\ncgroup_manager = 'cgroupfs'\n[network]\nnetwork_config_dir = '/run/networks'",
        "registries.conf": f"unqualified-search-registries = ['docker.io']\n[[registry]]\nprefix = 'docker.io'\nlocation = '{REGISTRY}'\ninsecure = true",
    }
    for name, text in files.items():
        (work / name).write_text(text)
    sh("chmod 600 password; bin/floe server keyring-key -out kek", work)
    add_images(work, HERE / "images")


def add_images(work: Path, recipe: Path, *inputs: Path) -> None:
    """Adds the images of a directory with a `base` and a `Containerfile` to the registry. `base` also gets the inputs."""

    def base() -> None:
        subprocess.run([recipe / "base", work / "images/root", *inputs], check=True)

    def images() -> None:
        print("building the images", flush=True)
        shutil.copytree(recipe, work / "images")
        cached(work / "images/root", [recipe / "base", *inputs], base)
        expect(boot(work, "images"), True, "the images are built")
        sh("rm -r podman images", work)

    # The archive has the whole registry, and so the common images too.
    cached(work / "registry", sorted({*(HERE / "images").iterdir(), *recipe.iterdir(), *inputs}), images)


def cached(directory: Path, recipe: list[Path], build: Callable[[], None]) -> None:
    digest = hashlib.sha256(b"".join(file.read_bytes() for file in recipe)).hexdigest()
    archive = CACHE / f"{directory.name}-{digest[:16]}.tar"
    if archive.exists():
        sh(f"tar -xf '{archive}'", directory.parent)
        return
    build()
    CACHE.mkdir(parents=True, exist_ok=True)
    sh(f"tar --numeric-owner -cf '{archive}'.$$ {directory.name}; mv '{archive}'.$$ '{archive}'", directory.parent)


def boot(work: Path, *arguments: str, program: str = "run") -> bool:
    """Runs `PROGRAM --inside` in new namespaces. When it exits, the kernel kills their processes, and drops their mounts and links."""
    environment = {
        "PATH": f"{work}/bin:{os.environ['PATH']}:/usr/sbin",
        "HOME": str(work),
        "TMPDIR": f"{work}/tmp",
        "DOCKER_HOST": f"unix://{work}/absent.sock",
        "BUILDAH_ISOLATION": "chroot",
        "CONTAINERS_CONF": f"{work}/containers.conf",
        "CONTAINERS_STORAGE_CONF": f"{work}/storage.conf",
        "CONTAINERS_REGISTRIES_CONF": f"{work}/registries.conf",
    }
    unshare = ["unshare", "--net", "--mount", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-ec", BOOT, "sh"]
    try:
        return subprocess.run([*unshare, HERE / program, "--inside", *arguments], cwd=work, env=environment, check=False).returncode == 0
    finally:
        eventually(lambda: remove_cgroups(f"{work.name}.slice"))


def remove_cgroups(name: str) -> None:
    for root in [*Path("/sys/fs/cgroup").glob(f"*/{name}"), Path("/sys/fs/cgroup") / name]:
        for directory, _, _ in os.walk(root, topdown=False):
            os.rmdir(directory)


def spawn(line: str, directory: str = ".") -> None:
    with open(f"{line.split()[0]}.log", "a") as log:
        subprocess.Popen(line.split(), cwd=directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def start_registry() -> None:
    spawn("docker-registry serve registry.yaml")
    eventually(lambda: sh(f"curl -fsS http://{REGISTRY}/v2/"))


def start_caddy() -> None:
    spawn("caddy run --resume --config start.json", "caddy")


def start_node() -> None:
    start_caddy()
    spawn("floe agent -config agent.json")
    eventually(lambda: expect([node["Status"] for node in api("nodes")], ["ready"], "the node"))


def add_certificate(host: str) -> None:
    """Gives ingress the self-signed certificate HOST.pem."""
    sh(f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN={host} -addext subjectAltName=DNS:{host} -keyout {host}.key -out {host}.pem")
    sh(f"floe var put floe/ingress/{host.replace('.', '~')} certificate=@{host}.pem key=@{host}.key")


def keep_logs(work: Path) -> None:
    if logs := os.environ.get("FLOE_COMPOSE_LOGS"):
        os.makedirs(logs, exist_ok=True)
        for log in work.glob("*.log"):
            shutil.copy(log, logs)


def build_images() -> None:
    for name, tag in re.findall(r" AS (\w+)_(.+)", Path("images/Containerfile").read_text()):
        image = f"{REGISTRY}/library/{name}:{tag}"
        sh(f"podman build --format docker --target {name}_{tag} --tag {image} images; podman push --tls-verify=false {image}")
