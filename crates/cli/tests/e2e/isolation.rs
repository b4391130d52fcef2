//! Container isolation and limits, and the environment that a task receives.

use crate::{
    agent::Agent,
    api::{id, text},
    job::{Job, batch, service},
    restart::port,
    world::world,
};
use serde_json::json;
use std::{collections::BTreeMap, fs};

/// Runs a batch job, asserts that it succeeds and returns its output.
fn output(agent: &Agent, job: &Job) -> String {
    let alloc = agent.api().run_one(job);
    let full = agent.api().wait_alloc(&alloc, "is terminal", |a| ["complete", "failed"].contains(&text(&a["ClientStatus"])));
    assert_eq!(full["ClientStatus"], "complete", "{full:#}");
    agent.api().logs(&alloc, "t", "stdout")
}

#[test]
fn a_container_has_no_privileges() {
    world(|world| {
        let agent = world.start_agent("n1");
        let script = "grep -E '^(CapEff|CapBnd|NoNewPrivs|Seccomp):' /proc/self/status; \
            mount -t tmpfs x /mnt 2>/dev/null && echo mounted; \
            unshare -Ur true 2>/dev/null && echo unshared; \
            echo 1 2>/dev/null >/proc/sys/kernel/panic && echo panic; \
            echo h 2>/dev/null >/proc/sysrq-trigger && echo sysrq; \
            mknod /tmp/sda b 8 0 2>/dev/null && echo mknod; \
            ls /dev | tr '\\n' ' '; echo; \
            chown 0 /local 2>/dev/null && echo chowned; \
            kill -0 1 2>/dev/null; ls /proc | grep -c '^[0-9]'; \
            for f in /sys/kernel/uevent_helper /proc/sys/kernel/core_pattern; do [ -w $f ] && echo writable $f; done; \
            hostname changed 2>/dev/null && echo renamed; \
            dmesg >/dev/null 2>&1 && echo dmesg; true";
        let printed = output(&agent, &batch("b", script));
        for line in ["CapEff:\t0000000000000000", "CapBnd:\t0000000000000000", "NoNewPrivs:\t1", "Seccomp:\t2"] {
            assert!(printed.contains(line), "{line:?} is not in {printed}");
        }
        for token in ["mounted", "unshared", "panic", "sysrq", "mknod", "chowned", "writable", "renamed", "dmesg", "sda", "vda", "kmsg"] {
            assert!(!printed.contains(token), "{token}: {printed}");
        }
        let processes = printed.lines().find_map(|l| l.parse::<u32>().ok()).unwrap();
        assert!(processes < 8, "the container sees {processes} processes: {printed}");
    });
}

#[test]
fn container_root_is_unprivileged_on_the_host() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = service("s", "id -u; echo up; exec sleep 10000").task(|t| t["User"] = json!("root"));
        let alloc = agent.api().run_one(&job);
        assert_eq!(agent.api().wait_output(&alloc, "t", "up"), "0\nup\n");
        let status = fs::read_to_string(format!("/proc/{}/status", agent.task_pid(&alloc, "t"))).unwrap();
        let uid = status.lines().find_map(|l| l.strip_prefix("Uid:")?.split_whitespace().next()?.parse::<u32>().ok()).unwrap();
        assert!(uid >= 100_000, "{uid}");
    });
}

#[test]
fn task_gets_the_requested_capabilities() {
    world(|world| {
        let agent = world.start_agent("n1");
        let script = "touch /local/f; chmod 600 /local/f; chown 1:1 /local/f 2>/dev/null && stat -c %u /local/f; cat /local/f 2>/dev/null || echo closed";
        let job = |id: &str| batch(id, script).task(|t| t["User"] = json!("root"));
        assert_eq!(output(&agent, &job("none")), "");
        assert_eq!(output(&agent, &job("chown").task(|t| t["Config"]["cap_add"] = json!(["chown"]))), "1\nclosed\n");
    });
}

