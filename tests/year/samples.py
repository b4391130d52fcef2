"""Measures the machine. Each sample is a line of samples.jsonl."""

import json
import os
import re
import socket
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

import clock
import node
from machine import sh

FILE = Path("samples.jsonl")
Sample = dict[str, float]


def processes() -> Sample:
    sample: Sample = defaultdict(float)
    for directory, command in node.processes():
        sample["processes"] += 1
        if not (kind := re.match(r"floe (agent)|(caddy) |\S+ (shim) ", command)):
            continue
        name = kind[kind.lastindex or 0]
        with suppress(OSError, KeyError):
            status = dict(re.findall(r"(\w+):\s+(\d+)", (directory / "status").read_text()))
            sample[f"memory MiB: {name}"] += (int(status["RssAnon"]) + int(status["VmSwap"])) / 1024
            sample[f"threads: {name}"] += int(status["Threads"])
            sample[f"descriptors: {name}"] += len(os.listdir(directory / "fd"))
            if name == "agent":
                sample["mounts"] = len((directory / "mountinfo").read_text().splitlines())
    return sample


def kernel() -> Sample:
    root, name = Path("/sys/fs/cgroup"), f"{Path.cwd().name}.slice"
    return {
        "cgroups": max(len(list(os.walk(top))) for top in [root / name, *root.glob(f"*/{name}")]),
        "network links": len(socket.if_nameindex()),
        "nftables lines": len(sh("nft list ruleset").splitlines()),
    }


def state() -> Sample:
    sh("floe operator snapshot save -overwrite state.snap")
    snapshot = json.loads(sh("floe operator snapshot inspect -json state.snap"))
    sample = {"state KiB: snapshot file": snapshot["Bytes"] / 1024, "rows: root_keys": len(snapshot["RootKeys"])}
    for table in snapshot["Tables"]:
        sample |= {f"rows: {table['Name']}": table["Rows"], f"state KiB: {table['Name']}": table["Bytes"] / 1024}
    # Snapshots leave these tables out.
    for name, path in [("data_operations", "volumes/operations"), ("problems", "problems"), ("ended_problems", "problems/history")]:
        sample[f"rows: {name}"] = len(node.api(f"{path}?namespace=*" + ("&since=87600h" if name == "ended_problems" else "")))
    return sample


def disk() -> Sample:
    sample: Sample = defaultdict(float)
    # Files vanish while find runs.
    for line in sh(r"find data caddy backups tmp /run /var/lib /dev/shm -xdev -printf '%k %p\n' 2>/dev/null || true").splitlines():
        size, path = line.split(" ", 1)
        group = re.findall(r"data/client/[^/]+|data/[^/]+|caddy/storage|backups/snapshots|/?[^/]+", path)[0]
        sample[f"disk MiB: {group}"] += int(size) / 1024
        sample[f"files: {group}"] += 1
    return sample


def record(sample: Sample) -> None:
    with FILE.open("a") as file:
        print(json.dumps({"day": clock.today()} | {name: round(value, 2) for name, value in sample.items()}), file=file)


def read() -> dict[str, dict[int, float]]:
    """The values of each measure by day."""
    series: dict[str, dict[int, float]] = defaultdict(dict)
    for sample in map(json.loads, FILE.read_text().splitlines()):
        day = sample.pop("day")
        for name, value in sample.items():
            series[name][day] = value
    return series
