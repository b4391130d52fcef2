"""Facts from a source tree: its generated references, which other tests keep equal to the code, and its Nix expressions."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent


def read(path: Path) -> str:
    """Early releases lack some references. If a later tree lacks one, its facts are reported as lost."""
    return path.read_text() if path.exists() else ""


def rows(path: Path, header: str) -> Iterator[list[str]]:
    """The section title and the cells of each row, in the Markdown tables that start with `header`."""
    title, is_inside = "", False
    for line in read(path).splitlines():
        if line.startswith("#"):
            title = line.strip("# `")
        if is_inside and line.startswith("| "):
            yield [title, *(cell.strip() for cell in line.split("|")[1:])]
        is_inside = line.startswith(header) or (is_inside and line.startswith("|"))


def setting(subject: str, types: str, default: str) -> Iterator[str]:
    yield subject
    yield from (f"{subject} takes {name.strip('`')}" for name in re.split(", | or ", types))
    # Only a literal default is a fact; a description may be reworded.
    if literal := re.match("`(.*?)`", default):
        yield f"{subject} default {literal[1]}"


def commands(tree: Path) -> Iterator[str]:
    yield from (f"command {name}" for name in re.findall("(?m)^#+ (floe .*)", read(tree / "docs/reference/cli.md")))
    for command, argument, *_ in rows(tree / "docs/reference/cli.md", "| Argument |"):
        yield from (f"flag {command.replace('Global flags', 'floe')} {flag}" for flag in re.findall(r"[` ](-\w[\w-]*)", argument))
    for section in re.split("(?m)^#+ ", read(tree / "docs/reference/cli.md")):
        common = section.partition("\n[Common flags]")[2].partition("\n")[0]
        yield from (f"flag {section.splitlines()[0]} {flag}" for flag in re.findall(r"[` ](-\w[\w-]*)", common))
    for _, short, command, *_ in rows(tree / "docs/reference/cli.md", "| Shortcut |"):
        yield f"command {short} means {command}".replace("`", "")


def job_fields(tree: Path) -> Iterator[str]:
    for block, name, json_name, types, default, *_ in rows(tree / "docs/reference/jobs.md", "| Field | JSON |"):
        yield from setting(f"job {block}.{json_name.strip('`')}", types, default)
        if name.startswith("`"):
            yield f"job {block}.{name.strip('`').rpartition('.')[2]}"
    for block, fields in json.loads(read(tree / "nix/lib/jobs/schema.json") or "{}").items():
        yield from (f"job {block}.{name}" for name in fields)


def config_keys(tree: Path) -> Iterator[str]:
    for _, key, types, default, *_ in rows(tree / "docs/reference/agent.md", "| Key | Type |"):
        yield from setting(f"config {key.strip('`')}", types, default)
    keys = json.loads(read(tree / "modules/keys.json"))
    yield from (f"config {key}" for key in keys["known"] + keys.get("ignored", []))
    yield from (f"config {key} is reloadable" for key in keys["reloadable"])
    # The example has every key, mostly in comments. It is the only full list in the first release.
    blocks: list[str] = []
    for line in read(tree / "examples/agent.hcl").splitlines():
        if match := re.match(r'[# ]*(\w+)(?: "[^"]*"| +=)? \{ *(#.*)?$', line):
            blocks.append(match[1])
        elif re.match(r"[# ]*\}", line):
            blocks.pop()
        elif match := re.match(r"[# ]*(\w+) += ", line):
            yield "config " + ".".join([*blocks, match[1]])


def shape(subject: str, schema: dict[str, Any]) -> Iterator[str]:
    """The facts of a JSON schema. A value that becomes nullable loses one."""
    choices = schema.get("anyOf", schema.get("oneOf", [schema]))
    if schema and "null" not in [choice.get("type") for choice in choices]:
        yield f"{subject} is never null"
    for choice in choices:
        name = choice.get("$ref", "").rpartition("/")[2] or choice.get("type")
        yield f"{subject} is {name}" if name and name != "null" else subject
        yield subject
        yield from (f"{subject} takes {json.dumps(value)}" for value in choice.get("enum", []))
        for key, value in choice.get("properties", {}).items():
            yield from shape(f"{subject}.{key}", value)
        for key in ("items", "additionalProperties"):
            if isinstance(choice.get(key), dict):
                yield from shape(f"{subject}[]", choice[key])


def http_api(tree: Path) -> Iterator[str]:
    api = json.loads(read(tree / "crates/server/src/http/openapi.json") or "{}")
    for name, schema in api.get("components", {}).get("schemas", {}).items():
        yield from shape(f"json {name}", schema)
    for path, methods in api.get("paths", {}).items():
        for method, operation in methods.items():
            route = f"route {method.upper()} {re.sub('{.*?}', '{}', path)}"
            yield from (route, f"{route} permission {operation.get('x-permission')}")
            yield from (f"{route} ?{query['name']}" for query in operation.get("parameters", []) if query["in"] == "query")
            for name, body in {"request": operation.get("requestBody", {}), **operation["responses"]}.items():
                yield from (f"{route} {name} header {header}" for header in body.get("headers", {}))
                for content in body.get("content", {}).values():
                    yield from shape(f"{route} {name}", content.get("schema", {}))


def nix_outputs(tree: Path) -> Iterator[str]:
    directory = subprocess.check_output([HERE / "../../nix/get-nix"], text=True).strip()
    command = [f"{directory}/nix-instantiate", "--store", "dummy://", "--eval", "--strict", "--json", f"{HERE}/outputs.nix"]
    yield from json.loads(subprocess.check_output([*command, "--argstr", "tree", str(tree.resolve())]))