#[test]
fn task_limits_are_applied() {
    world(|world| {
        let agent = world.start_agent("n1");
        let quota = "cat /sys/fs/cgroup/cpu*/cpu.cfs_quota_us /sys/fs/cgroup/cpu.max 2>/dev/null";
        let job = batch("limits", &format!("ulimit -Sn; ulimit -Hn; cat /proc/self/oom_score_adj; {quota}; true")).task(|t| {
            t["Config"]["ulimit"] = json!([{ "nofile": "77:99" }]);
            t["Config"]["cpu_hard_limit"] = json!(true);
            t["Config"]["oom_score_adj"] = json!(321);
        });
        let printed = output(&agent, &job);
        let numbers: Vec<Option<u32>> = printed.split_whitespace().map(|token| token.parse().ok()).collect();
        assert_eq!(numbers[..3], [Some(77), Some(99), Some(321)], "{printed}");
        assert!(numbers[3].is_some(), "there is a quota: {printed}");
    });
}

#[test]
fn host_pid_mode_requires_host_namespaces() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = batch("ps", "cat /proc/[0-9]*/comm | grep -m1 '^floe$'").task(|t| t["Config"]["pid_mode"] = json!("host"));
        let eval = agent.api().evaluate(&job);
        assert!(eval["FailedTGAllocs"]["g"]["ConstraintFiltered"].to_string().contains("client.host_namespaces"), "{eval:#}");
        agent.terminate();
        agent.reconfigure(|c| c["client"]["host_namespaces"] = json!(true));
        agent.start();
        let alloc = agent.api().wait("the job is placed", &job.path("/allocations"), |all| Some(id(all.as_array()?.first()?)));
        assert_eq!(agent.api().wait_output(&alloc, "t", "\n"), "floe\n");
    });
}

#[test]
fn chroot_env_selects_the_visible_host_paths() {
    world(|world| {
        let view = ["/bin", "/lib", "/lib64", "/usr"].map(|path| (path, json!(path)));
        let view: serde_json::Map<_, _> = view.into_iter().map(|(path, to)| (path.to_owned(), to)).collect();
        let start_with = |name: &str, to: &str| {
            let mut view = view.clone();
            view.insert("/etc/hostname".to_owned(), json!(to));
            world.agent(name).set(move |c| c["client"]["chroot_env"] = json!(view)).start()
        };
        let agent = start_with("n1", "/srv/name");
        let job = batch("b", "ls -d /srv/name /etc/ssl /opt 2>/dev/null; true");
        assert_eq!(output(&agent, &job), "/srv/name\n");
    });
}

#[test]
fn allocations_cannot_read_each_other() {
    world(|world| {
        let agent = world.start_agent("n1");
        let secret = service("secret", "echo hidden >/secrets/key; echo hidden >/local/key; echo up; exec sleep 10000");
        let alloc = agent.api().run_one(&secret);
        agent.api().wait_output(&alloc, "t", "up");
        let path = agent.data().join("alloc").join(&alloc);
        let script = format!(
            "cat {0}/t/secrets/key {0}/t/local/key; cat /proc/*/root/secrets/key; ls {1}; find / -name key -path '*secrets*' 2>/dev/null; true",
            path.display(),
            agent.data().display()
        );
        let printed = output(&agent, &batch("thief", &format!("{{ {script}; }} 2>/dev/null")));
        assert!(!printed.contains("hidden") && printed.trim().is_empty(), "{printed}");
    });
}

