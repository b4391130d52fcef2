"""Traces the deploy of a one-line change of the guide's app, to show where its time goes."""

import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from machine import api, expect
from real.apps import DJANGO
from real.project import Floe, contains

RUNS = 3
POLL_SECONDS = 0.01
# A longer wait between two events is marked.
GAP_SECONDS = 0.05

# The Unix time and a description.
type Event = tuple[float, str]


def children(pid: int) -> set[str]:
    """The first words of the commands that a process runs."""
    found = set()
    for listing in Path(f"/proc/{pid}/task").glob("*/children"):
        # A thread or a child may end at any time.
        with suppress(FileNotFoundError, ProcessLookupError):
            for child in listing.read_text().split():
                found.add(" ".join(Path(f"/proc/{child}/cmdline").read_text().split("\0")[:2]))
    return found - {"", "floe deploy"}


def child_events(command: subprocess.Popen[str]) -> list[Event]:
    events: list[Event] = []
    before: set[str] = set()
    while command.poll() is None:
        now = children(command.pid)
        events.extend((time.time(), f"{name} ends") for name in before - now)
        events.extend((time.time(), f"{name} starts") for name in now - before)
        before = now
        time.sleep(POLL_SECONDS)
    return events


def command_events(directory: Path) -> list[Event]:
    """Runs the deploy. The events are the lines of its output, but for the builder's steps, and the programs that it runs."""
    events = [(time.time(), "the command starts")]
    command = subprocess.Popen(["floe", "deploy"], cwd=directory, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    with command, ThreadPoolExecutor() as threads:
        programs = threads.submit(child_events, command)
        events.extend((time.time(), f"> {line.strip()}") for line in command.stdout or [] if line.strip() and not line.startswith("#"))
    expect(command.returncode, 0, f"the exit code after {events}")
    return [*events, *programs.result(), (time.time(), "the command exits")]


def cluster_events() -> list[Event]:
    """What the servers and the node have recorded about each allocation."""
    events: list[Event] = []
    for alloc in api("allocations?namespace=shop"):
        name = f"{alloc['Name']} {alloc['ID'][:8]}"
        events.append((alloc["CreateTime"] / 1e9, f"{name}: placed"))
        for state in (alloc["TaskStates"] or {}).values():
            events.extend((event["Time"] / 1e9, f"{name}: {event['Type']}") for event in state["Events"])
    return events


def traced_deploy(project: Floe) -> list[Event]:
    command = command_events(project.path)
    start, end = command[0][0], command[-1][0]
    return sorted(command + [event for event in cluster_events() if start <= event[0] <= end], key=lambda event: event[0])


def duration(events: list[Event]) -> float:
    return events[-1][0] - events[0][0]


def one_line_change() -> None:
    project = Floe("shop", DJANGO)
    project.up()
    heading = "Products"
    runs = []
    for number in range(RUNS):
        project.edit("shop/urls.py", heading, heading := f"Stock {number}")
        runs.append(traced_deploy(project))
        contains(project.curl(), heading)
    project.sh("floe app remove -yes -delete-data")
    median = statistics.median_low(map(duration, runs))
    events = next(run for run in runs if duration(run) == median)
    print(f"A one-line change, seconds: {', '.join(f'{duration(run):.2f}' for run in runs)}. The median run:")
    for (before, _), (at, text) in zip([events[0], *events], events):
        gap = f"+{at - before:.3f}" if at - before >= GAP_SECONDS else ""
        print(f"  {at - events[0][0]:7.3f} {gap:>7}  {text[:120]}", flush=True)
