"""Checks that floe stores a job the same by every route. ../run starts this with only loopback. Usage: compare.py NOMAD SUBMIT"""

import json
import os
import re
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
FLOE, WORK = os.environ["FLOE"], Path(os.environ["WORK"])
FLOE_ADDRESS, NOMAD_ADDRESS = "http://127.0.0.1:4646", "http://127.0.0.1:5646"
FLOE_CONFIG = {"acl": {"enabled": False}, "keyring": {"file": {"path": str(WORK / "kek")}}}
NOMAD_CONFIG = {
    "disable_update_check": True,
    "bind_addr": "127.0.0.1",
    "ports": {"http": 5646, "rpc": 5647, "serf": 5648},
    "advertise": {"http": "127.0.0.1", "rpc": "127.0.0.1", "serf": "127.0.0.1"},
    "client": {"enabled": False, "options": {"fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean"}},
    "consul": {
        "auto_advertise": False,
        "server_auto_join": False,
        "client_auto_join": False,
        "service_identity": {"aud": ["consul.io"], "ttl": "1h"},
        "task_identity": {"aud": ["consul.io"], "ttl": "1h"},
    },
    "vault": {"enabled": True, "address": "http://127.0.0.1:8200", "default_identity": {"aud": ["vault.io"], "ttl": "1h"}},
}
SERVER_FIELDS = re.compile(r"\.(SubmitTime|Status|Version|Scaling\.ID|\w+Index)$")


def call(url: str, method: str = "GET") -> Any:
    with urllib.request.urlopen(urllib.request.Request(url, method=method)) as response:
        return json.load(response)


@contextmanager
def server(program: str, name: str, address: str, config: dict[str, Any]) -> Iterator[None]:
    file, log = WORK / f"{name}-server.json", WORK / f"{name}.log"
    file.write_text(json.dumps({**config, "data_dir": f"/run/{name}-data", "server": {"enabled": True, "bootstrap_expect": 1}}))
    with log.open("w") as output, subprocess.Popen([program, "agent", "-config", file], stdout=output, stderr=output) as process:
        try:
            deadline = time.monotonic() + 120
            while True:
                try:
                    call(f"{address}/v1/jobs")
                    break
                except OSError as error:
                    if process.poll() is not None or time.monotonic() > deadline:
                        sys.exit(f"{name} did not start: {error}\n{log.read_text()}")
                    time.sleep(0.1)
            yield
        finally:
            process.kill()


def leaves(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    if isinstance(value, (dict, list)) and value:
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from leaves(item, f"{path}.{key}")
    elif not SERVER_FIELDS.search(path):
        yield path, value


def store(script: str, file: Path) -> dict[str, Any]:
    """Runs a route. Returns the fields of the job that floe stored, or the failure, and purges the job."""
    environment = {**os.environ, "NOMAD": sys.argv[1], "SUBMIT": sys.argv[2], "FILE": str(file), "CHECKPOINT_DISABLE": "1"}
    result = subprocess.run(script, shell=True, env=environment, text=True, capture_output=True, check=False)
    output = result.stdout + result.stderr
    fields: dict[str, Any] = {"failure": " ".join(output.split())}
    if result.returncode == 0:
        (job,) = call(f"{FLOE_ADDRESS}/v1/jobs")
        fields = dict(leaves(call(f"{FLOE_ADDRESS}/v1/job/{job['ID']}")))
        fields["unknown fields"] = re.findall(r"unknown field (\S+)", output)
    for address in [FLOE_ADDRESS, NOMAD_ADDRESS]:
        for job in call(f"{address}/v1/jobs"):
            call(f"{address}/v1/job/{job['ID']}?purge=true", "DELETE")
    return fields


ROUTES = {
    "output": '"$FLOE" job run -output "$FILE" >"$WORK/job.json" && "$FLOE" job run -detach "$WORK/job.json"',
    "go-plain": '"$SUBMIT" plain "$FILE"',
    "go-canonical": '"$SUBMIT" canonical "$FILE"',
    "import": f'"$NOMAD" job run -address {NOMAD_ADDRESS} -detach "$FILE" && "$FLOE" import -from {NOMAD_ADDRESS} -start',
}


def self_contained(source: Path) -> Path:
    """A copy of a job file without `file()` calls, which a server does not evaluate."""
    copy = WORK / source.name
    copy.write_text(re.sub(r'\bfile\(("[^"]+")\)', r"\1", source.read_text()))
    return copy


def differences(file: Path) -> Iterator[str]:
    expected = store('"$FLOE" job run -detach "$FILE"', file)
    if "failure" in expected:
        yield f"{file.name} file fails: {expected['failure']}"
        return
    for route, script in ROUTES.items():
        found = store(script, file)
        if "failure" in found:
            yield f"{file.name} {route} fails: {found['failure']}"
            continue
        for path in sorted(expected.keys() | found.keys()):
            if expected.get(path) != found.get(path):
                yield f"{file.name} {route} {path}: {json.dumps(expected.get(path))} -> {json.dumps(found.get(path))}"


def main() -> int:
    files = [*ROOT.glob("examples/**/*.hcl"), ROOT / "crates/cli/src/commands/init/example.hcl", *HERE.glob("*.hcl")]
    jobs = sorted(file for file in files if re.search('^job "', file.read_text(), re.MULTILINE))
    with server(FLOE, "floe", FLOE_ADDRESS, FLOE_CONFIG), server(sys.argv[1], "nomad", NOMAD_ADDRESS, NOMAD_CONFIG):
        found = [line for file in jobs for line in differences(self_contained(file))]
    known = [line for line in (HERE / "differences.txt").read_text().splitlines() if line and not line.startswith("#")]
    failures = [line for line in found if not any(re.search(pattern, line) for pattern in known)]
    failures += [f"nothing matches {pattern}" for pattern in known if not any(re.search(pattern, line) for line in found)]
    for line in failures:
        print(f"FAILED {line}")
    print(f"routes: {len(jobs)} jobs by {len(ROUTES) + 1} routes, {len(failures)} unexpected differences")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
