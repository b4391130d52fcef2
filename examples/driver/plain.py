#!/usr/bin/env python3
"""A driver for floe that runs plain processes: the smallest one that does everything that a driver has to do.

    plain.py SOCKET FOLDER     listens at SOCKET, and remembers in FOLDER what it runs

docs/reference/external-drivers.md says what floe asks and expects. In a job:

    driver = "plain"
    config { command = ["/bin/sleep", "60"] }

Each task has a keeper: a process of its own that starts it, waits for its end and writes that down. So tasks run on when the driver ends, and the next
driver finds them. FOLDER belongs below /run, which is as empty after a start of the machine as the list of tasks is.
"""

import ctypes
import json
import os
import pathlib
import pwd
import re
import shutil
import signal
import socketserver
import subprocess
import sys
import time
from http.server import BaseHTTPRequestHandler
from urllib.parse import parse_qs, urlparse

LOOK_AGAIN = 0.05  # seconds


class Refused(Exception):
    """The job is wrong: another try would end alike. The words are for whoever wrote it."""


def write(path, value):
    """Writes a file that is there as a whole or not at all."""
    new = path.with_suffix(".new")
    new.write_text(json.dumps(value))
    new.rename(path)


def read(path):
    try:
        return json.loads(path.read_text())
    except FileNotFoundError:
        return None


def name_of(pid):
    """A process is its number and its start: the number alone may be another's tomorrow."""
    try:
        stat = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except (FileNotFoundError, ProcessLookupError):
        return None
    return None if stat[0] in "ZX" else [pid, stat[19]]


def is_running(process):
    return process is not None and name_of(process[0]) == process


def keep(folder):
    """The life of a keeper."""
    task = read(folder / "task")
    for cgroup in task["cgroups"]:
        pathlib.Path(cgroup, "cgroup.procs").write_text(str(os.getpid()))
    if task["network_namespace"]:
        with open(task["network_namespace"], "rb") as namespace:
            if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), 0x40000000) != 0:  # CLONE_NEWNET
                raise OSError(ctypes.get_errno(), "enter the network namespace")
    for number in signal.valid_signals():  # a task would inherit what is ignored here, for example under nohup
        if signal.getsignal(number) == signal.SIG_IGN:
            signal.signal(number, signal.SIG_DFL)
    with open(task["stdout"], "wb") as stdout, open(task["stderr"], "wb") as stderr:
        user = {}
        if task["user"]:
            entry = pwd.getpwnam(task["user"])
            user = {"user": entry.pw_uid, "group": entry.pw_gid, "extra_groups": []}
        process = subprocess.Popen(
            task["config"]["command"], env=task["env"], cwd=task["folders"]["local"], stdout=stdout, stderr=stderr, **user
        )
    write(folder / "process", name_of(process.pid) or [process.pid, "ended"])
    code = process.wait()
    write(folder / "end", {"exit_code": max(code, 0), "signal": max(-code, 0)})


class Tasks:
    def __init__(self, folder):
        self.folder = pathlib.Path(folder)
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)

    def start(self, name, task):
        folder = self.folder / name
        if folder.exists():
            return  # floe asks again when it did not hear the answer
        command = task["config"].get("command")
        if not isinstance(command, list) or not command or not all(isinstance(word, str) for word in command):
            raise Refused("config: command must be a list of texts, with the program first")
        if unknown := set(task["config"]) - {"command"}:
            raise Refused(f"config: unknown key {min(unknown)}; there is only command")
        if task["volumes"]:
            raise Refused("plain processes have no folders of their own: remove volume_mount, and use the path on the node")
        folder.mkdir(mode=0o700)
        write(folder / "task", task)
        with open(folder / "complaint", "wb") as complaint:
            keeper = subprocess.Popen([sys.executable, __file__, "keep", folder], start_new_session=True, stderr=complaint)
        write(folder / "keeper", name_of(keeper.pid))
        while not (folder / "process").exists():
            if keeper.poll() is not None:
                complaint = (folder / "complaint").read_text().strip().splitlines() or ["it ended without a word"]
                shutil.rmtree(folder)
                raise Refused(f"start {command[0]}: {complaint[-1]}")
            time.sleep(LOOK_AGAIN)

    def state(self, name, seconds):
        folder, deadline = self.folder / name, time.monotonic() + seconds
        while folder.exists():
            keeper = read(folder / "keeper")
            is_kept = is_running(keeper)
            if end := read(folder / "end"):
                return {"state": "exited", **end}
            if not is_kept:
                return {"state": "exited", "signal": int(signal.SIGKILL), "error": "the task's keeper was killed"}
            if time.monotonic() >= deadline:
                return {"state": "running"}
            time.sleep(LOOK_AGAIN)
        return None

    def signal(self, name, signal_name):
        process = read(self.folder / name / "process")
        if is_running(process):
            os.kill(process[0], signal.Signals[signal_name])

    def remove(self, name):
        folder = self.folder / name
        keeper = read(folder / "keeper")
        while is_running(keeper):
            os.killpg(keeper[0], signal.SIGKILL)
            time.sleep(LOOK_AGAIN)
        shutil.rmtree(folder, ignore_errors=True)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    tasks = None

    def answer(self, status, value):
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def serve(self):
        url = urlparse(self.path)
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "null")
        task = re.fullmatch(r"/v1/tasks/([A-Za-z0-9_.-]+)(/signal)?", url.path)
        try:
            match (self.command, task and task[1], bool(task and task[2])):
                case ("GET", None, _) if url.path == "/v1/driver":
                    self.answer(200, {"version": "1.0", "attributes": {"python": sys.version.split()[0]}})
                case ("PUT", str(name), False):
                    self.tasks.start(name, body)
                    self.answer(200, {})
                case ("GET", str(name), False):
                    state = self.tasks.state(name, float(parse_qs(url.query).get("wait", ["0"])[0]))
                    self.answer(200 if state else 404, state or {"error": f"there is no task {name}"})
                case ("POST", str(name), True):
                    self.tasks.signal(name, body["signal"])
                    self.answer(200, {})
                case ("DELETE", str(name), False):
                    self.tasks.remove(name)
                    self.answer(200, {})
                case _:
                    self.answer(404, {"error": f"there is no {self.command} {url.path}"})
        except Refused as refused:
            self.answer(400, {"error": str(refused)})
        except (OSError, KeyError, ValueError) as error:
            self.answer(500, {"error": f"{type(error).__name__}: {error}"})

    do_GET = do_PUT = do_POST = do_DELETE = serve

    def log_message(self, format, *args):
        pass


class Server(socketserver.ThreadingMixIn, socketserver.UnixStreamServer):
    daemon_threads = True
    request_queue_size = 128

    def handle_error(self, request, client_address):
        if not isinstance(sys.exc_info()[1], ConnectionError):  # floe did not wait for the answer: it asks again
            super().handle_error(request, client_address)


def main():
    if sys.argv[1] == "keep":
        return keep(pathlib.Path(sys.argv[2]))
    path, folder = sys.argv[1:]
    Handler.tasks = Tasks(folder)
    pathlib.Path(path).unlink(missing_ok=True)
    mask = os.umask(0o077)  # who can write to the socket commands root
    with Server(path, Handler) as server:
        os.umask(mask)
        server.serve_forever()


if __name__ == "__main__":
    main()
