//! Storage tests with real software: the example's PostgreSQL on three nodes that each have a volume of the same name, and a FUSE file
//! system.

use super::{assert_contains, combined_output, power_off};
use crate::{
    api::{id, text},
    world::{eventually, world},
};
use serde_json::json;
use std::{fs, os::unix::fs::PermissionsExt, process::Command};

#[test]
fn files_on_fuse_get_the_right_owner_or_the_task_fails_with_advice() {
    super::mounts::check_owners_on_share(|world, path| {
        let backing = world.dir().join("backing");
        [backing.as_path(), path].iter().for_each(|dir| fs::create_dir_all(dir).unwrap());
        fs::set_permissions(&backing, fs::Permissions::from_mode(0o777)).unwrap();
        assert!(Command::new("bindfs").arg(backing).arg(path).status().expect("apt-get install bindfs").success());
    });
}

#[test]
fn postgres_keeps_its_rows_through_updates_a_drain_and_a_reboot() {
    let directory = crate::stack::slow::prepare_example();
    world(|world| {
        let key = crate::keyring::kek(world, "a.kek");
        let server = world.agent("s").server_only().set(|c| c["keyring"] = json!({ "file": { "path": key } })).start();
        let nodes = ["a", "b", "c"].map(|name| {
            world.agent(name).client_of(&server).set(|c| c["client"]["images"] = json!({ "sources": ["/var/cache/floe-stack"] })).start()
        });
        crate::keyring::wait_keys_settled(&server);
        world.floe(&["var", "put", &format!("@{directory}/password.nv.json")]).ok();
        for _ in &nodes {
            world.floe(&["volume", "create", &format!("{directory}/db.volume.hcl")]).ok();
        }
        let (api, example) = (server.api(), fs::read_to_string(format!("{directory}/1-db.hcl")).unwrap());
        let run = |memory: u32| {
            let file = world.file("db.hcl", example.replace("memory = 256", &format!("memory = {memory}")));
            world.floe(&["job", "run", file.to_str().unwrap()]).ok();
        };
        let mut rows = 0;
        // Adds a row, and checks that all earlier ones are there. Returns the allocation.
        let mut add_row = || {
            rows += 1;
            let sql = format!("create table if not exists t (n int unique); insert into t values ({rows}) on conflict do nothing");
            let script =
                format!("PGPASSWORD=$(cat /secrets/password) psql -h /tmp -U postgres -qtA -c '{sql}' -c 'select count(*) from t'");
            eventually("PostgreSQL responds", || {
                let allocs = api.get("/v1/job/db/allocations");
                let alloc = allocs.as_array()?.iter().find(|a| a["DesiredStatus"] == "run" && a["ClientStatus"] == "running")?;
                let counted = Some(world.floe(&["alloc", "exec", &id(alloc), "sh", "-c", &script])).filter(|done| done.code == Some(0))?;
                assert_eq!(counted.stdout.trim(), rows.to_string(), "{counted:?}");
                Some(alloc.clone())
            })
        };
        run(256);
        let first = add_row();
        let data_node = nodes.iter().find(|node| first["NodeName"] == node.name()).unwrap();
        for memory in [300, 320, 340] {
            run(memory);
            add_row();
        }

        let drain = combined_output(world, &["node", "drain", "-enable", "-deadline", "2s", data_node.name()]);
        assert_contains(&drain, &["cannot move", "The drain is complete", "db.db[0] is stopped until"]);
        world.floe(&["node", "eligibility", "-enable", data_node.name()]).ok();
        let alloc = add_row();

        power_off(data_node, &[(&id(&alloc), "postgres")]);
        api.wait("the node is no longer ready", &format!("/v1/node/{}", text(&alloc["NodeID"])), |node| {
            (node["Status"] != "ready").then_some(())
        });
        data_node.start();
        assert_eq!(add_row()["NodeID"], first["NodeID"]);
    });
}
