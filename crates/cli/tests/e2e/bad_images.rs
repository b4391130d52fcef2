//! Image pull failures: the task reports the reason, and other tasks on the node are unaffected.

use crate::{
    api::{event, events, id, text},
    images::{
        PORT, RealRegistry, failure, image, job, kept,
        registry::{Answer, Image, Layer, Registry},
    },
    job::web,
    restart::{assert_untouched, serve},
    world::world,
};
use serde_json::json;
use std::{fs, process::Command};

#[test]
fn what_cannot_be_pulled_is_told() {
    world(|world| {
        let registry = Registry::start();
        let agent = world.start_agent("n1");
        let missing = failure(&agent, &job("missing", &registry.name("no/such:v1")));
        assert!(missing.contains("does not exist in") && missing.contains("check its name and tag"), "{missing}");
        let other = Image { architecture: "s390x", ..image(world, "other") };
        registry.push("other", "v1", &other);
        let other = failure(&agent, &job("other", &registry.name("other:v1")));
        assert!(other.contains("it is for linux/s390x, but this node needs linux/"), "{other}");
        let changed = image(world, "changed");
        registry.push("changed", "v1", &changed);
        let top = floe_images::Digest::of(&changed.layers[1].packed);
        registry.put(&format!("/v2/changed/blobs/{top}"), vec![0; changed.layers[1].packed.len()]);
        let changed = failure(&agent, &job("changed", &registry.name("changed:v1")));
        assert!(changed.contains("but") && changed.contains("modified in transit"), "{changed}");
        registry.rule(|_, _| Some(Answer::status(503)));
        let busy = failure(&agent, &job("busy", &registry.name("other:v2")));
        assert!(busy.contains("status 503"), "{busy}");
        assert!(failure(&agent, &job("name", "No/Such")).contains("is not a valid image"));
        let command = failure(&agent, &job("port", "x").task(|t| t["Config"]["ports"] = json!(["http"])));
        assert!(command.contains("no port \"http\""), "{command}");
    });
}

#[test]
fn a_task_waits_for_a_registry_that_is_down() {
    world(|world| {
        let folder = world.dir().join("layout");
        image(world, "late").write_layout(&folder, "v1");
        let registry = RealRegistry::start(world);
        RealRegistry::push(world, &folder, "gzip", "late:v1");
        drop(registry);
        let agent = world.start_agent("n1");
        let neighbour = serve(&agent, &web("neighbour"));
        let job = job("late", &format!("127.0.0.1:{PORT}/late:v1")).restarts(1000, 100);
        agent.api().submit(&job);
        let waits = agent.api().wait("it is told", &job.path("/allocations"), |all| {
            all.as_array()?.iter().find(|a| events(a, "t").contains(&"Driver Failure".to_owned())).cloned()
        });
        let why = text(&event(&waits, "t", "Driver Failure")["DisplayMessage"]).to_owned();
        assert!(why.contains("registry 127.0.0.1:5000 cannot be reached for image 127.0.0.1:5000/late:v1: "), "{why}");
        assert!(why.contains("Connection refused"), "{why}");
        assert_untouched(&agent, &neighbour);
        let _registry = RealRegistry::start(world);
        assert_eq!(agent.api().wait_output(&id(&waits), "t", "hello"), "hello from late\n");
    });
}

#[test]
fn a_bomb_is_refused_by_what_it_claims_and_leaves_nothing() {
    world(|world| {
        let agent = world.start_agent("n1");
        let neighbour = serve(&agent, &web("neighbour"));
        let file = world.file("bomb", "");
        fs::File::options().write(true).open(&file).unwrap().set_len(floe_images::MAX_UNPACKED_BYTES + 1).unwrap();
        // The archive header is enough: the image must be rejected without waiting for the rest.
        let archive =
            Command::new("sh").args(["-c", "tar -cf - bomb 2>/dev/null | head -c 1024"]).current_dir(world.dir()).output().unwrap();
        fs::remove_file(file).unwrap();
        let registry = Registry::start();
        registry.push("bomb", "v1", &Image::new(vec![Layer::plain(archive.stdout)]));
        let why = failure(&agent, &job("bomb", &registry.name("bomb:v1")));
        assert!(why.contains("was refused: the unpacked image has more than 68719476736 bytes: possible decompression bomb"), "{why}");
        assert!(kept(&agent).is_empty(), "{:?}", kept(&agent));
        assert_untouched(&agent, &neighbour);
    });
}
