"""Compose services behind ingress."""

import re
import time
from concurrent.futures import ThreadPoolExecutor

from machine import api, eventually, expect, sh, start_caddy
from real.project import Floe, contains


def start_first() -> None:
    project = Floe("start-first", "site")
    project.up()
    old = project.instances()
    project.edit("version", "one", "two")
    pages, deadline = [project.curl()], time.monotonic() + 300
    with ThreadPoolExecutor() as pool:
        deploy = pool.submit(project.up)
        while not deploy.done() or (deploy.result() and old & project.instances()):
            expect(time.monotonic() < deadline, True, "the old instance stops in time")
            pages.append(project.curl())
            time.sleep(0.05)
    expect((set(pages), project.curl()), ({"one", "two"}, "two"), "the pages during and after the update")
    contains(deploy.result().partition("is successful")[0], "a new instance serves https://start-first.example.com")
    expect(re.findall(".*Connection refused.*", deploy.result()), [], "the complaints about a healthy start")


def early_url() -> None:
    """A deploy claims that a site serves only when it does."""

    def claims(output: str) -> int:
        return output.count("a new instance serves")

    def is_ingress_down() -> bool:
        return any(problem["Kind"] == "ingress-down" for problem in api("problems"))

    project = Floe("early-url", "site")
    project.edit("compose.yaml", "start-first", "stop-first")
    expect(claims(project.up()), 1, "the claims for a healthy instance")
    project.edit("Dockerfile", "sleep 2", "exit 1")
    expect(claims(project.up(status=2)), 0, "the claims for a replacement that crashes")

    unchecked = Floe("unchecked", "job")
    unchecked.edit("job.nomad.hcl", "job-web", "unchecked-web")
    unchecked.edit("job.nomad.hcl", "job.example.com", "unchecked.example.com")
    expect(claims(unchecked.up()), 0, "the claims for a service without a check")

    project.edit("Dockerfile", "exit 1", "sleep 1")
    sh("curl -fsS --unix-socket caddy/admin.sock -X POST http://floe/stop")
    try:
        eventually(lambda: expect(is_ingress_down(), True, "ingress is down"), 180)
        output = project.up()
        expect(claims(output), 0, "the claims without Caddy")
        contains(output, "the sites cannot be reached")
    finally:
        start_caddy()
        eventually(lambda: expect(is_ingress_down(), False, "ingress is down"), 180)


def own_proxy() -> None:
    project = Floe("own-proxy")
    refusal = project.sh("floe deploy", status=1)
    contains(refusal, 'in services.proxy, remove "80:80" and "443:443" from ports', "x-floe:")
    expect(api("jobs?prefix=own-proxy"), [], "the jobs after the refusal")
    addition = re.findall("x-floe:.*", refusal)[0].replace("www.", "own-proxy.")
    project.edit("compose.yaml", 'ports: ["80:80", "443:443"]', addition)
    project.up()
    expect(project.curl(), "behind the proxy", "the page")
