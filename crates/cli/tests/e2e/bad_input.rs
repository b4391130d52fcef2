//! Bad input must produce a clear, actionable error, without data loss or a panic.

use crate::{
    agent::Agent,
    api::text,
    command::{Outcome, run},
    http::Request,
    job::{Job, service},
    world::{World, create_public_dir, eventually, unmount, world},
};
use nix::{
    mount::{MntFlags, MsFlags, mount, umount2},
    unistd::{Gid, Uid, chown},
};
use serde_json::json;
use std::{
    collections::BTreeSet,
    fs::{self, OpenOptions},
    io::{Read, Seek, SeekFrom, Write},
    path::Path,
};

fn validate(world: &World, name: &str, text: &str) -> Outcome {
    let path = world.file(name, text);
    world.floe(&["job", "validate", path.to_str().unwrap()])
}

/// Number of file offsets at which a bit is flipped.
const FLIPS: usize = 16;
const TASK: &str = "task \"t\" {\n driver = \"exec\"\n config { command = \"/bin/true\" }\n }";

#[test]
fn job_file_errors_include_file_and_line() {
    world(|world| {
        let cases = [
            ("unknown block", "job \"x\" {\n  group \"g\" {\n    colour \"blue\" {}\n  }\n}", &["unknown block.hcl:3:5", "colour"][..]),
            ("unknown field", "job \"x\" {\n  prioritty = 3\n}", &["unknown field.hcl:2:3", "prioritty", "priority"]),
            ("wrong type", "job \"x\" {\n  priority = \"high\"\n}", &["wrong type.hcl:2:", "priority"]),
            ("syntax", "job \"x\" {\n  group \"g\" {\n", &["syntax.hcl:"]),
            ("no job", "", &["job"]),
        ];
        for (name, text, expected) in cases {
            validate(world, &format!("{name}.hcl"), text).fails(1, expected);
        }
        validate(world, "bad.nix", "{\n  job.x = {\n    priority = undefinedName;\n  };\n}").fails(1, &["bad.nix:3:", "undefinedName"]);
        validate(world, "bad.json", "{\"job\": {\"x\": {\n \"priority\": }}}").fails(1, &["bad.json:2"]);
    });
}

#[test]
fn invalid_job_reports_all_validation_errors() {
    world(|world| {
        let group = |name: &str, rest: &str| format!("group \"{name}\" {{\n {rest}\n }}\n");
        let job = |rest: &str| format!("job \"x\" {{\n{rest}}}\n");
        let twice = job(&(group("g", TASK) + &group("g", TASK)));
        validate(world, "a.hcl", &twice).fails(1, &["\"g\"", "g"]);
        validate(world, "b.hcl", &job(&group("g", &format!("{TASK}\n{TASK}")))).fails(1, &["\"t\""]);
        validate(world, "c.hcl", &job(&group("g", "task \"t\" {\n config { command = \"x\" }\n }"))).fails(1, &["driver"]);
        validate(world, "d.hcl", &job(&group("g", ""))).fails(1, &["task"]);
        validate(world, "e.hcl", &job("")).fails(1, &["group"]);
        validate(world, "f.hcl", &job(&group("g", "task \"t\" {\n driver = \"exec\"\n }"))).fails(1, &["command"]);
        let many = job(&format!("priority = 9999\n{}", group("g", &TASK.replace("\"t\"", "\"a/b\""))));
        validate(world, "g.hcl", &many).fails(1, &["2 problems", "priority", "a/b"]);
        validate(world, "h.hcl", &job(&group("g", &format!("count = -1\n{TASK}")))).fails(1, &["h.hcl:3:", "count"]);
        let unsupported = job(&format!(
            "periodic {{\n cron = \"* * * * *\"\n }}\n{}",
            group("g", &format!("consul {{\n namespace = \"x\"\n }}\n{TASK}"))
        ));
        validate(world, "i.hcl", &unsupported).fails(1, &["not supported yet", "periodic", "consul"]);
    });
}

