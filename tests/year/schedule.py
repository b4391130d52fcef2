"""The work of each day. A year has 1,825 deploys of five apps, 206 stages, and 24 apps that live for two days."""

import statistics
from concurrent.futures import ThreadPoolExecutor

import clock
import node
from apps import App
from machine import eventually, expect, sh
from repository import RESTIC

APPS = [App(name) for name in ["shop", "blog", "wiki", "forum", "docs"]]
MONTH = 30


def release(app: App, day: int) -> float:
    if app.name == "wiki" and day % 15 == 4:
        app.deploy(f"broken{day}", fails=True)
    seconds = app.deploy(f"r{day}", suffix=str((day + 10) // 15) if app.name == "blog" else "")
    app.check()
    return seconds


def stage_of(day: int) -> App | None:
    return App(APPS[day % len(APPS)].name, f"pr-{day}") if day > 2 and day * 17 % MONTH < 17 else None


def prepare_stage(day: int) -> None:
    """A day ahead, because a first deploy is the longest work of its day."""
    if stage := stage_of(day + 1):
        stage.create()


def deploy_stage(day: int) -> None:
    if stage := stage_of(day):
        stage.deploy(f"r{day}")


def remove_stage(day: int) -> None:
    if stage := stage_of(day - 2):
        stage.remove()


def short_lived_app(day: int) -> None:
    app = App(f"trial{day // 15}")
    if day % 15 == 6:
        app.deploy(f"r{day}")
    elif day % 15 == 8:
        app.remove(by_purge=day % MONTH == 8)


def last_backup() -> str:
    operations = node.api("volumes/operations?namespace=shop")
    return next((operation["SnapshotID"] for operation in reversed(operations) if operation["Status"] == "complete"), "")


def check_backup_content() -> None:
    """The backup ran beside the day's migration, and so may lack its row."""
    wanted = APPS[0].releases()[:-1]
    expect(sh(f"{RESTIC} --no-lock dump {last_backup()} /volume/rows").split()[: len(wanted)], wanted, "the newest backup")


def next_day() -> float:
    """Returns the median seconds of the day's deploys."""
    day, backup = clock.today() + 1, last_backup()
    clock.set_go_program("restic", day)
    clock.advance()
    with ThreadPoolExecutor(len(APPS) + 4) as pool:
        others = [pool.submit(work, day) for work in [deploy_stage, prepare_stage, remove_stage, short_lived_app]]
        seconds = statistics.median(pool.map(lambda app: release(app, day), APPS))
        for other in others:
            other.result()
    if day > 1:
        eventually(lambda: expect(last_backup() != backup, True, "the scheduled backup has completed"), 120)
    node.wait_until_idle()
    return seconds
