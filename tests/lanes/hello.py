"""A job on a real machine: submitted, placed, run, reached, limited, killed for its memory, kept over a restart of the agent, in the journal, gone. Then
the machine loses its power, and the agent dies in the middle of starts and stops: what is wanted runs again, and nothing stale is left. One machine.

Needs the floe binary: tests/lanes/run --payload target/debug/floe tests/lanes/hello.py
"""

import json
import shlex
from pathlib import Path

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"
DATA = "/var/lib/floe"
UNIT = f"""[Unit]
Description=floe agent
After=network.target
StartLimitIntervalSec=0

[Service]
ExecStart=/usr/local/bin/floe agent -dev -data-dir {DATA} -config /etc/floe.json
# Tasks belong to their shims, not to the agent: a restart of this unit leaves them alone.
KillMode=process
Delegate=yes
Restart=on-failure
OOMScoreAdjust=-900
# Where agents are to die: the last line counts, and goes with the agent that it has killed.
EnvironmentFile=-/run/floe-dies
ExecStopPost=-/bin/sh -c 'test $$EXIT_STATUS = KILL && head --lines -1 /run/floe-dies >/run/rest && mv /run/rest /run/floe-dies'
"""
GREEDY = """
job "greedy" {
  type = "batch"
  group "one" {
    restart {
      attempts = 0
      mode     = "fail"
    }
    reschedule {
      attempts  = 0
      unlimited = false
    }
    task "fill" {
      driver = "exec"
      config {
        command = "/usr/bin/bash"
        args    = ["-c", "exec tail --bytes 256M <(head --bytes 256M /dev/zero)"]
      }
      resources {
        cpu    = 100
        memory = 32
      }
    }
  }
}
"""
# A page on a port, and a container of an image beside it.
PAIR = """
job "NAME" {
  group "one" {
    network {
      mode = "bridge"
      port "http" { static = 8080 }
    }
    restart {
      attempts = 3
      delay    = "1s"
    }
    task "server" {
      driver = "exec"
      config {
        command = "/bin/busybox"
        args    = ["httpd", "-f", "-p", "8080", "-h", "/local"]
      }
      template {
        data        = "whole"
        destination = "local/page"
      }
      resources {
        cpu    = 50
        memory = 32
      }
    }
    task "boxed" {
      driver = "docker"
      config {
        image   = "docker-archive:/srv/image.tar"
        command = "/busybox"
        args    = ["sleep", "10000"]
      }
      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
"""
# One task with an image, a template and a port, which says that it ran and does not listen to its signal.
MORTAL = """
job "NAME" {
  group "one" {
    network {
      port "http" { static = 8080 }
    }
    task "boxed" {
      driver       = "docker"
      kill_timeout = "1s"
      config {
        image   = "docker-archive:/srv/image.tar"
        command = "/busybox"
        args    = ["sh", "-c", "trap '' TERM; cat /local/word >>/alloc/data/lives; sleep 10000"]
        ports   = ["http"]
      }
      template {
        data        = "ran"
        destination = "local/word"
      }
    }
  }
}
"""
# One that its policy does not start again.
ONCE = """
job "once" {
  type = "batch"
  group "one" {
    restart {
      attempts = 0
      mode     = "fail"
    }
    reschedule {
      attempts  = 0
      unlimited = false
    }
    task "wait" {
      driver = "exec"
      config {
        command = "/usr/bin/sleep"
        args    = ["10000"]
      }
    }
  }
}
"""
# Where agents die, one after the other, in the lives of some jobs. crates/cli/tests/e2e/points.rs has all points, in namespaces.
LIVES = [
    {
        "start": [
            "received", "its turn has come", "no network is in the way", "the network is made", "the folders are made", "data is taken over", "remembered", "prepared",
            "the task is drafted", "artifacts are there", "a template is written", "templates are rendered", "the image is there", "what it runs is there",
            "before the shim", "the shim runs", "the servers know",
        ],
        "stop": ["received", "remembered", "before the signal", "after the signal", "before the kill", "after the kill", "before it is tidied up"],
        "removal": ["begun", "folders are gone", "forgotten"],
    },
    {"start": ["the process is found"], "stop": ["heard", "the shim has ended", "the network is given back"]},
    {"start": ["the process is on its way to the disk"], "stop": ["the end is heard", "the shims' records are gone"]},
    {"start": ["the task runs"], "stop": ["images are given back"]},
    {"start": ["that is told"], "stop": ["secrets are gone"]},
    {"stop": ["the end is told"]},
    {"stop": ["that is remembered"]},
]