#[test]
fn unsupported_fields_are_rejected_by_name() {
    world(|world| {
        let agent = world.start_agent("n1");
        let assert_rejected = |job: Job, expected: &[&str]| {
            let response = agent.api().send(Request::new("PUT", "/v1/jobs").body(json!({ "Job": job.json() }).to_string()));
            assert_eq!(response.status(), 400, "{expected:?}: {}", response.text());
            for fragment in expected.iter().chain(&["not supported yet"]) {
                assert!(response.text().contains(fragment), "{fragment:?} is not in {}", response.text());
            }
        };
        let base = || service("x", "exec sleep 10000");
        assert_rejected(base().set(|j| j["VaultNamespace"] = json!("west")), &["vault_namespace"]);
        assert_rejected(base().task(|t| t["Artifacts"] = json!([{ "GetterSource": "hg::http://x/y" }])), &["artifact"]);
        assert_rejected(base().task(|t| t["Schedule"] = json!({})), &["schedule"]);
        assert_eq!(agent.api().get("/v1/jobs"), json!([]));
    });
}

#[test]
fn job_parser_enforces_resource_and_path_limits() {
    world(|world| {
        let started = std::time::Instant::now();
        let big = format!("job \"x\" {{ name = \"{}\" }}", "x".repeat(5 << 20));
        validate(world, "big.hcl", &big).fails(1, &["more than 4194304 bytes", "big.hcl"]);
        let deep = format!("job \"x\" {{ meta = {{ a = {}1{} }} }}", "[".repeat(100_000), "]".repeat(100_000));
        validate(world, "deep.hcl", &deep).fails(1, &["deep"]);
        validate(world, "deep.nix", &format!("{}1{}", "(".repeat(100_000), ")".repeat(100_000))).fails(1, &["deep"]);
        validate(world, "deep.json", &format!("{}1{}", "[".repeat(100_000), "]".repeat(100_000))).fails(1, &["deep.json"]);
        validate(world, "loop.nix", "let f = x: f x; in f 1").fails(1, &["loop.nix"]);
        validate(world, "memory.nix", "let f = s: f (s + s); in f \"xxxxxxxx\"").fails(1, &["memory.nix"]);
        validate(world, "out.nix", "{ job.x.name = builtins.readFile ../../../../../../etc/passwd; }").fails(1, &["out.nix"]);
        let stderr = validate(world, "out.hcl", "job \"x\" { name = file(\"../../../../etc/passwd\") }").fails(1, &["out.hcl"]);
        assert!(!stderr.contains("root:"), "{stderr}");
        world.floe(&["job", "validate", "/dev/zero"]).fails(1, &["/dev/zero"]);
        world.floe(&["job", "validate", world.dir().to_str().unwrap()]).fails(1, &["directory"]);
        assert!(started.elapsed().as_secs() < 60, "it took {:?}", started.elapsed());
    });
}

