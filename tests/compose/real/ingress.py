"""Compose services behind ingress."""

import re
import time
from concurrent.futures import ThreadPoolExecutor

from machine import api, expect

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


def own_proxy() -> None:
    project = Floe("own-proxy")
    refusal = project.sh("floe deploy", status=1)
    contains(refusal, 'in services.proxy, remove "80:80" and "443:443" from ports', "x-floe:")
    expect(api("jobs?prefix=own-proxy"), [], "the jobs after the refusal")
    addition = re.findall("x-floe:.*", refusal)[0].replace("www.", "own-proxy.")
    project.edit("compose.yaml", 'ports: ["80:80", "443:443"]', addition)
    project.up()
    expect(project.curl(), "behind the proxy", "the page")
