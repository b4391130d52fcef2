"""Runs the same projects under Docker and floe, and holds their differences against the documented ones."""

import re
from collections.abc import Callable
from fnmatch import fnmatchcase

from machine import HERE, Failure, eventually, expect, sh
from real.project import Docker, Floe, contains

PAGE = HERE.parents[1] / "docs/reference/containers.md"
Facts = dict[str, str]


def containers(project: Docker | Floe) -> Facts:
    # Git keeps neither these modes nor a private key.
    sh("[ -e probe.key ] || openssl genpkey -algorithm ed25519 -out probe.key")
    project.sh("""
        umask 022; mkdir directory root; echo text | tee token directory/plain directory/ignored root/file
        install -m 750 token directory/script; install -m 600 ../../probe.key root/key
        cp -a directory root/directory; cp -a directory root/read-only; cp -a root user
    """)
    project.up()
    facts = {}
    for service in ["root", "user", "stated"]:
        eventually(lambda: project.exec(service, "test -e /dev/shm/report"))
        facts.update(f"{service}:{line}".split("=", 1) for line in project.exec(service, "cat /dev/shm/report").splitlines())
        facts[f"{service}:exec"] = project.exec(service, "sh -c 'id -u; id -G; pwd; echo $HOME $OVERRIDDEN $DB_PASSWORD'")
    for name in ["localhost", "root", "probe-root-1", "root.probe_default", "alias", "stated-host", "stated-container", "absent"]:
        facts[f"name:{name}"] = project.exec("user", f"sh -c 'timeout 5 nc {name} 80 </dev/null 2>/dev/null && echo connects || echo fails'")
    facts["name:extra"] = project.exec("stated", "awk '/extra/ { print $1 }' /etc/hosts")
    expect((facts["name:root"], facts["name:absent"]), ("connects", "fails"), "the probe of names")
    return facts


def signals(project: Docker | Floe) -> Facts:
    services = ["default", "image", "init", "stated"]
    project.up()
    eventually(lambda: expect(project.exec("default", "ls /records").split(), services, "the recorders"))
    project.edit("compose.yaml", "value-1", "value-2")
    project.up()
    facts = {f"stop:{service}": project.exec("default", f"cat /records/{service}") for service in services}
    contains(facts["stop:default"], "TERM")
    return facts


def changes(project: Docker | Floe) -> Facts:
    edits = {
        "comment": ("compose.yaml", "services:", "services: # comment"),
        "variable": ("compose.yaml", "value-1", "value-2"),
        "password": ("compose.yaml", "password-1", "password-2"),
        "label": ("compose.yaml", "label-1", "label-2"),
        "limit": ("compose.yaml", "64m", "96m"),
        "secret": ("token", "1", "2"),
        "mounted": ("mounted", "1", "2"),
        "built": ("built", "1", "2"),
        "scale-up": ("compose.yaml", "scale: 2", "scale: 3"),
        "scale-down": ("compose.yaml", "scale: 3", "scale: 1"),
        "scale-from-one": ("compose.yaml", "scale: 1", "scale: 2"),
        "renamed": ("compose.yaml", "worker:", "other:"),
    }
    project.up()
    project.exec("db", "sh -c 'echo kept >/anonymous/file'")
    facts = {}
    for name, edit in edits.items():
        before = project.instances()
        project.edit(*edit)
        project.up()
        count = 2 + int(re.findall(r"scale: (\d)", (project.path / "compose.yaml").read_text())[0])
        eventually(lambda: expect(len(project.instances()), count, f"the containers after {name}"))
        after = project.instances()
        facts[f"replaced:{name}"] = " ".join(sorted([f"-{service}" for service, _ in before - after] + [f"+{service}" for service, _ in after - before]))
        facts[f"db:{name}"] = project.exec("db", "sh -c 'echo $VALUE $DB_PASSWORD; cat /run/secrets/token /mounted /anonymous/file'")
        facts[f"web:{name}"] = project.exec("web", "sh -c 'cat /built; timeout 5 nslookup -type=a worker. 2>&1 | grep ^Name | wc -l'")
    return facts


def listed(heading: str) -> list[str]:
    """The patterns in the last column of the page's section."""
    section = PAGE.read_text().split(f"\n### {heading}\n")[1].split("\n#")[0]
    return [pattern for cell in re.findall(r"([^|]*)\|$", section, re.MULTILINE) for pattern in re.findall("`(.+?)`", cell)]


def compare(name: str, observe: Callable[[Docker | Floe], Facts], heading: str) -> None:
    docker, floe = observe(Docker(name)), observe(Floe(name))
    different = sorted(key for key in docker | floe if docker.get(key) != floe.get(key))
    matches = {pattern: [key for key in different if fnmatchcase(key, pattern)] for pattern in listed(heading)}
    errors = [f"listed, but no difference: {pattern}" for pattern, keys in matches.items() if not keys]
    for key in different:
        if (count := sum(key in keys for keys in matches.values())) != 1:
            errors.append(f"listed {count} times: {key}: Docker {docker.get(key)!r}, floe {floe.get(key)!r}")
    if errors:
        raise Failure("\n".join([f"{PAGE.name}, {heading}:", *errors]))