#[test]
fn a_bad_configuration_is_refused_before_anything_starts() {
    world(|world| {
        let agent = |name: &str, text: &str| {
            let path = world.file(name, text);
            world.floe(&["agent", "-config", path.to_str().unwrap()])
        };
        let data = format!("data_dir = \"{}\"\n", world.dir().join("d").display());
        agent("a.hcl", "server { enabled = true }").fails(1, &["data_dir"]);
        agent("b.hcl", &format!("{data}server {{\n enabled = true\n colour = 1\n}}")).fails(1, &["unknown key", "colour"]);
        agent("c.hcl", &format!("{data}server {{ enabled = true }}\ntls {{ verify_https_client = true }}"))
            .fails(1, &["not supported yet", "tls"]);
        let plaintext = "bind_addr = \"192.0.2.1\"\ntls {\n rpc = false\n}\nserver {\n enabled = true\n}";
        agent("d2.hcl", &format!("{data}{plaintext}")).fails(1, &["without TLS", "127.0.0.1"]);
        agent("d3.hcl", &format!("{data}server {{\n enabled = true\n retry_join = [\"192.0.2.9\"]\n}}"))
            .fails(1, &["no token", "floe server token"]);
        agent("e.hcl", &format!("{data}client {{ enabled = true }}")).fails(1, &["servers"]);
        agent("f.hcl", &data).fails(1, &["neither server nor client is enabled"]);
        agent("g.hcl", &format!("{data}server {{ enabled = \"perhaps\" }}")).fails(1, &["enabled"]);
        agent("h.json", "{").fails(1, &["h.json"]);
        agent(
            "i.hcl",
            &format!("{data}server {{ enabled = true }}\nclient {{\n enabled = true\n bridge_network_subnet = \"10.0.0.0/40\"\n}}"),
        )
        .fails(1, &["10.0.0.0/40"]);
        world.floe(&["agent", "-config", "/nonexistent"]).fails(1, &["/nonexistent"]);
        world.floe(&["agent"]).fails(1, &["neither server nor client is enabled"]);
    });
}

#[test]
fn second_agent_on_the_same_data_dir_or_ports_is_rejected() {
    world(|world| {
        let first = world.start_agent("n1");
        run(first.base_command()).fails(1, &["n1"]);
        let same_dir = world.agent("n2").set(|c| c["data_dir"] = json!(first.data())).build();
        run(same_dir.base_command()).fails(1, &["in use by process", first.data().to_str().unwrap(), "-data-dir"]);
        let same_ports = world.agent("n3").set(|c| c["ports"] = json!({ "http": first.http().port(), "rpc": 0 })).build();
        run(same_ports.base_command()).fails(1, &["127.0.0.1:4646", "another process is using it"]);
        let same_bridge = world.agent("n4").set(|c| c["client"]["bridge_network_name"] = json!(first.bridge())).build();
        run(same_bridge.base_command()).fails(1, &["belongs to another floe agent", first.bridge()]);
        let same_subnet = world.agent("n5").set(|c| c["client"]["bridge_network_subnet"] = json!("172.26.64.0/20")).start();
        // The second node logs why bridge networking is unavailable. The first node is unaffected.
        world.expect_errors(&["bridge networking is unavailable"]);
        assert!(same_subnet.log().contains("172.26.64.0/20"), "{}", same_subnet.log());
        first.api().run_one(&crate::job::web("web"));
    });
}

#[test]
fn commands_that_need_root_report_it() {
    world(|world| {
        create_public_dir(&world.tmp());
        // Other users may have no access to the build directory.
        let binary = world.file("floe", "");
        let none: Option<&str> = None;
        mount(Some(crate::command::FLOE), &binary, none, MsFlags::MS_BIND, none).unwrap();
        let as_nobody = |arguments: &[&str]| {
            let flags = ["--reuid", "65534", "--regid", "65534", "--clear-groups", binary.to_str().unwrap()];
            run(world.program("setpriv", &[&flags, arguments].concat()))
        };
        let example = world.file("hello.hcl", fs::read(format!("{}/../../examples/hello.hcl", env!("CARGO_MANIFEST_DIR"))).unwrap());
        fs::create_dir(world.dir().join("hello")).unwrap();
        world.file("hello/index.html.tmpl", "x");
        as_nobody(&["up", example.to_str().unwrap()]).fails(1, &["root"]);
        as_nobody(&["agent", "-dev"]).fails(1, &["root"]);
        // Any user can validate a job file.
        assert!(as_nobody(&["job", "validate", example.to_str().unwrap()]).ok().contains("successful"));
        // A server does not need root.
        let server = world.agent("s").server_only().build();
        fs::create_dir(server.data()).unwrap();
        chown(server.data(), Some(Uid::from_raw(65534)), Some(Gid::from_raw(65534))).unwrap();
        let running = crate::command::Running::start(world.program(
            "setpriv",
            &[
                "--reuid",
                "65534",
                "--regid",
                "65534",
                "--clear-groups",
                binary.to_str().unwrap(),
                "agent",
                "-config",
                server.config().to_str().unwrap(),
            ],
        ));
        eventually("the server responds", || server.api().try_get("/v1/status/leader"));
        running.signal(nix::sys::signal::Signal::SIGTERM);
        assert!(running.wait().success());
        unmount(&binary);
    });
}

