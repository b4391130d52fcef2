//! `floe cluster add`, and the refusals of `apply` that need no build. `ssh` replays what a Debian VM with three NVMe disks reported; the
//! third disk has an array named `root`. The scenario `install` covers real SSH and the installation.

use crate::{
    command::{Outcome, run},
    sshd::Sshd,
    world::{World, world},
};
use serde_json::json;
use std::{fs, os::unix::fs::PermissionsExt};

const DISK: &str = "/dev/disk/by-id/nvme-QEMU_NVMe_Ctrl_";

fn cluster(world: &World, arguments: &str) -> Outcome {
    let mut command = world.command(&["cluster"].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>());
    command.current_dir(world.dir()).env("HOME", world.dir()).env("PATH", format!("{}/bin:/usr/bin:/bin", world.dir().display()));
    run(command)
}

fn init(world: &World, flags: &str) {
    world.file("machine", include_str!("rescue-system.txt"));
    for (name, script) in [("bin/ssh", "cat ~/machine"), ("bin/nix", "[ $3 = eval ] && cat ~/requirements")] {
        fs::set_permissions(world.file(name, format!("#!/bin/sh\n{script}\n")), fs::Permissions::from_mode(0o755)).unwrap();
    }
    world.file(".ssh/id_ed25519.pub", "ssh-ed25519 AAAAC3Nza me");
    cluster(world, &format!("init -floe git+file:///src/floe {flags} site")).ok();
}

fn inventory(world: &World) -> String {
    fs::read_to_string(world.dir().join("site/hosts.nix")).unwrap()
}

