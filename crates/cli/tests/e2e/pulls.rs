//! Pulls finish: on a small disk, from a slow registry, and for a migration.

use crate::{
    command::Outcome,
    full_disk::SmallDisk,
    images::{
        image, layer,
        registry::{Gate, Registry, Response},
    },
    world::{World, eventually, unmount, world},
};
use std::{fs, sync::Arc, thread, time::Duration};

/// In `jobs`, `run` makes a task of a script.
fn deploy(world: &World, image: &str, jobs: &str) -> Outcome {
    let text = format!(
        r#"let run = script: {{ driver = "docker"; config = {{ image = "{image}"; init = true; args = [ script ]; }}; }}; in {{
          job.web.update.min_healthy_time = "1s"; job.web.group.g.task.t = run "exec sleep 999"; {jobs} }}"#
    );
    world.floe(&["deploy", world.file("jobs.nix", text).to_str().unwrap()])
}

#[test]
fn unused_images_make_room_and_go_at_system_gc() {
    world(|world| {
        let disk = SmallDisk::with_options(world, "n1.data/client/images", "size=16m");
        let registry = Registry::start();
        let agent = world.start_agent("n1");
        let count = |dir| fs::read_dir(disk.0.join(dir)).unwrap().count();
        let base = image(world, "base");
        for version in 1..=3_u8 {
            let file = world.file("large/file", "");
            fs::write(&file, vec![version; 5 << 20]).unwrap();
            let mut large = base.clone();
            large.layers.push(layer(file.parent().unwrap()));
            registry.push("web", &version.to_string(), &large);
            let outcome = deploy(world, &registry.name(&format!("web:{version}")), "");
            assert!(outcome.stderr.contains("killed above 300 MiB: web/t"), "{}", outcome.stderr);
            assert!(!outcome.ok().contains("No space left"));
            eventually("the old image is unused", || (count("users") == 1).then_some(()));
        }
        assert_eq!(count("images"), 2);
        world.floe(&["system", "gc"]).ok();
        eventually("only the running image is left", || (count("images") == 1).then_some(()));
        agent.api().stop_all_jobs();
        assert!(agent.terminate().success());
        unmount(&disk.0);
    });
}

#[test]
fn a_failed_pull_is_not_a_run_of_the_migration() {
    world(|world| {
        let registry = Registry::start();
        registry.push("web", "1", &image(world, "web"));
        registry.rule(|request, attempt| (attempt == 0 && request.path.contains("/manifests/")).then(|| Response::status(418)));
        let _agent = world.start_agent("n1");
        let jobs = r#"job.web.depends_on.job = "migrate"; job.migrate = { type = "batch"; group.g.restart.attempts = 0;
          group.g.task.t = run "busybox chmod o+w /dev/stdout && busybox chown 999 /dev/stderr && echo ran-$((1 + 1))"; };"#;
        assert_eq!(deploy(world, &registry.name("web:1"), jobs).ok().matches("ran-2").count(), 1);
    });
}

mod slow {
    use super::*;

    #[test]
    fn a_pull_outlasts_the_deadlines() {
        world(|world| {
            let registry = Registry::start();
            registry.push("web", "1", &image(world, "web"));
            let gate = Arc::new(Gate::default());
            let held = gate.clone();
            let serving = registry.clone();
            registry.rule(move |request, _| {
                request.path.contains("/blobs/").then(|| Response { gate: Some(held.clone()), ..serving.content(request) })
            });
            let _agent = world.start_agent("n1");
            thread::spawn(move || {
                gate.wait_for_waiter();
                thread::sleep(Duration::from_secs(55));
                gate.open();
            });
            deploy(world, &registry.name("web:1"), r#"job.web.group.g.update = { healthy_deadline = "44s"; progress_deadline = "45s"; };"#)
                .ok();
        });
    }
}
