//! The host's health as problems, and the advice of `floe doctor`. sysfs and systemd are fakes; the bus is real.

use super::{
    receivers::{Webhook, secret_file},
    wait_message,
};
use crate::{
    agent::Agent,
    api::text,
    command::Running,
    world::{BindMount, World, eventually, world},
};
use futures::StreamExt;
use serde_json::{Value, json};
use std::{fs, os::unix::fs::symlink, path::PathBuf};

const HOST_KINDS: [&str; 5] = ["nixpkgs-outdated", "raid-degraded", "raid-rebuilding", "reboot-required", "unit-failed"];

/// Responds as systemd, with the failed units that `file` lists, until the bus stops.
#[tokio::main(flavor = "current_thread")]
async fn fake_systemd(address: String, file: PathBuf) {
    let bus = zbus::connection::Builder::address(address.as_str()).build().await.unwrap();
    let mut calls = zbus::MessageStream::from(&bus);
    bus.request_name("org.freedesktop.systemd1").await.unwrap();
    while let Some(Ok(call)) = calls.next().await {
        if call.header().member().is_some_and(|member| member.as_str() == "ListUnitsFiltered") {
            assert_eq!(call.body().deserialize::<Vec<String>>().unwrap(), ["failed"]);
            let (names, path) = (fs::read_to_string(&file).unwrap(), || zbus::ObjectPath::try_from("/").unwrap());
            let units: Vec<_> = names.lines().map(|name| (name, "", "loaded", "failed", "failed", "", path(), 0_u32, "", path())).collect();
            bus.reply(&call.header(), &units).await.unwrap();
        }
    }
}

/// Writes the sysfs files of a mirror with two slots.
fn set_array(world: &World, name: &str, degraded: u8, disks: &[(&str, &str)]) {
    for (disk, state) in disks {
        world.file(&format!("block/{name}/md/dev-{disk}/state"), format!("{state}\n"));
    }
    world.file(&format!("block/{name}/md/raid_disks"), "2\n");
    world.file(&format!("block/{name}/md/degraded"), format!("{degraded}\n"));
}

/// Waits until the problems of hosts are exactly the expected ones.
fn wait_problems(server: &Agent, expected: &[&str]) {
    server.api().wait(&format!("the problems are {expected:?}"), "/v1/problems", |open| {
        let of_hosts = open.as_array()?.iter().filter(|problem| HOST_KINDS.contains(&text(&problem["Kind"])));
        let mut found: Vec<_> = of_hosts.map(|problem| format!("{} {}", text(&problem["Kind"]), text(&problem["ObjectName"]))).collect();
        found.sort();
        (found == expected).then_some(())
    });
}

/// Runs `floe doctor`, and returns its checks and the names of its advice. Only the checks may decide the exit code.
fn doctor(world: &World) -> (String, Vec<String>) {
    let outcome = world.floe(&["doctor", "-json"]);
    let report: Value = serde_json::from_str(&outcome.stdout).unwrap();
    let has_failed = report["Checks"].as_array().unwrap().iter().any(|check| check["Status"] == "failed");
    assert_eq!(outcome.code, Some(if has_failed { 2 } else { 0 }), "{report}");
    (report["Checks"].to_string(), report["Advice"].as_array().unwrap().iter().map(|advice| text(&advice["Name"]).to_owned()).collect())
}

mod slow {
    use super::*;

