//! Following the advice in error messages restores a working node with its data. The tests extract the commands to run from the messages.

use crate::{
    agent::Agent,
    api::{id, text},
    cluster::{fast_autopilot, job_ids, wait_voters, write_retrying},
    command::{Outcome, run},
    job::service,
    world::{World, eventually, world},
};
use floe_runtime::ProcessId;
use nix::mount::{MntFlags, umount2};
use serde_json::json;
use std::{fs, path::PathBuf};

/// Simulates an operator who repairs `agent`. Commands that need a running server go to the test's first agent.
struct Operator<'a> {
    world: &'a World,
    agent: &'a Agent,
}

impl Operator<'_> {
    /// Runs the first quoted command in `message` that contains `needle`, with its placeholders filled in.
    fn run(&self, message: &str, needle: &str, extra_args: &[&str]) -> Outcome {
        let quoted = message.split('`').skip(1).step_by(2).find(|command| command.contains(needle));
        let backup = self.world.dir().join("backup.snap");
        let args = quoted.unwrap_or_else(|| panic!("no {needle} command in: {message}")).split(' ').skip(1).map(|arg| match arg {
            "DIR" => self.agent.data().to_str().unwrap(),
            "CONFIG" => self.agent.config().to_str().unwrap(),
            "FILE" => backup.to_str().unwrap(),
            arg => arg,
        });
        self.world.floe(&args.chain(extra_args.iter().copied()).collect::<Vec<_>>())
    }

    /// Asserts that the agent refuses to start because of `cause`, and returns the error message.
    fn startup_error(&self, cause: &str) -> String {
        run(self.agent.base_command()).fails(1, &[cause])
    }

    /// Runs the reset command that `message` recommends, without and then with `-confirm`. Returns the next steps that it prints.
    fn reset(&self, message: &str) -> String {
        let entries = || fs::read_dir(self.agent.data()).unwrap().count();
        let before = entries();
        assert!(self.run(message, "reset", &[]).ok().contains("run the same command with -confirm"));
        assert_eq!(entries(), before);
        self.run(message, "reset", &["-confirm"]).ok()
    }

    /// Follows the numbered steps under `heading`, and returns the warnings that their commands print.
    fn follow_steps(&self, steps: &str, heading: &str) -> String {
        let mut warnings = String::new();
        for step in steps.split_once(heading).unwrap().1.lines().skip(1).take_while(|line| !line.is_empty()) {
            if step.to_lowercase().contains("start the agent") {
                self.agent.start();
                continue;
            }
            let outcome = self.run(step, "floe", &[]);
            warnings += &outcome.stderr;
            if step.contains("join_token_file") {
                self.world.file(&format!("{}.token", self.agent.name()), outcome.ok());
            } else if !(step.contains("unless this one was removed") && outcome.stderr.contains("not found in the Raft configuration")) {
                outcome.ok();
            }
        }
        warnings
    }

    fn corrupt(&self, file: &str) {
        assert!(self.agent.terminate().success());
        fs::write(self.agent.data().join(file), "damaged").unwrap();
    }
}

/// A task that logs its starts and clean stops to a sticky dynamic host volume.
struct Database {
    journal: PathBuf,
    restarts: usize,
}

impl Database {
    fn start(world: &World, server: &Agent) -> Self {
        let spec = world.file("data.hcl", "name = \"data\"\ntype = \"host\"\nparameters {\n  uid = 65534\n}\n");
        let volume = world.floe(&["volume", "create", "-json", spec.to_str().unwrap()]).json();
        let job = service("db", "trap 'echo stop >> /data/journal; exit' INT TERM; echo start >> /data/journal; sleep 10000 & wait")
            .group(|g| g["Volumes"] = json!({ "v": { "Type": "host", "Source": "data", "Sticky": true } }))
            .task(|t| t["VolumeMounts"] = json!([{ "Volume": "v", "Destination": "/data" }]));
        server.api().run_one(&job);
        let mut database = Self { journal: PathBuf::from(text(&volume["HostPath"])).join("journal"), restarts: 0 };
        database.assert_runs_again();
        database
    }