#[test]
fn a_machine_replaces_the_examples_once_its_entry_is_valid() {
    world(|world| {
        init(world, "-template hetzner -secrets agenix");
        let (before, add) = (inventory(world), "add n1.invalid site -disk /dev/nvme1n1");
        cluster(world, "add n1.invalid site").fails(1, &["choose with -disk", "third (2048 MiB, QEMU NVMe Ctrl): linux_raid_member"]);
        cluster(world, "add n1.invalid:22 site").fails(1, &["is not USER@HOST"]);
        cluster(world, &format!("{add} -name N_1")).fails(1, &["a host name may contain"]);
        cluster(world, &format!("{add} -role server -ingress")).fails(1, &["is for hosts that run tasks"]);
        assert!(cluster(world, &format!("{add} -dry-run")).ok().contains("recipient = \"ssh-ed25519 "));
        let dedicated = cluster(world, &format!("{add} -disk /dev/nvme0n1 -kind dedicated -dry-run"));
        assert!(dedicated.stderr.contains("before you apply: hosts.n1.hetzner.ipv6: is missing"), "{}", dedicated.stderr);
        assert_eq!(inventory(world), before);

        cluster(world, add).ok();
        let after = inventory(world);
        assert!(after.contains(&format!("\n      hetzner.disks = [ \"{DISK}second\" ];\n")) && !after.contains("control-1"), "{after}");
        assert_eq!(after.split("  hosts = {").next(), before.split("  hosts = {").next());
        cluster(world, "check site").ok();
        cluster(world, add).fails(1, &["is already in site/hosts.nix, as n1"]);
        world.file("requirements", json!({ "system": "x86_64-linux", "disks": [{ "device": format!("{DISK}second") }] }).to_string());
        world.file("machine", include_str!("rescue-system.txt").replace("ssh-ed25519 AAAA", "ssh-ed25519 BBBB"));
        cluster(world, "apply site").fails(1, &["n1: the machine could not decrypt its secrets"]);
        cluster(world, "add n2.invalid site -address 10.0.2.16").fails(1, &["with -ip"]);
        world.file("site/cloud.nix", r#"{ disko.devices.disk.main.device = "/dev/sda"; }"#);
        let second = cluster(world, "add n2.invalid site -disk /dev/nvme1n1 -ip 10.0.2.16 -role both");
        assert!(second.stderr.contains("before you apply: hosts: 2 are servers"), "{}", second.stderr);
        assert!(second.stderr.contains("check 10.0.2.16") && second.stderr.contains("update cloud.nix"), "{}", second.stderr);
        assert!(inventory(world).contains("n2 = {"));
    });
}

#[test]
fn hosts_that_may_be_real_or_are_computed_stay() {
    world(|world| {
        init(world, "-template default");
        world.file("site/flake.lock", "{}");
        assert!(cluster(world, "add n1.invalid site").stderr.contains("write hardware/n1.nix"));
        assert!(cluster(world, "check site").ok().contains("3 servers, 1 may fail; 4 clients"));

        let computed = r#"{ lib }: { cluster.name = "site"; hosts = lib.mapAttrs (_: address: { inherit address; role = "both"; }) { a = "10.0.0.1"; }; }"#;
        world.file("site/hosts.nix", computed);
        let outcome = cluster(world, "add n1.invalid site");
        assert!(outcome.stderr.contains("add this entry yourself"), "{}", outcome.stderr);
        assert!(outcome.ok().starts_with("n1 = {\n  address = \"10.0.2.15\";"));
        assert_eq!(inventory(world), computed);
    });
}

#[test]
fn apply_names_placeholders_and_foreign_arrays_before_it_builds() {
    world(|world| {
        init(world, "-template hetzner");
        assert!(cluster(world, "check site").stderr.contains("hosts.worker-1.hetzner.ipv6: 2001:db8:1::1 is a placeholder"));
        cluster(world, "apply site -installer site").fails(1, &["it is not a file"]);
        cluster(world, "apply site -installer machine").fails(1, &["it is not executable"]);
        let apply = |disks: [String; 2]| {
            let disks = disks.map(|device| json!({ "device": device }));
            world.file("requirements", json!({ "system": "x86_64-linux", "arrays": ["root"], "disks": disks }).to_string());
            cluster(world, "apply site -yes -erase worker-1")
        };
        apply(["FIRST", "SECOND"].map(|n| format!("/dev/disk/by-id/nvme-REPLACE-WITH-{n}-DISK")))
            .fails(1, &["FIRST-DISK is a placeholder", "SECOND-DISK is a placeholder", "worker-1: hetzner.ipv6", "no host was changed"]);
        apply(["first", "second"].map(|n| format!("{DISK}{n}"))).fails(1, &["third belongs to an array named root", "the same machine as"]);
    });
}

#[test]
fn add_names_the_addresses_for_dns() {
    world(|world| {
        init(world, "-template hetzner");
        let public = "@@ addresses\n3: eth1 inet 203.0.113.10/32\n3: eth1 inet6 3fff:0:0:1::2/64";
        world.file("machine", include_str!("rescue-system.txt").replace("@@ addresses", public));
        cluster(world, "add -ingress n1.invalid site -disk /dev/nvme1n1").fails(0, &["n1 serves: A 203.0.113.10, AAAA 3fff:0:0:1::2"]);
    });
}

#[test]
fn hosts_at_public_addresses_get_wireguard() {
    world(|world| {
        init(world, "-template hetzner");
        for number in [1, 2] {
            cluster(world, &format!("add n{number}.invalid site -disk /dev/nvme1n1 -ip 198.18.0.{number}")).ok();
            assert!(inventory(world).contains(&format!("wireguard.address = \"10.90.0.{number}\";")), "{}", inventory(world));
        }
        let keys = run(world.program("sh", &["-c", &format!("cat {}/.floe-secrets/*/n[12].wireguard-key", world.dir().display())])).ok();
        assert_eq!(keys.lines().filter(|key| key.len() == 44 && !inventory(world).contains(key)).count(), 2);
        let without: String = inventory(world).split_inclusive('\n').filter(|line| !line.contains("wireguard.")).collect();
        world.file("site/hosts.nix", without);
        cluster(world, "add n3.invalid site -disk /dev/nvme1n1 -ip 198.18.0.3").fails(1, &["unencrypted"]);
    });
}

#[test]
fn a_build_host_needs_memory_or_a_binary_cache() {
    world(|world| {
        init(world, "-template hetzner");
        cluster(world, "add n1.invalid site -disk /dev/nvme1n1").ok();
        let disks = json!([{ "device": format!("{DISK}second") }]);
        world.file("requirements", json!({ "system": "x86_64-linux", "disks": disks, "substituters": ["file:///cache"] }).to_string());
        let apply = || cluster(world, "apply site -dry-run -build-host n1");
        apply().fails(1, &["n1: it has 1.8 GiB of memory", "its disk layout gives", "no host was changed"]);
        world.file("bin/nix", "#!/bin/sh\ncat ~/requirements\n");
        assert!(!apply().stderr.contains("of memory"));
    });
}

#[test]
fn the_key_that_logs_in_must_be_authorized() {
    world(|world| {
        init(world, "-template hetzner");
        let dir = world.dir().display();
        let _sshd = Sshd::start_with(world, "n1", &format!("ForceCommand cat {dir}/machine"));
        fs::copy(format!("{dir}/ssh/bin/ssh"), format!("{dir}/bin/ssh")).unwrap();
        let named = format!("SSH key \"{dir}/ssh/user\"");
        cluster(world, "add n1 site -disk /dev/nvme1n1").fails(0, &[&named, "cluster.sshKeys"]);
        let apply = |key: &str, has_other_logins: bool| {
            let key = fs::read_to_string(format!("{dir}/ssh/{key}.pub")).unwrap();
            let keys = json!({ "root": ["no key", format!("no-pty {key}")] });
            world.file("requirements", json!({ "loginKeys": keys, "hasOtherLogins": has_other_logins }).to_string());
            cluster(world, "apply site -dry-run").stderr
        };
        run(world.program("ssh-keygen", &["-q", "-t", "ed25519", "-N", "", "-f", &format!("{dir}/ssh/old")])).ok();
        assert!(apply("old", false).contains(&format!("- n1: the installed system would not accept the {named}")));
        assert!(apply("host", false).contains(&named));
        assert!(apply("old", true).contains("n1: your SSH key was not found in cluster.sshKeys"));
        assert!(!apply("user", false).contains("SSH key"));
    });
}
