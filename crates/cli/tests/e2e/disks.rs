//! Ephemeral disks: size enforcement, garbage collection, sticky data and migration.

use crate::{
    agent::Agent,
    api::{event, id, text},
    job::{Job, batch, service},
    world::{World, eventually, world},
};
use serde_json::{Value, json};
use std::sync::Arc;

#[test]
fn exceeding_the_disk_size_fails_the_allocation() {
    world(|world| {
        let agent = world.start_agent("n1");
        // Logs have their own limits and do not count towards the group's 10 MiB disk, so this task stays within its size.
        let within_script = "echo up; head -c 4000000 /dev/zero | tr '\\0' x; \
                     head -c 4000000 /dev/zero | tr '\\0' y >&2; head -c 9000000 /dev/urandom > /local/data; echo; echo written; exec sleep 10000";
        let within = agent.api().run_one(&service("within", within_script));
        agent.api().wait_output(&within, "t", "written");
        let above_script = "echo up; head -c 40000000 /dev/zero > /alloc/data/large; exec sleep 10000";
        let above = agent.api().run_one(&service("above", above_script));
        let failed = agent.api().wait_status(&above, "failed");
        let message = text(&event(&failed, "t", "Disk Resources Exceeded")["DisplayMessage"]).to_owned();
        assert!(message.contains("and its ephemeral_disk has 10 MiB: raise its size, or let the tasks write less"), "{message}");
        assert!(text(&failed["ClientDescription"]).contains(&message), "{failed:#}");
        let status = world.floe(&["alloc", "status", &above]).ok();
        assert!(status.contains("Disk Resources Exceeded"), "{status}");
        assert_eq!(agent.api().alloc(&within)["ClientStatus"], "running");
    });
}

#[test]
fn disk_pressure_collects_terminal_allocations() {
    world(|world| {
        // A threshold of 0% is always exceeded.
        let agent = world.agent("n1").set(|c| c["client"]["gc_disk_usage_threshold"] = json!(0)).start();
        let running = agent.api().run_one(&service("runs", "echo here > /local/data; echo up; exec sleep 10000"));
        agent.api().wait_output(&running, "t", "up");
        let run_to_completion = |id: &str, sticky: bool| {
            let job = batch(id, "echo over").group(|g| g["EphemeralDisk"]["Sticky"] = json!(sticky));
            let alloc = agent.api().run_one(&job);
            agent.api().wait_status(&alloc, "complete");
            agent.data().join("alloc").join(alloc)
        };
        let (kept, removed) = (run_to_completion("sticky", true), run_to_completion("ends", false));
        eventually("the terminal allocation is collected", || (!removed.exists()).then_some(()));
        assert!(kept.exists(), "a sticky disk is kept");
        let collected = removed.file_name().unwrap().to_str().unwrap();
        let reason = "was garbage-collected because the node used more than 0% of its disk space (client.gc_disk_usage_threshold)";
        world.floe(&["alloc", "logs", collected]).fails(1, &[reason]);
        world.floe(&["alloc", "fs", collected]).fails(1, &[reason]);
        assert!(agent.data().join("alloc").join(&running).join("t/local/data").exists());
        assert_eq!(agent.api().alloc(&running)["ClientStatus"], "running");
    });
}

#[test]
fn unmeasurable_usage_counts_as_exceeded() {
    world(|world| {
        let agent = world.start_agent("n1");
        let deep = "n=$(printf '%0250d' 0); cd /local; for i in $(seq 20); do mkdir $n; cd -P $n 2>/dev/null || cd $n; done; \
                    echo deep; exec sleep 10000";
        let alloc = agent.api().run_one(&service("deep", deep));
        let failed = agent.api().wait_status(&alloc, "failed");
        assert!(text(&event(&failed, "t", "Disk Resources Exceeded")["DisplayMessage"]).contains("too deep to be measured"), "{failed:#}");
    });
}