    /// Asserts that the task has started once more on the same data, after the previous instance stopped cleanly.
    fn assert_runs_again(&mut self) {
        let read = || fs::read_to_string(&self.journal).ok().filter(|journal| journal.matches("start\n").count() > self.restarts);
        assert_eq!(eventually("the database starts", read), "start\nstop\n".repeat(self.restarts) + "start\n");
        self.restarts += 1;
    }
}

#[test]
fn a_client_recovers_from_damaged_state_a_damaged_identity_and_revocation() {
    world(|world| {
        let server = world.agent("s1").server_only().start();
        let client = world.agent("c1").client_of(&server).start();
        let (operator, mut database) = (Operator { world, agent: &client }, Database::start(world, &server));
        operator.run("`floe operator reset -data-dir DIR -confirm`", "reset", &[]).fails(1, &["in use by process"]);
        world.floe(&["operator", "reset", "-data-dir", world.dir().to_str().unwrap(), "-confirm"]).fails(1, &["no agent state"]);

        operator.corrupt("client/state.redb");
        operator.startup_error("move it away and restart the agent");
        fs::rename(client.data().join("client/state.redb"), world.dir().join("state.old")).unwrap();
        client.start();
        database.assert_runs_again();

        let node = id(&server.api().get("/v1/nodes")[0]);
        assert!(client.terminate().success());
        operator.follow_steps(&operator.reset(&world.floe(&["node", "revoke", &node]).stderr), "To rejoin");
        database.assert_runs_again();

        operator.corrupt("identity");
        operator.follow_steps(&operator.reset(&operator.startup_error("is damaged")), "To rejoin");
        database.assert_runs_again();
    });
}

#[test]
fn a_server_rejoins_after_a_damaged_log_and_after_its_removal() {
    world(|world| {
        let first = fast_autopilot(world.agent("s1").server_only()).start();
        fast_autopilot(world.agent("s2")).joins(&first).start();
        let third = fast_autopilot(world.agent("s3")).joins(&first).set(|c| c["client"]["enabled"] = json!(true)).start();
        wait_voters(&first, &["s1", "s2", "s3"]);
        let (operator, mut database) = (Operator { world, agent: &third }, Database::start(world, &first));

        operator.corrupt("server/raft.redb");
        operator.follow_steps(&operator.reset(&operator.startup_error("is damaged")), "To rejoin");
        wait_voters(&first, &["s1", "s2", "s3"]);
        database.assert_runs_again();
        assert_eq!(fs::read(third.data().join("before-reset.1/server/raft.redb")).unwrap(), b"damaged");

        world.floe(&["operator", "raft", "remove-peer", "-peer-address", &third.rpc()]).ok();
        let advice = eventually("the advice is logged", || third.log().lines().find(|l| l.contains("under a new ID")).map(str::to_owned));
        third.terminate();
        operator.follow_steps(&operator.reset(&advice), "To rejoin");
        wait_voters(&first, &["s1", "s2", "s3"]);
        database.assert_runs_again();
    });
}

#[test]
fn single_server_recovers_from_a_backup_and_lists_restored_tokens() {
    world(|world| {
        let server = world.start_agent("s1");
        let (operator, mut database) = (Operator { world, agent: &server }, Database::start(world, &server));
        let client = world.agent("c1").client_of(&server).start();
        let tokens =
            ["leaked", "kept"].map(|name| world.floe(&["acl", "token", "create", "-type", "management", "-name", name, "-json"]).json());
        let [leaked, kept] = tokens.each_ref().map(|token| text(&token["AccessorID"]));
        operator.run("`floe operator snapshot save FILE`", "save", &[]).ok();
        world.floe(&["acl", "token", "delete", leaked]).ok();
        world.floe(&["acl", "token", "create", "-type", "management", "-name", "newer"]).ok();
        let restore = |flags| operator.run("`floe operator snapshot restore FILE`", "restore", flags);
        let names = || ["leaked", "kept", "newer"].map(|name| world.floe(&["acl", "token", "list"]).ok().contains(name));
        restore(&[]).ok();
        assert_eq!(names(), [false, true, true]);
        let warning = restore(&["-revive-tokens"]).fails(0, &[leaked, "floe acl token delete"]);
        assert_eq!(names(), [true, true, false]);
        assert!(!warning.contains(kept), "{warning}");

        operator.corrupt("server/raft.redb");
        let steps = operator.reset(&operator.startup_error("is damaged"));
        operator.startup_error("does not bootstrap a new cluster");
        let warnings = operator.follow_steps(&steps, "If no other server is left");
        assert!(warnings.contains(leaked) && warnings.contains(kept), "{warnings}");
        database.assert_runs_again();
        eventually("the client is trusted as before", || client.api().try_get("/v1/status/leader"));
    });
}

