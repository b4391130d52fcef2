//! The directories that an image declares with `VOLUME`, and that the job does not mount.

use crate::{
    agent::Agent,
    images::{self, registry::Registry},
    job::Job,
    world::{World, eventually, world},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::symlink, path::Path};

/// Pushes an image with files in `/srv/site` and `/srv/linked`, and with `/link` pointing to the latter.
fn push(world: &World, registry: &Registry, version: &str, volumes: &[&str]) {
    let root = world.dir().join(version);
    for dir in ["srv/site", "srv/linked"] {
        fs::create_dir_all(root.join(dir)).unwrap();
        fs::write(root.join(dir).join("seed"), "seed").unwrap();
        fs::write(root.join(dir).join("runs"), "image").unwrap();
    }
    symlink("/srv/linked", root.join("link")).unwrap();
    let mut image = images::image(world, version);
    image.layers.push(images::layer(&root));
    image.run["Volumes"] = volumes.iter().map(|path| (*path, json!({}))).collect::<Value>();
    registry.push("app", "v1", &image);
}

/// At each start, the task adds a `+` to a file in each of `dirs`, and prints those files in one line.
fn counting_job(registry: &Registry, dirs: &str) -> Job {
    let script = format!(
        "echo $(for d in {dirs}; do echo -n + >>$d/runs; cat $d/runs; echo; done; cat /srv/site/seed); \
         busybox rm -f /srv/site/seed; echo END; exec sleep 10000"
    );
    images::job("app", &registry.name("app:v1")).restarts(5, 1).task(|t| t["Config"]["args"] = json!([script]))
}

fn output_of_run(agent: &Agent, alloc: &str, run: usize) -> String {
    agent.api().wait_output(alloc, "t", "END");
    let line = eventually("the task starts again", || {
        Some(agent.api().logs(alloc, "t", "stdout").split_inclusive("\nEND\n").nth(run)?.strip_suffix("\nEND\n")?.to_owned())
    });
    agent.api().wait_alloc(alloc, "is reported", |a| a["TaskStates"]["t"]["State"] == "running" && a["TaskStates"]["t"]["Restarts"] == run);
    line
}

/// With `FLOE_OLDER_BUILD`, that build starts the task.
#[test]
fn volumes_survive_restarts_and_reboots_and_other_changes_do_not() {
    world(|world| {
        let (registry, agent) = (Registry::start(), world.agent("n1").older_build().start());
        push(world, &registry, "one", &["/", "/db", "/db/", "/db/wal", "/link", "/srv/site"]);
        let job = counting_job(&registry, "/db /db/wal /link /srv/site /anonymous /srv /")
            .task(|t| t["Config"]["mount"] = json!([{ "type": "volume", "target": "/anonymous" }]));
        let alloc = agent.api().run_one(&job);
        assert_eq!(output_of_run(&agent, &alloc, 0), "+ + image+ image+ + + + seed");
        assert!(agent.terminate().success());
        agent.upgrade();
        agent.start();
        world.floe(&["alloc", "restart", &alloc]).ok();
        assert_eq!(output_of_run(&agent, &alloc, 1), "++ ++ image++ image++ ++ + +");

        let task = agent.task_pid(&alloc, "t");
        agent.kill();
        kill(agent.shim_pid(&alloc, "t"), Signal::SIGKILL).unwrap();
        eventually("the task is gone", || (!Path::new(&format!("/proc/{task}")).exists()).then_some(()));
        agent.start();
        assert_eq!(output_of_run(&agent, &alloc, 2), "+++ +++ image+++ image+++ +++ + +");
    });
}

#[test]
fn data_stays_at_its_path_when_a_restart_pulls_an_image_with_other_volumes() {
    world(|world| {
        let (registry, agent) = (Registry::start(), world.start_agent("n1"));
        push(world, &registry, "one", &["/db", "/mounted"]);
        let job = counting_job(&registry, "/cache /db").task(|t| {
            t["Config"]["force_pull"] = json!(true);
            t["Config"]["volumes"] = json!(["local:/mounted"]);
        });
        let alloc = agent.api().run_one(&job);
        assert_eq!(output_of_run(&agent, &alloc, 0), "+ seed");
        push(world, &registry, "two", &["/cache", "/db", "/mounted"]);
        kill(Pid::from_raw(agent.task_pid(&alloc, "t")), Signal::SIGKILL).unwrap();
        assert_eq!(output_of_run(&agent, &alloc, 1), "+ ++ seed");
        let events = agent.api().alloc(&alloc)["TaskStates"]["t"]["Events"].to_string();
        assert!(events.contains("VOLUME /db is lost when this allocation is replaced"), "{events}");
    });
}

#[test]
fn symlinks_in_place_of_kept_directories_are_not_followed() {
    world(|world| {
        let (registry, agent) = (Registry::start(), world.start_agent("n1"));
        push(world, &registry, "one", &["/db", "/srv/site"]);
        let alloc = agent.api().run_one(&counting_job(&registry, "/db"));
        assert_eq!(output_of_run(&agent, &alloc, 0), "+ seed");
        let (scratch, outside) = (agent.data().join("alloc").join(&alloc).join("t/image"), world.dir().join("outside"));
        fs::create_dir(&outside).unwrap();
        fs::write(outside.join("runs"), "outside").unwrap();
        for name in ["upper", "volume0"] {
            fs::rename(scratch.join(name), scratch.join(format!("old-{name}"))).unwrap();
            symlink(&outside, scratch.join(name)).unwrap();
        }
        world.floe(&["alloc", "restart", &alloc]).ok();
        assert_eq!(output_of_run(&agent, &alloc, 1), "+ seed");
        assert_eq!(fs::read_to_string(outside.join("runs")).unwrap(), "outside");
    });
}