#[test]
fn task_environment_has_ports_and_addresses() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = service("s", "env | grep ^NOMAD_ | sort; cat /etc/hosts; echo up; exec sleep 10000")
            .network("bridge")
            .dynamic_port("http", 8080)
            .static_port("admin", 9999, 0);
        let alloc = agent.api().run_one(&job);
        let printed = agent.api().wait_output(&alloc, "t", "up");
        let full = agent.api().alloc(&alloc);
        let alloc_ip = text(&full["NetworkStatus"]["Address"]);
        let env: BTreeMap<&str, &str> = printed.lines().filter_map(|l| l.split_once('=')).collect();
        let host_port = port(&full, "http").to_string();
        for (name, value) in [
            ("NOMAD_PORT_http", "8080"),
            ("NOMAD_HOST_PORT_http", &host_port),
            ("NOMAD_HOST_IP_http", "192.0.2.1"),
            ("NOMAD_HOST_ADDR_http", &format!("192.0.2.1:{host_port}")),
            ("NOMAD_ALLOC_PORT_http", "8080"),
            ("NOMAD_ALLOC_IP_http", alloc_ip),
            ("NOMAD_ALLOC_ADDR_http", &format!("{alloc_ip}:8080")),
            ("NOMAD_PORT_admin", "9999"),
            ("NOMAD_HOST_PORT_admin", "9999"),
            ("NOMAD_ALLOC_ID", &alloc),
            ("NOMAD_ALLOC_NAME", "s.g[0]"),
            ("NOMAD_NAMESPACE", "default"),
            ("NOMAD_REGION", "global"),
        ] {
            assert_eq!(env.get(name), Some(&value), "{name} in {printed}");
        }
        assert!(printed.lines().any(|l| l.starts_with(alloc_ip)), "{alloc_ip} is not in the task's hosts file: {printed}");
    });
}

#[test]
fn unusual_arguments_and_variables_are_passed_verbatim() {
    world(|world| {
        let agent = world.start_agent("n1");
        let odd = ["", " two  words ", "quo\"te", "back\\slash", "new\nline", "$HOME `id` $(id)", "ünï©ødé", "-", "--", "%s%n"];
        let job = batch("b", "").task(|t| {
            let arguments: Vec<&str> = std::iter::once("[%s]").chain(odd).collect();
            t["Config"] = json!({ "command": "/usr/bin/printf", "args": arguments });
        });
        let expected: String = odd.iter().map(|o| format!("[{o}]")).collect();
        assert_eq!(output(&agent, &job), expected);
        let env = batch("e", "printf '[%s]' \"$ODD\" \"$EMPTY\" \"$BRACES\"; env | grep -c ^EMPTY=$").task(|t| {
            t["Env"] = json!({ "ODD": "a=b \"c\" 'd'\n$e", "EMPTY": "", "BRACES": "${NOMAD_JOB_NAME}-${unknown.thing}" });
        });
        assert_eq!(output(&agent, &env), "[a=b \"c\" 'd'\n$e][][e-${unknown.thing}]1\n");
    });
}

#[test]
fn start_failures_report_the_cause() {
    world(|world| {
        let agent = world.start_agent("n1");
        let directory = batch("folder", "").task(|t| t["Config"] = json!({ "command": "/usr" }));
        let text_file = batch("text", "").task(|t| t["Config"] = json!({ "command": "/etc/hosts" }));
        let user = batch("user", "true").task(|t| t["User"] = json!("no-such-user"));
        let many: BTreeMap<String, String> = (0..20).map(|n| (format!("LONG_{n}"), "x".repeat(130_000))).collect();
        let long = batch("long", "true").task(|t| t["Env"] = json!(many));
        let work_dir = batch("dir", "true").task(|t| t["Config"]["work_dir"] = json!("/no/such/dir"));
        let cases = [
            (directory, "/usr"),
            (text_file, "/etc/hosts"),
            (user, "no-such-user"),
            (long, "too large for the kernel"),
            (work_dir, "/no/such/dir"),
        ];
        for (job, expected) in cases {
            agent.api().submit(&job);
            let failed = agent.api().wait(&format!("{} fails", job.id()), &job.path("/allocations"), |all| {
                all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").map(id)
            });
            let full = agent.api().alloc(&failed);
            let events = full["TaskStates"]["t"]["Events"].to_string();
            assert!(events.contains(expected), "{}: {expected:?} is not in {:#}", job.id(), full["TaskStates"]["t"]["Events"]);
        }
    });
}