#[test]
fn sticky_disk_moves_to_the_replacement() {
    world(|world| {
        let agent = world.start_agent("n1");
        let script = "cat /alloc/data/count /local/own /tmp/none 2>/dev/null; echo $NOMAD_META_v >> /alloc/data/count; echo own$NOMAD_META_v > /local/own; \
                      echo begun > /tmp/none; echo wrote; exec sleep 10000";
        let version = |v: &str, sticky: bool| {
            let job = service("keeps", script).group(|g| g["EphemeralDisk"]["Sticky"] = json!(sticky));
            job.task(|t| t["Meta"] = json!({ "v": v }))
        };
        let first = agent.api().run_one(&version("1", true));
        assert_eq!(agent.api().wait_output(&first, "t", "wrote"), "wrote\n");
        let second = agent.api().run_one(&version("2", true));
        assert_eq!(agent.api().wait_output(&second, "t", "wrote"), "1\nown1\nwrote\n");
        let full = agent.api().alloc(&second);
        let expected = format!("Inherited alloc/data, t/local of allocation {first}");
        let all = full["TaskStates"]["t"]["Events"].as_array().unwrap();
        assert!(all.iter().any(|e| e["Type"] == "Task Setup" && e["DisplayMessage"] == expected), "{full:#}");
        assert_eq!(full["PreviousAllocation"], first.as_str());
        // The data is moved, not copied, and an agent restart does not affect it.
        assert!(!agent.data().join("alloc").join(&first).join("alloc/data").exists());
        agent.kill();
        agent.start();
        agent.api().wait_status(&second, "running");
        let third = agent.api().run_one(&version("3", true));
        assert_eq!(agent.api().wait_output(&third, "t", "wrote"), "1\n2\nown2\nwrote\n");
        // Without `sticky`, the replacement starts empty.
        let fourth = agent.api().run_one(&version("4", false));
        assert_eq!(agent.api().wait_output(&fourth, "t", "wrote"), "wrote\n");
        assert_ne!(id(&agent.api().alloc(&fourth)), third);
    });
}

/// Starts a server and two clients, `left` and `right`, each with its name as its node class.
fn two_nodes(world: &World) -> (Arc<Agent>, Arc<Agent>, Arc<Agent>) {
    let server = world.agent("s").server_only().start();
    let client = |name: &str| world.agent(name).client_of(&server).set(|c| c["client"]["node_class"] = json!(name)).start();
    let (left, right) = (client("left"), client("right"));
    (server, left, right)
}

/// A job on nodes of `class` that prints the data it inherited and then appends a line.
fn migrating_job(class: &str, size_mb: u64) -> Job {
    let script = "cat /alloc/data/lines /local/own 2>/dev/null; readlink /alloc/data/link; stat -c %u /alloc/data/lines 2>/dev/null; \
                  echo $NOMAD_META_v >> /alloc/data/lines; ln -sf /etc/passwd /alloc/data/link; echo own > /local/own; mkfifo /local/pipe; \
                  head -c 12000000 /dev/urandom > /alloc/data/large; trap 'sleep 1; echo last >> /alloc/data/lines; exit' TERM INT; echo wrote; \
                  sleep 10000 & wait";
    service("keeper", script)
        .group(|g| g["EphemeralDisk"] = json!({ "SizeMB": size_mb, "Migrate": true }))
        .task(|t| t["Meta"] = json!({ "v": class }))
        .set(|j| j["Constraints"] = json!([{ "LTarget": "${node.class}", "Operand": "=", "RTarget": class }]))
}

fn setup_messages(alloc: &Value) -> String {
    let all = alloc["TaskStates"]["t"]["Events"].as_array().unwrap();
    all.iter().filter(|e| e["Type"] == "Task Setup").map(|e| text(&e["DisplayMessage"])).collect::<Vec<_>>().join("\n")
}

#[test]
fn data_migrates_after_the_previous_allocation_exits() {
    world(|world| {
        let (server, left, right) = two_nodes(world);
        let first = server.api().run_one(&migrating_job("left", 20));
        assert_eq!(left.api().wait_output(&first, "t", "wrote"), "wrote\n");
        let second = server.api().run_one(&migrating_job("right", 20));
        // The line `last` was written during shutdown, while the replacement was waiting.
        assert_eq!(right.api().wait_output(&second, "t", "wrote"), "left\nlast\nown\n/etc/passwd\n65534\nwrote\n");
        let full = server.api().alloc(&second);
        assert!(
            setup_messages(&full).contains(&format!("Inherited alloc/data, t/local of allocation {first} from another node")),
            "{full:#}"
        );
        let alloc_dir = |agent: &Agent, alloc: &str| agent.data().join("alloc").join(alloc);
        assert!(!alloc_dir(&right, &second).join(".incoming").exists() && alloc_dir(&left, &first).join("alloc/data/lines").exists());

        // Data that exceeds the new disk size is not migrated, and no partial copy remains.
        let third = server.api().run_one(&migrating_job("left", 10));
        assert_eq!(left.api().wait_output(&third, "t", "wrote"), "wrote\n");
        let full = server.api().alloc(&third);
        let messages = setup_messages(&full);
        assert!(
            messages.contains(&format!("failed to migrate the data of allocation {second}: "))
                && messages.contains("it exceeds the limit of 10485760 bytes"),
            "{messages}"
        );
        assert!(!alloc_dir(&left, &third).join(".incoming").exists());
        server.api().stop_all_jobs();
    });
}