#[test]
fn missing_cgroups_are_reported() {
    world(|world| {
        // The unmount affects only this test's mount namespace.
        umount2("/sys/fs/cgroup", MntFlags::MNT_DETACH).unwrap();
        let example = format!("{}/../../examples/hello.hcl", env!("CARGO_MANIFEST_DIR"));
        let outcomes = [world.floe(&["up", &example, "--once"]), world.floe(&["agent", "-dev"])];
        for outcome in outcomes {
            outcome.fails(1, &["cgroup"]);
        }
    });
}

fn submit_jobs(agent: &Agent, from: usize, to: usize) -> BTreeSet<String> {
    (from..to).map(|n| format!("j{n}")).inspect(|id| drop(agent.api().submit(&service(id, "true").copies(0)))).collect()
}

fn job_ids(agent: &Agent) -> BTreeSet<String> {
    agent.api().get("/v1/jobs").as_array().unwrap().iter().map(|j| text(&j["ID"]).to_owned()).collect()
}

#[test]
fn truncated_database_is_reported_and_not_modified() {
    world(|world| {
        let agent = world.start_agent("n1");
        let jobs = submit_jobs(&agent, 0, 20);
        assert!(agent.terminate().success());
        for file in ["server/raft.redb", "client/state.redb"] {
            let path = agent.data().join(file);
            let original = fs::read(&path).unwrap();
            for length in [0, 100, original.len() / 2, original.len() - 1000] {
                fs::write(&path, &original[..length]).unwrap();
                let outcome = if length == 0 && file.starts_with("client") { None } else { Some(run(agent.base_command())) };
                if let Some(outcome) = outcome {
                    outcome.fails(
                        1,
                        &[path.to_str().unwrap(), if file.starts_with("client") { "move it away" } else { "floe operator reset" }],
                    );
                    assert_eq!(fs::read(&path).unwrap().len(), length, "the damaged file was changed");
                }
            }
            fs::write(&path, &original).unwrap();
        }
        agent.start();
        assert_eq!(job_ids(&agent), jobs);
    });
}

fn flip_bit(path: &Path, at: u64) {
    let mut file = OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.seek(SeekFrom::Start(at)).unwrap();
    file.read_exact(&mut byte).unwrap();
    file.seek(SeekFrom::Start(at)).unwrap();
    file.write_all(&[byte[0] ^ 0x10]).unwrap();
}

