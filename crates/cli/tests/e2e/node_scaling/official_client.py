"""Uses the mock at the URL in argv[1] through Hetzner's own client."""

import sys

from hcloud import APIException, Client
from hcloud.actions import ActionFailedException
from hcloud.images import Image
from hcloud.server_types import ServerType

url, token = sys.argv[1:]
client = Client(token, api_endpoint=url, poll_interval=0.01)


def create(name, kind="cx33", pool="a"):
    return client.servers.create(name, ServerType(name=kind), Image(id=1), labels={"floe-pool": pool})


def error_code(call):
    try:
        call()
    except APIException as error:
        return error.code
    except ActionFailedException as error:
        return error.action.error["code"]
    return None


# The client retries the first request, which gets status 429.
assert error_code(create("broken").action.wait_until_finished) == "action_failed"
for name, pool in [("one", "a"), ("two", "a"), ("three", "b")]:
    created = create(name, pool=pool)
    assert [action.command for action in created.next_actions] == ["start_server"]
    for action in [created.action, *created.next_actions]:
        action.wait_until_finished()
floating_ip = client.floating_ips.get_by_id(42)
assert (floating_ip.ip, floating_ip.server) == ("203.0.113.80", None)
floating_ip.assign(created.server).wait_until_finished()
assert client.floating_ips.get_by_id(42).server.name == "three"
assert [server.name for server in client.servers.get_all(label_selector="floe-pool=a")] == ["broken", "one", "two"]
assert error_code(lambda: create("one")) == "uniqueness_error"
assert error_code(lambda: create("four", kind="cx23")) == "resource_unavailable"
assert error_code(Client("wrong", api_endpoint=url).servers.get_all) == "unauthorized"
for server in client.servers.get_all():
    client.servers.get_by_id(server.id).delete().wait_until_finished()
assert error_code(lambda: client.servers.get_by_id(1)) == "not_found"
