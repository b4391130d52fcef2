"""A deploy runs exactly what it built, and a bad build changes nothing."""

import platform
from pathlib import Path

from machine import REGISTRY, eventually, expect
from real.project import Floe, contains


def other_builder() -> None:
    """A builder with the `remote` driver loads nothing by default, so the tag still names the previous build."""
    project = serving("other-builder", "site")
    project.sh("docker buildx create --name remote --driver remote unix:///run/buildkit.sock")
    contains(project.up("BUILDX_BUILDER=remote"), "using remote driver")
    expect(project.curl(), "two", "the second build")


def from_service(name: str) -> None:
    """`app` gets the base of this deploy, both when Docker has none and when it has an older one."""
    project = Floe(name)
    project.up()
    expect(project.exec("app", "cat /copy"), "one", "the first base")
    project.sh("docker compose build base")
    project.edit("base/version", "one", "two")
    project.up()
    expect(project.exec("app", "cat /copy"), "two", "the changed base")


def serving(name: str, source: str) -> Floe:
    """A site that runs, and has a change to deploy."""
    project = Floe(name, source)
    project.up()
    eventually(lambda: expect(project.curl(), "one", "the page"))
    project.edit("version", "one", "two")
    return project


def refused(project: Floe, reason: str, variables: str = "") -> None:
    def state() -> object:
        return project.instances(), project.sh("floe releases -json"), project.curl()

    before = state()
    contains(project.up(variables, status=1), reason)
    expect(state(), before, f"the release after {reason!r}")


def bad_input(name: str) -> None:
    project = serving(name, name)
    refused(project, "Docker nor Podman", "PATH=$HOME/bin")
    refused(project, 'no builder "absent"', "BUILDX_BUILDER=absent")
    project.sh("cp Dockerfile good")
    project.edit("Dockerfile", "COPY", "RUN false\nCOPY")
    refused(project, "build failed")
    project.sh("rm Dockerfile")
    refused(project, "no Dockerfile" if name == "job" else "Dockerfile: no such file")
    project.sh("mv good Dockerfile")
    project.up()
    eventually(lambda: expect(project.curl(), "two", "the page"))


def architecture() -> None:
    project = serving("architecture", "site")
    image = f"{REGISTRY}/foreign:1"
    other, elf_machine = ("arm64", 183) if platform.machine() == "x86_64" else ("amd64", 62)
    program = bytearray(Path("/bin/sh").read_bytes())
    program[18] = elf_machine
    (project.path / "sh").write_bytes(program)
    (project.path / "foreign").write_text("FROM scratch\nCOPY --chmod=755 sh /bin/")
    project.sh(f"docker build --file foreign --platform linux/{other} --tag {image} --push .")
    project.edit("compose.yaml", "build: .", f"image: {image}")
    refused(project, other)
    project.edit("compose.yaml", f"image: {image}", "build: .")
    project.edit("Dockerfile", "busybox:1", image)
    refused(project, "no match for platform")
    project.edit("Dockerfile", "FROM", f"FROM --platform=linux/{other}")
    refused(project, f"programs are for linux/{other}")
