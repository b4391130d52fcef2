//! The `os.nixos.*` attributes, derived from the system symlinks of a NixOS machine.

use crate::world::world;
use floe_api::nixos::{GENERATION, REBOOT_REQUIRED, Systems, VERSION};
use std::{fs, os::unix::fs::symlink, path::Path};

fn link(target: impl AsRef<Path>, path: &Path) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    let _ = fs::remove_file(path);
    symlink(target, path).unwrap();
}

fn system(root: &Path, name: &str, kernel: &str) {
    link(kernel, &root.join(name).join("kernel"));
    fs::write(root.join(name).join("nixos-version"), name).unwrap();
}

#[test]
fn generation_and_reboot_follow_the_profile() {
    let root = tempfile::tempdir().unwrap();
    let (root, profiles) = (root.path(), root.path().join("nix/var/nix/profiles"));
    assert!(Systems::read(root).is_none());
    [("a", "k1"), ("b", "k1"), ("c", "k2")].iter().for_each(|(name, kernel)| system(root, name, kernel));
    link(root.join("a"), &root.join("run/booted-system"));
    let add = |number: u8, name: &str| link(root.join(name), &profiles.join(format!("system-{number}-link")));
    let state = |current: &str, default: u8| {
        link(root.join(current), &root.join("run/current-system"));
        link(format!("system-{default}-link"), &profiles.join("system"));
        let systems = Systems::read(root).unwrap();
        let attributes = systems.attributes();
        format!(
            "{} {} {}",
            attributes.get(GENERATION).map_or("-", String::as_str),
            attributes[REBOOT_REQUIRED],
            systems.is_newly_switched()
        )
    };
    add(9, "a");
    assert_eq!([state("a", 9), state("b", 9)], ["9 false false", "- false false"]);
    add(10, "b");
    assert_eq!(state("b", 10), "10 false true");
    add(11, "c");
    assert_eq!([state("b", 11), state("c", 11), state("b", 10)], ["10 true false", "11 true true", "10 false false"]);
    for (params, expected) in [("quiet", "10 false false"), ("quiet panic=10", "10 true false")] {
        fs::write(root.join("a/kernel-params"), "quiet").unwrap();
        fs::write(root.join("b/kernel-params"), params).unwrap();
        assert_eq!(state("b", 10), expected);
    }
}

#[test]
fn node_reports_a_nixos_switch_without_a_restart() {
    world(|world| {
        [("old", "k1"), ("new", "k2")].iter().for_each(|(name, kernel)| system(world.dir(), name, kernel));
        ["/run/booted-system", "/run/current-system"].iter().for_each(|path| link(world.dir().join("old"), Path::new(path)));
        let agent = world.start_agent("n1");
        let status = || world.floe(&["node", "status", "n1"]).ok().split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(status().contains("NixOS = old Generation = - Reboot Required = false"), "{}", status());
        link(world.dir().join("new"), Path::new("/run/current-system"));
        crate::world::eventually("the node reports the switch", || {
            status().contains("NixOS = new Generation = - Reboot Required = true").then_some(())
        });
        assert_eq!(agent.api().get("/v1/agent/members")["Members"][0]["Tags"][VERSION], "new");
        ["/run/booted-system", "/run/current-system"].iter().for_each(|path| fs::remove_file(path).unwrap());
    });
}
