WEBHOOK = """#!/bin/sh
printf '%s\\n' "$(head -c "$CONTENT_LENGTH")" >>/root/notifications
printf 'Content-Type: text/plain\\r\\n\\r\\n'
"""
# The host must not be confirmed before the fault.
LONG_TRIAL = "-min-healthy-time 5m -timeout 10m"
FAILING_JOB = """
job "nightly" {
  type = "batch"
  periodic { crons = ["@yearly"] }
  group "run" {
    restart { attempts = 0 }
    reschedule { attempts = 0 }
    task "run" {
      driver = "exec"
      config { command = "false" }
      resources { memory = 32 }
    }
  }
}
"""


def notified(outcome: str, text: str = "") -> None:
    """Exactly one notification about an update has arrived since the last call."""
    lines = admin.wait_until_succeeds("grep 'Unattended update' /root/notifications && rm /root/notifications", timeout=60).splitlines()
    t.assertEqual(len(lines), 1, lines)
    t.assertIn(f"Unattended update {outcome}", json.loads(lines[0])["Title"])
    t.assertIn(text, json.loads(lines[0])["Text"])


def critical() -> list[str]:
    return [problem["Kind"] for problem in ask(one, "/v1/problems") if problem["Severity"] == "critical"]


def settled(generation: str) -> None:
    """All hosts run the generation and would boot it, and the site has served every request."""
    for host in HOSTS:
        t.assertEqual([generation_of(host), generation_of(host, PROFILE)], [generation] * 2)
    sent = requests()
    wait_for("the cluster is healthy", lambda: len(ready(one)) == 3 and critical() == [] and requests() > sent)


def reboot(name: str) -> None:
    """Waits for apply to reboot the host, which then runs the new kernel on trial."""
    host = BY_NAME[name]
    seen = wait_for_event("the step", lambda event: event["Event"] == "started" and event["Step"].get("Host") == name)
    wait_for_event("the reboot", is_away, seen)
    power_on(host)
    t.assertEqual(generation_of(host, "/run/booted-system"), "kernel")


def start_update(flags: str = "") -> list[str]:
    """Returns the hosts in the order of the plan."""
    admin.wait_until_fails("test -e /run/systemd/transient/apply.service")
    start_apply(f"-unattended {flags}")
    seen = wait_for_event("the plan", lambda event: event["Event"] == "plan")
    return [step["Host"] for step in events()[seen - 1]["Steps"] if step["Do"] == "activate"]


BY_NAME = {host.name: host for host in (one, two, three)}
set_up()
write(admin, "/root/webhook/cgi-bin/notify", WEBHOOK, "0755")
write(admin, "/root/.floe-secrets/test/webhook-url", "http://192.168.1.1:8000/cgi-bin/notify")
declare("first")
admin.succeed("systemctl start webhook", f"floe cluster secrets -copy {FLAKE} >&2", "rm -r /root/.floe-secrets")
for member in HOSTS:
    rebuild(member, "first")
wait_for("the site is up", lambda: len(voters(one)) == 3 and [instance["Status"] for instance in ask(one, "/v1/service/web")] == ["passing"] * 2)
admin.succeed("touch /root/requests")
start_load(one)
settled("first")

with subtest("a run with nothing to do notifies, and so does a failed step outside apply"):
    apply("-unattended")
    notified("succeeded")
    admin.succeed(f"floe cluster notify -failed -message 'the check failed' {FLAKE} >&2")
    notified("failed", "the check failed")

with subtest("a failed build, an unreachable host and a critical problem each block the update"):
    admin.succeed(f"echo missing >{FLAKE}/generation")
    apply("-unattended", status=1)
    notified("failed", "the build failed")
    declare("kernel")
    one.succeed("nft 'add table inet fault; add chain inet fault in { type filter hook input priority -1; }; add rule inet fault in tcp dport 22 drop'")
    apply("-unattended", status=1)
    notified("failed", "192.168.1.2 is unreachable")
    one.succeed("nft delete table inet fault")
    write(one, "/root/nightly.hcl", FAILING_JOB)
    one.succeed("floe job run /root/nightly.hcl >&2 && floe job periodic force -detach nightly >&2")
    wait_for("the problem is open", lambda: critical() == ["run-failed"])
    apply("-unattended", status=1)
    notified("failed", "nightly")
    one.succeed("floe job stop -purge -detach nightly >&2")
    settled("first")

with subtest("a generation whose agent fails is rolled back"):
    declare("broken")
    apply("-unattended -timeout 5s", status=1)
    notified("failed", "returned to its previous one")
    settled("first")

with subtest("a failed pre-switch check leads to no reboot"):
    declare("kernel")
    boots = [member.succeed("touch /root/veto; cat /proc/sys/kernel/random/boot_id") for member in HOSTS]
    apply("-unattended", status=1)
    notified("failed", "a pre-switch check of the new generation failed")
    t.assertEqual([member.succeed("rm /root/veto; cat /proc/sys/kernel/random/boot_id") for member in HOSTS], boots)
    settled("first")

with subtest("a reset during the trial boot brings back the previous generation"):
    declare("kernel")
    victim = BY_NAME[start_update(LONG_TRIAL)[0]]
    reboot(victim.name)
    victim.crash()
    victim.start()
    wait_for_event("the error", lambda event: event["Event"] == "error")
    notified("failed", "returned to its previous one")
    victim.fail(f"test -L {PROFILE}-3-link")
    settled("first")

with subtest("the next run finishes the update of a killed runner"):
    on_trial = start_update(LONG_TRIAL)[0]
    reboot(on_trial)
    admin.succeed("kill -KILL -- -$(systemctl show --property MainPID --value apply)")
    t.assertEqual(generation_of(BY_NAME[on_trial], PROFILE), "first")
    BY_NAME[on_trial].wait_for_open_port(22)
    wait_for("the host is back", lambda: ask(one, "/v1/operator/autopilot/health")["Healthy"] and critical() == [])
    for planned in start_update():
        if planned != on_trial:
            reboot(planned)
    wait_for_event("the end", lambda event: event["Event"] == "finished")
    notified("succeeded")
    settled("kernel")
    t.assertEqual([node["SchedulingEligibility"] for node in ask(one, "/v1/nodes")], ["eligible"] * 3)
    admin.fail("test -e /root/.floe-secrets")
    admin.log(f"{requests()} requests, none failed")
