"""Simulated time: real time plus a number of days. It changes only the run's own copies of the programs."""

import struct
import time
from pathlib import Path

from machine import expect, sh

DAY = 86400
FILE = Path("clock")
# Go reads the clock without libc. On x86-64, its time.Now adds this constant: the seconds from 1885 to 1970.
GO_EPOCH = 2682288000


def install(days: int) -> None:
    """Links clock.c into bin/floe. LD_PRELOAD would miss the shims, which start with an empty environment."""
    FILE.write_bytes(bytes(8 * (days + 1)))
    source = Path(__file__).with_suffix(".c")
    sh(f"""cc -O2 -Wall -shared -fPIC -DCLOCK_FILE='"{FILE.resolve()}"' -o bin/clock.so '{source}'""")
    sh('strip --strip-debug bin/floe; patchelf --add-needed "$PWD/bin/clock.so" bin/floe')


def today() -> int:
    return int(struct.unpack_from("q", FILE.read_bytes())[0])


def now() -> float:
    return time.time() + today() * DAY


def advance() -> None:
    day = today() + 1
    with FILE.open("r+b", buffering=0) as file:
        for index, value in [(day, time.time_ns()), (0, day)]:
            file.seek(8 * index)
            file.write(struct.pack("q", value))


def set_go_program(name: str, day: int) -> None:
    """Writes bin/NAME, whose wall clock is on that day."""
    parts = Path(f"bin/{name}.original").read_bytes().split(struct.pack("I", GO_EPOCH))
    expect(len(parts) - 1, 1, f"occurrences of the constant of time.Now in {name}")
    copy = Path(f"bin/{name}.new")
    copy.write_bytes(struct.pack("I", GO_EPOCH + day * DAY).join(parts))
    copy.chmod(0o755)
    copy.replace(f"bin/{name}")