# Who asks is root on the machine.
AS_ROOT = "--header \"X-Nomad-Token: $(cat /run/floe/tokens/4646)\""


def write(path, text):
    machine.succeed(f"printf %s {shlex.quote(text)} >{path}")


def allocation(job, status):
    """The one allocation of a job, once its client status is `status`."""
    answer = ""

    def has_status(_last_try):
        nonlocal answer
        _, answer = machine.execute(f"curl --silent --show-error --fail {AS_ROOT} http://127.0.0.1:4646/v1/job/{job}/allocations 2>&1")
        return answer.startswith("[") and [alloc["ClientStatus"] for alloc in json.loads(answer)] == [status]

    with machine.nested(f"waiting for one allocation of {job}, which is {status}"):
        try:
            retry(has_status, 60)
        except AssertionError:
            journal = machine.execute("journalctl --no-pager --unit floe.service --lines 40")[1]
            raise AssertionError(f"not there after 60 seconds; the API says: {answer[:2000]}\nthe agent says:\n{journal}") from None
    return json.loads(machine.succeed(f"floe alloc status -json {json.loads(answer)[0]['ID']}"))


def server_pid():
    return machine.succeed("pgrep --exact busybox").split()


def cgroup_file(pid, name):
    path = machine.succeed(f"grep '^0::' /proc/{pid}/cgroup").strip().removeprefix("0::")
    return machine.succeed(f"cat /sys/fs/cgroup{path}/{name}").strip()


def machine_state():
    """The links, named network namespaces and mounts of the machine."""
    return set(machine.succeed("ip -o link | cut -d: -f2; find /run -path '*netns/*'; cut -d' ' -f2 /proc/mounts").split())


def held():
    """Everything that the machine and the agent's folder have for allocations."""
    return machine_state() | set(
        machine.succeed(
            f"find {DATA}/client/shims {DATA}/client/images/users {DATA}/alloc -mindepth 1 -maxdepth 1;"
            " find /sys/fs/cgroup -path '*/floe.slice/*' -type d; nft list ruleset | grep -o '[a-z0-9]* [.] 8080 comment [^ ]*' || true"
        ).splitlines()
    )


def nothing_left(last_try):
    """Whether allocations hold no more than when there were none. Their folders stay until the servers forget them."""
    machine.execute("floe system gc 2>&1")
    left = held() - idle
    if last_try:
        t.assertEqual(left, set())
    return not left


def died_at(phase):
    """Waits until an agent has died at each point of this phase."""
    machine.wait_until_fails(f"sleep 0.5; grep '{phase}: ' /run/floe-dies", timeout=180)


def answers():
    machine.wait_for_unit("floe.service")
    machine.wait_until_succeeds("floe node status | grep --word-regexp ready", timeout=60)


t.assertIsNotNone(payload, "hello.py needs --payload with the floe binary")
machine.wait_for_unit("multi-user.target")
before = machine_state()

with subtest("the agent starts under systemd and its node is ready"):
    machine.copy_from_host(payload, "/usr/local/bin/floe")
    machine.copy_from_host(EXAMPLES, "/root/examples")
    write("/etc/floe.json", json.dumps({"client": {"log_forward": {"journal": {"type": "journald"}}, "images": {"sources": ["/srv"]}}}))
    write("/etc/systemd/system/floe.service", UNIT)
    machine.succeed("systemctl daemon-reload && systemctl start floe.service")
    machine.wait_for_unit("floe.service")
    machine.wait_for_open_port(4646, "127.0.0.1", timeout=60)
    machine.wait_until_succeeds("floe node status | grep --word-regexp ready", timeout=60)

with subtest("a job is placed and runs"):
    machine.succeed("floe job run /root/examples/hello.hcl", timeout=120)
    hello = allocation("hello", "running")
    t.assertTrue(json.loads(machine.succeed("floe job status -json hello")))

