//! Image pull failures: the task reports the reason, and other tasks on the node are unaffected.

use crate::{
    api::{event, events, id, text},
    images::{
        REGISTRY_PORT, RealRegistry, driver_failure, image, job,
        registry::{Image, Layer, Registry, Response},
        store_entries,
    },
    job::web,
    restart::{assert_untouched, start_serving},
    world::world,
};
use serde_json::json;
use std::{fs, process::Command};

#[test]
fn pull_failures_are_reported() {
    world(|world| {
        let registry = Registry::start();
        let agent = world.start_agent("n1");
        let missing = driver_failure(&agent, &job("missing", &registry.name("no/such:v1")));
        assert!(missing.contains("does not exist in") && missing.contains("check its name and tag"), "{missing}");
        let other = Image { architecture: "s390x", ..image(world, "other") };
        registry.push("other", "v1", &other);
        let other = driver_failure(&agent, &job("other", &registry.name("other:v1")));
        assert!(other.contains("it is for linux/s390x, but this node needs linux/"), "{other}");
        let changed = image(world, "changed");
        registry.push("changed", "v1", &changed);
        let top = floe_images::Digest::of(&changed.layers[1].packed);
        registry.put(&format!("/v2/changed/blobs/{top}"), vec![0; changed.layers[1].packed.len()]);
        let changed = driver_failure(&agent, &job("changed", &registry.name("changed:v1")));
        assert!(changed.contains("but") && changed.contains("modified in transit"), "{changed}");
        registry.rule(|_, _| Some(Response::status(503)));
        let busy = driver_failure(&agent, &job("busy", &registry.name("other:v2")));
        assert!(busy.contains("status 503"), "{busy}");
        assert!(driver_failure(&agent, &job("name", "No/Such")).contains("is not a valid image"));
        let command =
            driver_failure(&agent, &job("port", "x").network("host").task(|t| t["Config"]["ports"] = json!(["${NOMAD_TASK_NAME}"])));
        assert!(command.contains("no port \"t\""), "{command}");
    });
}

#[test]
fn a_task_waits_for_a_registry_that_is_down() {
    world(|world| {
        let dir = world.dir().join("layout");
        image(world, "late").write_layout(&dir, "v1");
        let registry = RealRegistry::start(world);
        RealRegistry::push(world, &dir, "gzip", "late:v1");
        drop(registry);
        let agent = world.start_agent("n1");
        let neighbour = start_serving(&agent, &web("neighbour"));
        let job = job("late", &format!("127.0.0.1:{REGISTRY_PORT}/late:v1")).restarts(1000, 100);
        agent.api().submit(&job);
        let waiting = agent.api().wait("the failure is reported", &job.path("/allocations"), |all| {
            all.as_array()?.iter().find(|a| events(a, "t").contains(&"Driver Failure".to_owned())).cloned()
        });
        let message = text(&event(&waiting, "t", "Driver Failure")["DisplayMessage"]).to_owned();
        assert!(message.contains("registry 127.0.0.1:5000 cannot be reached for image 127.0.0.1:5000/late:v1: "), "{message}");
        assert!(message.contains("Connection refused"), "{message}");
        assert_untouched(&agent, &neighbour);
        let _registry = RealRegistry::start(world);
        assert_eq!(agent.api().wait_output(&id(&waiting), "t", "hello"), "hello from late\n");
    });
}

#[test]
fn decompression_bomb_is_rejected_by_declared_size_and_cleaned_up() {
    world(|world| {
        let agent = world.start_agent("n1");
        let neighbour = start_serving(&agent, &web("neighbour"));
        let file = world.file("bomb", "");
        fs::File::options().write(true).open(&file).unwrap().set_len(floe_images::MAX_UNPACKED_BYTES + 1).unwrap();
        // The archive header is enough: the image must be rejected without waiting for the rest.
        let archive =
            Command::new("sh").args(["-c", "tar -cf - bomb 2>/dev/null | head -c 1024"]).current_dir(world.dir()).output().unwrap();
        fs::remove_file(file).unwrap();
        let registry = Registry::start();
        registry.push("bomb", "v1", &Image::new(vec![Layer::plain(archive.stdout)]));
        let message = driver_failure(&agent, &job("bomb", &registry.name("bomb:v1")));
        assert!(
            message.contains("was refused: the unpacked image has more than 68719476736 bytes: possible decompression bomb"),
            "{message}"
        );
        assert!(store_entries(&agent).is_empty(), "{:?}", store_entries(&agent));
        assert_untouched(&agent, &neighbour);
    });
}
