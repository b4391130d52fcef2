"""The fixtures that python-nomad's tests use."""

import time

import nomad
import pytest

from tests import common


def client(**options):
    return nomad.Nomad(host=common.IP, port=common.NOMAD_PORT, verify=False, token=common.NOMAD_TOKEN, **options)


@pytest.fixture
def nomad_setup():
    return client()


@pytest.fixture
def nomad_setup_with_namespace():
    return client(namespace=common.NOMAD_NAMESPACE)


def is_settled(count):
    allocations = client().job.get_allocations("example")
    active = {(a["DesiredStatus"], a["ClientStatus"]) for a in allocations if a["ClientStatus"] in ("pending", "running")}
    # A stopped allocation looks unchanged until the scheduler has replaced it.
    return len(allocations) == count and active == {("run", "running")}


@pytest.fixture(autouse=True)
def settle(request):
    """These tests start or stop an allocation, and the next ones assume that it has happened."""
    yield
    count = {"test_register_job": 1, "test_stop_allocation": 2}.get(request.node.name)
    if request.module.__name__ == "tests.test_allocation" and count:
        deadline = time.monotonic() + 30
        while not is_settled(count) and time.monotonic() < deadline:
            time.sleep(0.1)