with subtest("the page is there, rendered for this allocation"):
    (port,) = hello["AllocatedResources"]["Shared"]["Ports"]
    page = machine.wait_until_succeeds(f"curl --silent --fail http://{port['HostIP']}:{port['Value']}/", timeout=30)
    t.assertIn(hello["ID"], page)
    t.assertIn(hello["ID"], machine.succeed(f"curl --silent --fail http://127.0.0.1:{port['Value']}/"))

with subtest("limits of memory, processor and processes hold in cgroup v2"):
    (pid,) = server_pid()
    t.assertEqual(cgroup_file(pid, "memory.max"), str(64 << 20))
    t.assertEqual(cgroup_file(pid, "memory.swap.max"), "0")
    # 100 MHz of shares on the scale from 1 to 10000; unlimited would be 100.
    t.assertEqual(cgroup_file(pid, "cpu.weight"), "4")
    t.assertEqual(cgroup_file(pid, "pids.max"), "4096")
    t.assertIn(pid, cgroup_file(pid, "cgroup.procs").split())

with subtest("a task that takes more memory than it asked for is killed, and its status says so"):
    write("/root/greedy.hcl", GREEDY)
    machine.succeed("floe job run -detach /root/greedy.hcl 2>&1")
    greedy = allocation("greedy", "failed")
    ends = [event for event in greedy["TaskStates"]["fill"]["Events"] if event["Type"] == "Terminated"]
    t.assertEqual([event["Details"]["oom_killed"] for event in ends], ["true"])
    t.assertIn("OOM Killed", ends[0]["DisplayMessage"])
    t.assertNotIn("oom_cause", ends[0]["Details"])
    machine.succeed("floe job stop -purge greedy")

with subtest("when the machine runs out of memory, workers beyond their reservation die, and not their larger neighbour"):
    hold = "hold() { dd if=/dev/zero bs=$1M count=1 | { head -c 1 >/dev/null; echo holds; sleep 9000; }; }"
    workers = "for n in $(seq 20); do hold 60 & sleep 0.3; done; wait"
    for name, script, memory in (("db", "hold 200", "256"), ("workers", workers, "32\n        memory_max = -1")):
        job = GREEDY.replace("greedy", name).replace("memory = 32", f"memory = {memory}")
        write(f"/root/{name}.hcl", job.replace("exec tail --bytes 256M <(head --bytes 256M /dev/zero)", f"{hold}; {script}"))
        machine.succeed(f"floe job run -detach /root/{name}.hcl 2>&1")
        machine.wait_until_succeeds(f"floe logs {name} | grep holds", timeout=120)
    machine.wait_until_succeeds("floe job allocs -json workers | grep 'the node ran out of memory; beyond their reservation: workers/fill'", timeout=180)
    machine.succeed("floe job stop -purge workers")
    t.assertNotIn("memory", json.dumps(allocation("db", "running")["TaskStates"]).lower())
    machine.succeed("floe job stop -purge db")

with subtest("a restart of the agent leaves the task its process"):
    machine.succeed("systemctl restart floe.service")
    machine.wait_for_open_port(4646, "127.0.0.1", timeout=60)
    t.assertEqual(server_pid(), [pid])
    t.assertEqual(allocation("hello", "running")["ID"], hello["ID"])
    machine.succeed(f"curl --silent --fail http://127.0.0.1:{port['Value']}/")

with subtest("so does its death"):
    machine.succeed("systemctl kill --kill-whom=main --signal=KILL floe.service")
    machine.wait_until_succeeds("test $(systemctl show --property NRestarts --value floe.service) -ge 1", timeout=60)
    machine.wait_for_open_port(4646, "127.0.0.1", timeout=60)
    t.assertEqual(server_pid(), [pid])
    t.assertEqual(allocation("hello", "running")["ID"], hello["ID"])

with subtest("logs are kept"):
    machine.succeed(f"floe alloc logs -stderr {hello['ID']} server | grep --quiet 'response:200'")

