//! Task secrets directories: in memory, size-limited, removed with their allocation, and recreated after a reboot.

use crate::{
    agent::Agent,
    api::text,
    job::{batch, service},
    world::{eventually, world},
};
use nix::{
    mount::{MntFlags, umount2},
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;
use std::{
    fs,
    path::{Path, PathBuf},
};

/// Returns the mount point and file system type of each mount at or below `dir`.
fn mounts(dir: &Path) -> Vec<(PathBuf, String)> {
    let all = fs::read_to_string("/proc/thread-self/mountinfo").unwrap();
    let parse = |line: &str| Some((PathBuf::from(line.split(' ').nth(4)?), line.split(" - ").nth(1)?.split(' ').next()?.to_owned()));
    all.lines().filter_map(parse).filter(|(point, _)| point.starts_with(dir)).collect()
}

fn secrets_dir(agent: &Agent, alloc: &str) -> PathBuf {
    agent.data().canonicalize().unwrap().join("alloc").join(alloc).join("t/secrets")
}

#[test]
fn secrets_are_on_a_bounded_tmpfs_and_removed_with_the_allocation() {
    world(|world| {
        let agent = world.start_agent("n1");
        let script = "cat /secrets/key; head -c 900000 /dev/zero > /secrets/a && echo fits; head -c 400000 /dev/zero > /secrets/b || echo full; \
                      cp /bin/true /secrets/true 2>/dev/null; rm /secrets/a /secrets/b; cp /usr/bin/busybox /local/true; echo run; exec sleep 10000";
        let job = service("keeps", script).template("the key\n", "secrets/key");
        let alloc = agent.api().run_one(&job);
        assert_eq!(agent.api().wait_output(&alloc, "t", "run"), "the key\nfits\nfull\nrun\n");
        let secrets_path = secrets_dir(&agent, &alloc);
        let found = mounts(agent.data());
        assert!(found.contains(&(secrets_path.clone(), "tmpfs".to_owned())), "{found:?}");
        assert_eq!(fs::read_to_string(secrets_path.join("key")).unwrap(), "the key\n");
        // The mount is invisible to other tasks' shims and containers.
        let other = agent.api().run_one(&service("other", "grep floe-secrets /proc/self/mountinfo; echo looked; exec sleep 10000"));
        let seen = agent.api().wait_output(&other, "t", "looked");
        assert_eq!(seen.matches("floe-secrets").count(), 1, "expected only the task's own mount: {seen}");
        let shim = fs::read_to_string(format!("/proc/{}/stat", agent.task_pid(&other, "t"))).unwrap();
        let parent = shim.rsplit(") ").next().unwrap().split(' ').nth(1).unwrap();
        let shim_mounts = fs::read_to_string(format!("/proc/{parent}/mountinfo")).unwrap();
        assert!(!shim_mounts.contains(secrets_path.to_str().unwrap()), "{shim_mounts}");

        // The secrets survive a task restart and an agent restart.
        world.floe(&["alloc", "restart", &alloc]).ok();
        eventually("the task runs again", || agent.api().logs(&alloc, "t", "stdout").matches("run\n").nth(1).map(drop));
        agent.kill();
        agent.start();
        agent.api().wait_status(&alloc, "running");
        assert_eq!(fs::read_to_string(secrets_path.join("key")).unwrap(), "the key\n");
        agent.api().stop(&job);
        agent.api().wait_status(&alloc, "complete");
        eventually("the secrets are gone", || (!mounts(agent.data()).iter().any(|(point, _)| *point == secrets_path)).then_some(()));
        assert_eq!(fs::read_dir(&secrets_path).map(Iterator::count).unwrap_or(0), 0);
    });
}

#[test]
fn secrets_are_rendered_again_after_a_reboot() {
    world(|world| {
        let agent = world.start_agent("n1");
        let script = "cat /secrets/key; cat /local/conf; echo changed > /local/conf; echo up; exec sleep 10000";
        let job = service("boots", script).template("the key\n", "secrets/key").template("conf\n", "local/conf").restarts(10, 1);
        let job = job.task(|t| t["User"] = "root".into());
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "up");
        // Simulate a reboot: no processes and no mounts.
        let pid = agent.task_pid(&alloc, "t");
        agent.kill();
        kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
        eventually("the task is gone", || (!Path::new(&format!("/proc/{pid}")).exists()).then_some(()));
        umount2(&secrets_dir(&agent, &alloc), MntFlags::MNT_DETACH).unwrap();
        umount2(&agent.data().canonicalize().unwrap().join("alloc"), MntFlags::MNT_DETACH).unwrap();
        assert_eq!(mounts(agent.data()), []);
        agent.start();
        let output = eventually("the task runs again", || {
            let output = agent.api().logs(&alloc, "t", "stdout");
            (output.matches("up\n").count() == 2).then_some(output)
        });
        assert_eq!(output, "the key\nconf\nup\nthe key\nchanged\nup\n", "the task's own change is preserved");
    });
}

#[test]
fn raw_exec_secrets_are_on_tmpfs_too() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["client"]["raw_exec"] = true.into()).start();
        let job = batch("raw", "cat \"$NOMAD_SECRETS_DIR/key\"; stat -f -c %T \"$NOMAD_SECRETS_DIR\"")
            .driver("raw_exec")
            .template("key\n", "secrets/key");
        let alloc = agent.api().run_one(&job);
        assert_eq!(agent.api().wait_output(&alloc, "t", "tmpfs"), "key\ntmpfs\n");
        let done = agent.api().wait_status(&alloc, "complete");
        assert_eq!(text(&done["ClientStatus"]), "complete");
        agent.api().stop(&job);
        assert!(agent.terminate().success());
        // With no running tasks, the agent leaves no mounts behind.
        assert_eq!(mounts(agent.data()), []);
        agent.start();
    });
}

#[test]
fn secrets_mb_sets_the_size_limit() {
    world(|world| {
        let agent = world.start_agent("n1");
        let script =
            "head -c 3000000 /dev/zero > /secrets/a && echo fits; head -c 2000000 /dev/zero > /secrets/b || echo full; exec sleep 10000";
        let alloc = agent.api().run_one(&service("large", script).task(|t| t["Resources"]["SecretsMB"] = json!(4)));
        assert_eq!(agent.api().wait_output(&alloc, "t", "full"), "fits\nfull\n");
    });
}