    #[test]
    fn faults_of_a_server_and_a_node_are_notified_and_resolve() {
        world(|world| {
            fs::create_dir_all("/run/systemd/system").unwrap();
            let address = format!("unix:path={}", world.dir().join("bus").display());
            let bus = Running::start(world.program("dbus-daemon", &["--session", "--print-address", "--address", &address]));
            bus.wait_for("unix:");
            let set_units = |count: u8| world.file("units", (1..=count).map(|n| format!("u{n:02}.service\n")).collect::<String>());
            let (env, units) = ([("DBUS_SYSTEM_BUS_ADDRESS", address.clone())], set_units(21));
            std::thread::spawn(move || fake_systemd(address, units));
            for (system, params) in [("booted", "quiet"), ("current", "panic=10")] {
                world.file(&format!("{system}/nixos-version"), "23.05.20230601.abcdef0");
                world.file(&format!("{system}/kernel-params"), params);
                symlink(world.dir().join(system), format!("/run/{system}-system")).unwrap();
            }
            set_array(world, "md0", 0, &[("sda1", "in_sync"), ("sdb1", "in_sync")]);
            world.file("block/md0/md/sync_action", "resync\n");
            set_array(world, "md1", 1, &[("sda2", "in_sync"), ("sdb2", "faulty,write_error")]);
            set_array(world, "md2", 1, &[("sda3", "in_sync")]);
            world.file("block/sda/size", "1\n");
            let _sysfs = BindMount::new(&world.dir().join("block"), "/sys/block");
            let webhook = Webhook::start();
            let notifications =
                json!({ "delay": "2s", "webhook": { "phone": { "url": webhook.url("/phone"), "min_severity": "critical" } } });
            let server = world.agent("s").server_only().env(&env).set(|c| c["notifications"] = notifications).start();
            let _node = world.agent("n").client_of(&server).env(&env).start();

            let (old, units) = (["nixpkgs-outdated hosts"], ["unit-failed n", "unit-failed s"]);
            wait_problems(
                &server,
                &[&old[..], &["raid-degraded n", "raid-degraded s", "reboot-required n", "reboot-required s"], &units].concat(),
            );
            for host in ["s", "n"] {
                let message = wait_message(&webhook, "/phone", &format!("A RAID array of {host} is degraded")).to_string();
                let causes = ["md1 lacks 1 of its 2 disks, sdb2 has failed.", "md2 lacks 1 of its 2 disks."];
                assert!(causes.iter().all(|cause| message.contains(cause)) && !message.contains("md0"), "{message}");
            }
            let problems = || world.floe(&["problems"]).stdout;
            assert!(["u20.service, and more.", "security updates: n, s."].iter().all(|part| problems().contains(part)), "{}", problems());
            assert!(doctor(world).0.contains("is degraded"));

            set_array(world, "md1", 1, &[("sdb2", "spare")]);
            set_array(world, "md2", 0, &[("sdb3", "in_sync")]);
            set_units(20);
            world.file("booted/kernel-params", "panic=10");
            wait_problems(&server, &[&old[..], &["raid-rebuilding n", "raid-rebuilding s"], &units].concat());
            eventually("all units are listed", || problems().contains("u20.service.").then_some(()));
            let (checks, advice) = doctor(world);
            assert!(["RAID", "systemd unit", "nixpkgs"].iter().all(|part| !checks.contains(part)), "{checks}");
            assert_eq!(advice.iter().filter(|name| HOST_KINDS.contains(&name.as_str())).count(), 5, "{advice:?}");

            set_array(world, "md1", 0, &[("sdb2", "in_sync")]);
            set_units(0);
            world.file("current/nixos-version", "99.05.20990601.abcdef0");
            wait_problems(&server, &[]);
            let is_recovery = |message: &Value| text(&message["Title"]).contains("Resolved: A RAID array");
            eventually("the recovery is notified", || webhook.messages("/phone").into_iter().find(is_recovery));
            ["/run/booted-system", "/run/current-system"].iter().for_each(|path| fs::remove_file(path).unwrap());
            fs::remove_dir_all("/run/systemd").unwrap();
        });
    }
}

#[test]
fn doctor_names_what_is_not_set_up_without_failing() {
    world(|world| {
        assert_eq!(doctor(world).1, [""; 0], "nothing is known without an agent");
        let server = world.agent("s").server_only().set(|c| {
            c["keyring"] = json!({ "file": { "path": crate::keyring::kek(world, "a.kek") } });
            c["snapshot"] = json!({ "interval": "1h", "local_storage": { "path": world.dir().join("snapshots") } });
        });
        let server = server.start();
        eventually("a snapshot is saved", || (!doctor(world).0.contains("saved a snapshot")).then_some(()));
        let (checks, advice) = doctor(world);
        assert_eq!(advice, ["ingress", "backups", "notifications"]);
        assert!(!checks.contains("not set up"), "{checks}");
        let shown = world.floe(&["doctor"]).stdout;
        assert!(
            ["hosts.NAME.ingress = true;", "cluster.backup =", "cluster.notifications."].iter().all(|line| shown.contains(line)),
            "{shown}"
        );

        let webhook = Webhook::start();
        server.reconfigure(|c| {
            c["notifications"] = json!({ "webhook": { "chat": { "url": webhook.url("/chat") } } });
            c["backup"] =
                json!({ "repository": world.dir().join("repository"), "password_file": secret_file(world, "password", "secret") });
        });
        world.floe(&["config", "reload"]).ok();
        assert_eq!(doctor(world).1, ["ingress"]);
    });
}