with subtest("so they are in the journal, with whose they are"):
    machine.wait_until_succeeds("journalctl --output cat FLOE_JOB=hello FLOE_STREAM=stderr | grep --quiet 'response:200'", timeout=30)
    (entry, *_) = machine.succeed("journalctl --output json --identifier hello/server").splitlines()
    t.assertEqual([json.loads(entry)[name] for name in ("FLOE_TASK", "FLOE_ALLOC", "_SYSTEMD_UNIT")], ["server", hello["ID"], "floe.service"])

with subtest("a stopped job leaves nothing"):
    machine.succeed("floe job stop -purge hello", timeout=120)
    machine.wait_until_fails("pgrep --exact busybox", timeout=30)
    machine.wait_until_fails("pgrep --full '^[^ ]*floe shim '", timeout=30)
    machine.wait_until_fails(f"curl --silent --fail --max-time 2 http://127.0.0.1:{port['Value']}/", timeout=30)
    machine.wait_until_fails("find /sys/fs/cgroup/floe.slice -mindepth 1 -type d ! -name shims | grep .", timeout=30)
    machine.fail("grep . /sys/fs/cgroup/floe.slice/shims/cgroup.procs")
    machine.fail("ip -o link | grep ' fl[0-9a-f]\\{12\\}'")
    # The node keeps its bridge and the mount of their folder for the next allocations, and nothing else.
    with machine.nested("waiting until no link, namespace or mount is left"):
        retry(lambda _last_try: machine_state() - before == {"floe", "/var/lib/floe/alloc"}, 30)

machine.copy_from_host(Path(__file__).with_name("busybox-image.sh"), "/root/busybox-image.sh")
machine.succeed("/root/busybox-image.sh /srv/image.tar", "floe system gc")
idle = held()

with subtest("a machine that lost its power runs what policies say, and nothing of the life before is left"):
    write("/root/kept.hcl", PAIR.replace("NAME", "kept"))
    write("/root/once.hcl", ONCE)
    # What the test put there. What floe writes from here on, floe has to make last.
    machine.succeed("sync")
    machine.succeed("floe job run -detach /root/kept.hcl && floe job run -detach /root/once.hcl")
    kept, once = allocation("kept", "running")["ID"], allocation("once", "running")["ID"]
    page = "curl --silent --fail http://127.0.0.1:8080/page | grep whole"
    machine.wait_until_succeeds(page, timeout=30)
    before = held()
    t.assertEqual(len([line for line in before if f'8080 comment "{kept}"' in line]), 2)
    machine.crash()
    machine.start()
    machine.wait_for_unit("multi-user.target")
    machine.succeed("systemctl start floe.service")
    answers()

    def runs_again(_last_try):
        now = allocation("kept", "running")
        return now["ID"] == kept and all(task["State"] == "running" and task["Restarts"] == 1 for task in now["TaskStates"].values())

    retry(runs_again, 60)
    machine.wait_until_succeeds(page, timeout=30)
    t.assertEqual(allocation("once", "failed")["ID"], once)
    # Its folder stays for whoever wants to know why.
    t.assertEqual(held(), {line for line in before if once not in line} | {f"{DATA}/alloc/{once}"})
    machine.succeed("floe job stop kept && floe job stop once", timeout=120)
    retry(nothing_left, 30)

t.assertEqual(len({(phase, point) for life in LIVES for phase in life for point in life[phase]}), 40)
for number, life in enumerate(LIVES):
    points = [f"{phase}: {point}" for phase in life for point in life[phase]]
    with subtest(f"agents that die at {len(points)} points from {points[0]!r} on run the task once, and leave nothing"):
        name = f"dies-{number}"
        write("/root/dies.hcl", MORTAL.replace("NAME", name))
        write("/run/floe-dies", "".join(f'FLOE_CRASH_AT="{point}"\n' for point in reversed(points)))
        machine.succeed("systemctl restart floe.service")
        answers()
        # The agent may die before it has answered.
        machine.execute("floe job run -detach /root/dies.hcl 2>&1")
        died_at("start")
        lives = f"cat {DATA}/alloc/{allocation(name, 'running')['ID']}/alloc/data/lives"
        machine.wait_until_succeeds(lives, timeout=30)
        machine.execute(f"floe job stop -detach {name} 2>&1")
        died_at("stop")
        allocation(name, "complete")
        t.assertEqual(machine.succeed(lives), "ran")
        retry(nothing_left, 60)
        died_at("removal")
