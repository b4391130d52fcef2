"""A Docker daemon and a separate BuildKit inside the machine's namespaces."""

import json
import os
import subprocess
from pathlib import Path

import machine
from machine import ADDRESS, HERE, REGISTRY, eventually, sh


def cgroup(work: Path) -> str:
    return f"{work.name}-docker"


def install(work: Path) -> None:
    recipe, home = HERE / "real/get-docker", work / ".docker"

    def get() -> None:
        print("building Docker", flush=True)
        subprocess.run([recipe, home], check=True)

    machine.cached(home, [recipe], get)
    daemon = {
        "data-root": f"{work}/docker",
        "containerd": "/run/containerd/containerd.sock",
        "cgroup-parent": f"/{cgroup(work)}",
        "registry-mirrors": [f"http://{REGISTRY}"],
        "dns": [ADDRESS],
        # The firewall and the other private addresses are the agent's.
        "iptables": False,
        "ip6tables": False,
        "default-address-pools": [{"base": "198.18.0.0/16", "size": 24}],
        # Debian's runc is too old for them.
        "features": {"time-namespaces": False},
    }
    files = {
        "daemon.json": json.dumps(daemon),
        "containerd.toml": "version = 2\ndisabled_plugins = ['io.containerd.grpc.v1.cri', 'io.containerd.internal.v1.opt']",
        "buildkitd.toml": f"worker.containerd.enabled = false\nworker.oci.defaultCgroupParent = '{cgroup(work)}'\nregistry.'docker.io'.mirrors = ['{REGISTRY}']",
    }
    for name, text in files.items():
        (work / name).write_text(text)


def start() -> None:
    work, socket = Path.cwd(), "unix:///run/docker.sock"
    os.environ.update(DOCKER_HOST=socket, PATH=f"{work}/.docker/bin:{os.environ['PATH']}")
    machine.spawn(f"containerd --config containerd.toml --root {work}/containerd")
    machine.spawn(f"dockerd --config-file daemon.json --host {socket}")
    machine.spawn(f"buildkitd --config buildkitd.toml --root {work}/buildkit --addr unix:///run/buildkit.sock")
    eventually(lambda: sh("docker version"))
