"""The fixtures that python-nomad's tests use."""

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
