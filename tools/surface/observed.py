"""Facts from running a binary: its help, and its results for sample inputs."""

import json
import re
import shlex
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPConnection
from pathlib import Path

SAMPLES = Path(__file__).resolve().parents[2] / "formats/surface/samples"
TIMEOUT_SECONDS = 120
# Stands for any number of arguments.
MANY = 5


def run(floe: Path, arguments: list[str], directory: Path | None = None, port: int = 0) -> subprocess.CompletedProcess[str]:
    """Runs the CLI without the caller's environment, which may select a real cluster."""
    env = {"FLOE_CONTEXT": "none", "FLOE_ADDR": f"http://127.0.0.1:{port}"}
    return subprocess.run([floe, *arguments], cwd=directory, env=env, input="", capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)


def commands(floe: Path, words: tuple[str, ...] = ()) -> Iterator[str]:
    """The command `words` and all below it, with their arguments and flags."""
    result, name = run(floe, [*words, "-help"]), " ".join(["floe", *words])
    if result.returncode != 0:
        return
    usage = result.stdout.partition("Usage: ")[2].partition("\n")[0]
    flag = r" --?(\w[\w-]*)(?: <.*?>)?"
    yield " ".join([f"command {name} requires", *re.findall(flag, usage)])
    arguments = re.findall(r" ([<\[])\S+", re.sub(rf"{flag}| \[OPTIONS\]", "", usage))
    most = MANY if "..." in usage else len(arguments)
    yield from (f"command {name} takes {count} arguments" for count in range(arguments.count("<"), most + 1))
    for entry in re.split(r"\n {2,6}(?=-)", result.stdout)[1:]:
        head = re.split("  |\n", entry)[0]
        for spelling in re.findall(flag, f" {head}") + listed("alias(?:es)?", entry):
            subject = f"flag {name} -{spelling.lstrip('-')}"
            forms = ["alone", "with a value"] if re.match(r"[^<]*\[", head) else ["with a value"] if "<" in head else ["alone"]
            yield from (f"{subject} {form}" for form in forms)
            yield from (f"{subject} takes {value}" for value in listed("possible values", entry) + re.findall(r"(?m)^ +- ([\w-]+)", entry))
            yield from (f"{subject} env {value.partition('=')[0]}" for value in listed("env", entry))
            yield from (f"{subject} default {value.split()[-1]}" for value in listed("default", entry)[-1:])
    sections = re.findall(r"(?m)^(?:\w+ c|C)ommands:\n((?:.+\n)*)", result.stdout)
    for line in re.findall(r"(?m)^  \w.*(?:\n   .*)*", "".join(sections)):
        for word in {line.split()[0], *listed("alias(?:es)?", line)} - {"help"}:
            yield from commands(floe, (*words, word))


def listed(label: str, text: str) -> list[str]:
    return [value for values in re.findall(rf"\[{label}: (.+?)\]", " ".join(text.split())) for value in values.split(", ")]


def leaves(path: str, value: object) -> Iterator[tuple[str, object]]:
    """Every value in a JSON document, except nulls. The elements of a list share a path."""
    if isinstance(value, dict):
        yield path, {}
        for key, child in value.items():
            yield from leaves(f"{path}.{key}", child)
    elif isinstance(value, list):
        yield path, []
        for child in value:
            yield from leaves(f"{path}[]", child)
    elif value is not None:
        yield path, value


def examples(floe: Path, files: dict[str, str]) -> Iterator[str]:
    """What the binary reads from a release's example jobs."""
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary)
        for name, text in files.items():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / name).write_text(text)
        for name in (name for name in files if name.endswith((".hcl", ".nix", ".json"))):
            if (result := run(floe, ["job", "run", "-output", name], directory)).returncode == 0:
                values = leaves("", json.loads(result.stdout.replace(temporary, "")))
                yield from (f"job {name} gives {path} = {json.dumps(value)}" for path, value in values if value)


def driver_keys(floe: Path) -> Iterator[str]:
    """The keys of each driver's `config` block, which the error for an unknown key lists."""
    for driver in ("docker", "podman", "exec", "raw_exec", "java", "nix", "wasm"):
        error = run(floe, ["job", "validate", "-var", f"driver={driver}", "unknown-key.hcl"], SAMPLES).stderr
        for keys in re.findall(r"(?m)no_such_key.*? (\w+(?:, \w+)+)$", error):
            yield from (f"job {driver} config.{key}" for key in keys.split(", "))


def request(port: int, method: str, path: str, body: str | None = None) -> tuple[int, str]:
    connection = HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)
    try:
        connection.request(method, path, body)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def is_ready(port: int) -> bool:
    try:
        status, keys = request(port, "GET", "/v1/operator/keyring/keys")
    except ConnectionError:
        return False
    return status == 200 and '"active"' in keys


@contextmanager
def server(floe: Path, directory: Path) -> Iterator[int]:
    """Runs a server without nodes on loopback, and gives its HTTP port."""
    with socket.create_server(("127.0.0.1", 0)) as http, socket.create_server(("127.0.0.1", 0)) as rpc:
        ports = {"http": http.getsockname()[1], "rpc": rpc.getsockname()[1]}
    (directory / "kek").touch(0o600)
    (directory / "kek").write_bytes(bytes(range(32)))
    local = {"ports": ports, "data_dir": f"{directory}/data", "keyring": {"file": {"path": f"{directory}/kek"}}}
    (directory / "local.json").write_text(json.dumps(local))
    command = [str(floe), "agent", "-config", "server.hcl", "-config", "local.json"]
    with open(directory / "log", "w") as log, subprocess.Popen(command, cwd=directory, env={"FLOE_CONTEXT": "none"}, stdout=log, stderr=log) as agent:
        try:
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while not is_ready(ports["http"]):
                if agent.poll() is not None or time.monotonic() > deadline:
                    raise SystemExit(f"the sample server did not start:\n{(directory / 'log').read_text()}")
                time.sleep(0.05)
            yield ports["http"]
        finally:
            agent.terminate()


def steps() -> list[str]:
    return [line for line in (SAMPLES / "session.txt").read_text().splitlines() if line and not line.startswith("#")]


def session(floe: Path) -> Iterator[str]:
    """The steps of the sample session that end as it states, and the types of their JSON fields."""
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(shutil.copytree(SAMPLES, f"{temporary}/samples"))
        with server(floe, directory) as port:
            for step in steps():
                kind, expected, program, *arguments = shlex.split(step)
                if kind == "exit":
                    result = run(floe, arguments, directory, port)
                    code, output = result.returncode, result.stdout
                else:
                    code, output = request(port, program, *arguments)
                if code == int(expected):
                    yield step
                    if output.startswith(("{", "[")):
                        subject = f"json {step.split(' ', 2)[2]}: "
                        yield from (f"{path} is {type(value).__name__}" for path, value in leaves(subject, json.loads(output, parse_int=float)))