#[test]
fn migration_from_a_down_node_fails_without_blocking() {
    world(|world| {
        let (server, left, right) = two_nodes(world);
        server.reconfigure(|c| c["server"]["heartbeat_grace"] = json!("1s"));
        server.terminate();
        server.start();
        let job = migrating_job("left", 20).set(|j| j["Constraints"] = json!([]));
        let first = server.api().run_one(&job);
        let (owner, other) = if server.api().alloc(&first)["NodeName"] == "left" { (left, right) } else { (right, left) };
        owner.api().wait_output(&first, "t", "wrote");
        owner.kill();
        let second = server.api().wait("the replacement is running", &job.path("/allocations"), |all| {
            all.as_array()?.iter().find(|a| a["ClientStatus"] == "running" && a["ID"] != first.as_str()).map(id)
        });
        assert_eq!(other.api().wait_output(&second, "t", "wrote"), "wrote\n");
        let full = server.api().alloc(&second);
        assert!(
            setup_messages(&full).contains("failed to migrate the data of allocation")
                && setup_messages(&full).contains("cannot reach node"),
            "{full:#}"
        );
        owner.start();
        server.api().wait_status(&second, "running");
        server.api().stop_all_jobs();
    });
}

#[test]
fn data_survives_an_update_that_never_started() {
    world(|world| {
        let (server, left, right) = two_nodes(world);
        let artifacts = crate::images::registry::Registry::start();
        artifacts.put("/there", "there");
        let with_artifact = |class: &str, path: &str| {
            migrating_job(class, 20).task(|t| t["Artifacts"] = json!([{ "GetterSource": format!("http://{}/{path}", artifacts.address) }]))
        };
        left.api().wait_output(&server.api().run_one(&migrating_job("left", 20)), "t", "wrote");
        for (node, lines) in [(&left, "left\nlast\nown\n"), (&right, "left\nlast\nleft\nlast\nown\n")] {
            let mistyped = with_artifact(node.name(), "missing");
            server.api().submit(&mistyped);
            server.api().wait("the artifact download fails", &mistyped.path("/allocations"), |all| {
                all.as_array()?
                    .iter()
                    .find(|a| a["ClientStatus"] == "pending" && a.to_string().contains("Failed Artifact Download"))
                    .map(drop)
            });
            let output = node.api().wait_output(&server.api().run_one(&with_artifact(node.name(), "there")), "t", "wrote");
            assert!(output.starts_with(lines), "{output}");
        }
        server.api().stop_all_jobs();
    });
}

#[test]
fn migration_waits_for_a_restarting_agent() {
    world(|world| {
        let (server, left, right) = two_nodes(world);
        let first = server.api().run_one(&migrating_job("left", 20));
        left.api().wait_output(&first, "t", "wrote");
        right.kill();
        let job = migrating_job("right", 20);
        server.api().submit(&job);
        let second = text(&server.api().wait_status(&first, "complete")["NextAllocation"]).to_owned();
        left.kill();
        right.start();
        eventually("the first migration attempt fails", || right.log().contains("previous allocation's data; retrying").then_some(()));
        left.start();
        server.api().wait_status(&second, "running");
        assert!(right.api().wait_output(&second, "t", "wrote").starts_with("left\nlast\n"));
        server.api().stop_all_jobs();
    });
}

#[test]
fn data_survives_gc_and_an_update_that_the_node_missed() {
    world(|world| {
        let (server, left, _right) = two_nodes(world);
        let version = |v: &str| {
            migrating_job("left", 20)
                .group(|g| g["EphemeralDisk"] = json!({ "SizeMB": 20, "Sticky": true }))
                .task(|t| t["Meta"]["v"] = json!(v))
        };
        left.api().wait_output(&server.api().run_one(&version("1")), "t", "wrote");
        left.kill();
        server.api().evaluate(&version("2"));
        server.api().evaluate(&version("3"));
        left.start();
        let running = |all: &Value| all.as_array()?.iter().find(|a| a["ClientStatus"] == "running" && a["JobVersion"] == 2).map(id);
        let third = server.api().wait("the third version runs", &version("3").path("/allocations"), running);
        assert!(left.api().wait_output(&third, "t", "wrote").starts_with("1\nlast\n"));
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(left.task_pid(&third, "t")), nix::sys::signal::Signal::SIGKILL).unwrap();
        server.api().wait_status(&third, "failed");
        server.api().put("/v1/system/gc", &json!({}));
        assert!(server.api().try_get(&format!("/v1/allocation/{third}")).is_some(), "the allocation that holds the data is kept");
        server.api().stop_all_jobs();
    });
}