#[test]
fn recovers_from_a_lost_log_without_quorum_and_a_corrupt_snapshot_without_backup() {
    world(|world| {
        let first = fast_autopilot(world.agent("s1").server_only()).start();
        let second = fast_autopilot(world.agent("s2")).joins(&first).start();
        wait_voters(&first, &["s1", "s2"]);
        write_retrying(&first, "before");
        let (on_first, on_second) = (Operator { world, agent: &first }, Operator { world, agent: &second });
        second.kill();
        fs::remove_file(second.data().join("server/raft.redb")).unwrap();
        let steps = on_second.reset(&on_second.startup_error("log is gone"));
        first.kill();
        on_first.run(&steps, "recover -data-dir", &["-confirm"]).ok();
        first.start();
        on_second.follow_steps(&steps, "To rejoin");
        wait_voters(&first, &["s1", "s2"]);
        assert_eq!(job_ids(&second), ["before"]);

        // Recovery compacted the log, so the server now depends on its snapshot.
        first.kill();
        second.kill();
        for snapshot in fs::read_dir(first.data().join("server/snapshots")).unwrap() {
            fs::write(snapshot.unwrap().path(), "damaged").unwrap();
        }
        let steps = on_first.reset(&on_first.startup_error("newest intact snapshot"));
        on_first.run(&steps, "-new-cluster", &[]).ok();
        first.start();
        write_retrying(&first, "after");
    });
}

#[test]
fn orphaned_tasks_are_stopped_but_another_agents_tasks_are_not() {
    world(|world| {
        let parent = format!("{}.n1.slice", world.tag());
        let [agent, other] = ["n1", "n2"].map(|name| world.agent(name).set(|c| c["client"]["cgroup_parent"] = json!(parent)).start());
        let task = |agent: &Agent, driver: &str| {
            let alloc = agent.api().run_one(&service(driver, "exec sleep 10000").driver(driver));
            ProcessId::of(agent.task_pid(&alloc, "t")).unwrap()
        };
        let unrelated_task = task(&other, "exec");
        for delete_data_dir in [false, true] {
            let orphans = ["exec", "raw_exec"].map(|driver| task(&agent, driver));
            agent.kill();
            umount2(&agent.data().join("alloc"), MntFlags::MNT_DETACH).unwrap();
            if delete_data_dir { fs::remove_dir_all(agent.data()) } else { fs::rename(agent.data(), world.dir().join("moved")) }.unwrap();
            assert!(orphans.iter().all(ProcessId::is_running));
            agent.start();
            assert!(!orphans.iter().any(ProcessId::is_running), "deletes: {delete_data_dir}");
            assert!(unrelated_task.is_running());
        }
        fs::remove_dir_all(world.dir().join("moved")).unwrap();

        // An agent whose data directory was moved keeps its tasks when another agent starts at the old path.
        other.kill();
        agent.kill();
        umount2(&other.data().join("alloc"), MntFlags::MNT_DETACH).unwrap();
        fs::rename(other.data(), world.dir().join("moved")).unwrap();
        other.reconfigure(|c| c["data_dir"] = json!(world.dir().join("moved")));
        agent.reconfigure(|c| c["data_dir"] = json!(other.data()));
        other.start();
        agent.start();
        assert!(unrelated_task.is_running());
    });
}