/// Flips one bit at a time at several offsets of a file. Each time, the agent must report the corruption or lose nothing.
fn check_bit_flips(world: &World, file: &str) {
    let agent = world.start_agent("n1");
    let mut jobs = submit_jobs(&agent, 0, 20);
    let running: Vec<(String, i32)> = (0..3)
        .map(|n| agent.api().run_one(&service(&format!("run{n}"), "exec sleep 10000")))
        .map(|alloc| (alloc.clone(), agent.task_pid(&alloc, "t")))
        .collect();
    jobs.extend((0..3).map(|n| format!("run{n}")));
    agent.kill();
    let path = agent.data().join(file);
    let original = fs::read(&path).unwrap();
    let used: Vec<usize> = (0..original.len()).filter(|at| original[*at] != 0).collect();
    let mut refused = 0;
    for step in 0..FLIPS {
        let at = used[used.len() * step / FLIPS];
        flip_bit(&path, at as u64);
        agent.launch();
        let outcome = eventually("the agent responds or exits", || match agent.exit_status() {
            Some(status) => Some(Err(status)),
            None => agent.api().try_get("/v1/jobs").map(Ok),
        });
        match outcome {
            Ok(_) => {
                assert_eq!(job_ids(&agent), jobs, "byte {at} of {file}");
                agent.wait_ready();
                for (alloc, pid) in &running {
                    assert_eq!(agent.api().alloc(alloc)["ClientStatus"], "running", "byte {at} of {file}");
                    assert!(Path::new(&format!("/proc/{pid}")).exists(), "byte {at} of {file}");
                }
                agent.kill();
            }
            Err(status) => {
                assert_eq!(status.code(), Some(1), "byte {at} of {file}");
                refused += 1;
                let log = agent.log();
                let last = log.lines().last().unwrap_or_default();
                assert!(last.contains(file), "byte {at}: the file is not named in {last:?}");
            }
        }
        fs::write(&path, &original).unwrap();
    }
    assert!(refused > 0, "no bit flip was detected");
    agent.start();
    assert_eq!(job_ids(&agent), jobs);
    for (alloc, pid) in &running {
        assert_eq!((&agent.api().alloc(alloc)["ClientStatus"], agent.task_pid(alloc, "t")), (&json!("running"), *pid));
    }
}

#[test]
fn bit_flip_in_raft_log_is_detected_or_harmless() {
    world(|world| check_bit_flips(world, "server/raft.redb"));
}

#[test]
fn bit_flip_in_client_state_is_detected_or_harmless() {
    world(|world| check_bit_flips(world, "client/state.redb"));
}

#[test]
fn full_disk_is_reported_and_loses_no_acknowledged_write() {
    world(|world| {
        let data = world.dir().join("n1.data");
        fs::create_dir(&data).unwrap();
        mount(Some("full"), &data, Some("tmpfs"), MsFlags::empty(), Some("size=64m")).unwrap();
        world.expect_errors(&["o space left", "raft", "disk"]);
        let agent = world.start_agent("n1");
        let mut jobs = submit_jobs(&agent, 0, 10);
        let filler = data.join("filler");
        // Fill the remaining space, down to the last page.
        let mut file = fs::File::create(&filler).unwrap();
        let free = || nix::sys::statvfs::statvfs(&data).unwrap().blocks_free();
        eventually("the reserve", || data.join("reserve").exists().then_some(()));
        while free() > 256 && file.write_all(&[7; 4096]).is_ok() {}
        eventually("the reserve is released", || (!data.join("reserve").exists()).then_some(()));
        while file.write_all(&[7; 4096]).is_ok() {}
        drop(file);
        let big = |n: usize| service(&format!("j{n}"), &"x".repeat(60_000)).copies(0);
        let mut refused = None;
        for number in 10..400 {
            let job = big(number);
            match Request::new("PUT", "/v1/jobs").body(json!({ "Job": job.json() }).to_string()).send(agent.http()) {
                Ok(response) if response.status() == 200 => drop(jobs.insert(job.id().to_owned())),
                Ok(response) => {
                    refused = Some(response.text());
                    break;
                }
                Err(error) => panic!("the agent exited without responding: {error}"),
            }
        }
        let message = refused.expect("job submission fails on a full disk");
        assert!(message.to_lowercase().contains("space") || message.contains("log"), "{message}");
        let status = agent.wait();
        assert_eq!(status.code(), Some(1));
        assert!(agent.log().contains("o space left"), "{}", agent.log());
        assert!(agent.log().contains("n1.data/filler"), "{}", agent.log());
        fs::remove_file(&filler).unwrap();
        agent.start();
        let found = job_ids(&agent);
        assert!(found.is_superset(&jobs), "lost: {:?}", jobs.difference(&found));
        agent.api().run_one(&service("after", "exec sleep 10000"));
        agent.api().stop_all_jobs();
        assert!(agent.terminate().success());
        unmount(&data);
    });
}
