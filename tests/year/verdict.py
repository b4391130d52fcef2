"""Decides whether each measure is level over the second half of the run, or within its bound."""

from statistics import mean, median

from schedule import MONTH

# The longest history, an app's last 100 releases, must be full before the second half begins.
MIN_DAYS = 240
# The rise from the third to the last quarter that counts as noise: a share and an amount. A steady leak from zero rises by 40%.
NOISE = {
    "rows": (0.03, 1.5),
    "rows: releases": (0, 1.5),
    "files": (0.05, 2),
    "state KiB": (0.05, 1),
    "disk MiB": (0.05, 0.25),
    "memory MiB": (0.05, 4),
    "deploy seconds": (0.2, 0.2),
}
OTHER_NOISE = (0.05, 2)
# No measure may exceed these, even if it is level, and nor may their sum. They leave three quarters of 4 GB and 40 GB to the apps.
BUDGETS = {"memory MiB": 1000, "disk MiB": 10_000}
# The measures that may rise, each with its limit and the reason.
BOUNDS = {
    "rows: data_operations": (520, "the last 512 finished operations stay"),
    "rows: ended_problems": (2000, "MAX_ENDED_PROBLEMS"),
    "disk MiB: data/server": (256, "the Raft log keeps three snapshot intervals of 32 MiB, and redb doubles its file"),
    "disk MiB: data/client/history.redb": (280, "2,211 records of 64 KiB, and redb doubles its file"),
    "files: data/restic": (1000, "restic's cache has up to 768 directories, and a file for each kept snapshot"),
    "disk MiB: data/restic": (16, "the same"),
    "descriptors: caddy": (300, "an idle connection for each order since the boot, which Pebble does not close"),
    "files: data/snapshot.saving": (500, "hard links to the uploads, only while a snapshot is saved"),
    "disk MiB: data/snapshot.saving": (40, "the same"),
    "state KiB: apps": (256, "an app remembers its last 1,024 mounts, and a rename adds one"),
}
# One app a month has only its jobs purged. Its namespace, secret and volume are the user's data, which floe keeps with its last release.
KEPT_EACH_MONTH = {
    "rows: apps": 1,
    # Also that of the removed app: floe deletes no namespace that `namespace apply` has made.
    "rows: namespaces": 2,
    "rows: variables": 1,
    "rows: releases": 1,
    "files: data/named_volumes": 3,
    "state KiB: nodes": 0.5,
    "state KiB: variables": 0.5,
    # Each of the month's two renames retains one claim, and so does the purged app.
    "rows: volume_claims": 3,
    "state KiB: volume_claims": 1,
}
# By how much the last quarter's deploys may be slower than the first's: a share and seconds. A slow rise hides in the noise between two quarters.
DEPLOY_RISE = (0.3, 0.2)


def deploy_rise(seconds: dict[int, float]) -> str | None:
    """Describes a rise from the first quarter of the run to the last. Medians ignore the first deploys, and those beside other work."""
    ordered = [seconds[day] for day in sorted(seconds)]
    if len(ordered) < MONTH:
        return None
    first, last = median(ordered[: len(ordered) // 4]), median(ordered[-(len(ordered) // 4) :])
    share, amount = DEPLOY_RISE
    return f"a deploy took {first:.2f} s in the first quarter, and {last:.2f} s in the last" if last > first * (1 + share) + amount else None


def report(series: dict[str, dict[int, float]], days: int) -> list[str]:
    """Prints the table, and returns the measures that fail."""
    # Whole months, so that each quarter has the same work and the same times since a reboot.
    length = days // 4 // MONTH * MONTH or days / 4
    ends = [days - length * quarter for quarter in [3, 2, 1, 0]]
    failed = []
    print(f"{f'mean of the {length:g} days up to day':48}", *(f"{end:9.0f}" for end in ends), f"{'peak':>9}")
    for name, values in sorted(series.items()):
        means = [mean([value for day, value in values.items() if end - length < day <= end] or [0]) for end in ends]
        share, amount = NOISE.get(name if name in NOISE else name.split(":")[0], OTHER_NOISE)
        peak = max(values.values())
        kept = KEPT_EACH_MONTH.get(name, 0) * length / MONTH
        passes = means[3] <= means[2] * (1 + share) + amount + kept
        result = ("level but for what renamed and purged jobs leave" if kept else "level") if passes else "GROWS"
        if bound := BOUNDS.get(name):
            passes = peak <= bound[0]
            result = f"{'within' if passes else 'EXCEEDS'} {bound[0]:g}: {bound[1]}"
        if peak:
            print(f"{name:48}", *(f"{value:9.1f}" for value in [*means, peak]), "", result)
        if not passes and (bound or days >= MIN_DAYS):
            failed.append(name)
    if rise := deploy_rise(series.get("deploy seconds", {})):
        failed.append(rise)
    for kind, budget in BUDGETS.items():
        total = sum(max(values.values()) for name, values in series.items() if name.startswith(f"{kind}:") and "reboot" not in name)
        print(f"{kind}: the peaks add up to {total:.0f} of {budget}")
        if total > budget:
            failed.append(kind)
    if days < MIN_DAYS:
        print(f"Growth is not judged in a run of under {MIN_DAYS} days, because histories are still filling.")
    return failed
