//! `floe var` on a cluster with a keyring.

use crate::{
    cluster::three_servers_with,
    keyring::kek,
    world::{World, eventually, world},
};
use serde_json::{Value, json};

/// Runs `floe var` against the agent at `address`.
fn var(world: &World, address: &str, args: &[&str]) -> crate::command::Outcome {
    world.floe(&[&["var"], args, &["-address", address]].concat())
}

#[test]
fn variable_put_get_update_and_purge() {
    world(|world| {
        let keyring = json!({ "file": { "path": kek(world, "a.kek") } });
        let agent = world.agent("a").server_only().set(|c| c["keyring"] = keyring).start();
        let address = format!("http://{}", agent.http());
        let run_var = |args: &[&str]| var(world, &address, args);
        assert!(run_var(&["list"]).ok().contains("No variables found"));
        run_var(&["get", "app/db"]).fails(1, &["variable not found"]);
        let pem = world.file("pem", "two\nlines\n");
        let key = format!("key=@{}", pem.display());
        let written = run_var(&["put", "app/db", "password=hunter2", &key]).ok();
        for expected in ["Path", "= app/db", "Check Index", "password", "= (hidden, 7 bytes)"] {
            assert!(written.contains(expected), "{expected:?} is not in:\n{written}");
        }
        let fetched: Value = run_var(&["get", "-out", "json", "app/db"]).json();
        assert_eq!(fetched["Items"], json!({ "password": "hunter2", "key": "two\nlines\n" }));
        assert_eq!(run_var(&["get", "-item", "password", "app/db"]).ok(), "hunter2\n");
        run_var(&["get", "-item", "user", "app/db"]).fails(1, &["has no item \"user\"", "key, password"]);
        assert_eq!(run_var(&["put", "-out", "none", "other", "a=b"]).ok(), "");
        assert_eq!(run_var(&["list", "-out", "terse"]).ok(), "app/db\nother\n");
        assert_eq!(run_var(&["list", "-out", "terse", "app/"]).ok(), "app/db\n");
        assert!(run_var(&["list"]).ok().contains("Last Updated"));

        let index = fetched["ModifyIndex"].to_string();
        run_var(&["put", "-check-index", "0", "app/db", "x=y"]).fails(1, &["a different modify index", &index]);
        // Writing back a variable that was read is a check-and-set, which fails after a concurrent change.
        let spec = world.file("spec.json", fetched.to_string());
        let spec = format!("@{}", spec.display());
        run_var(&["put", "-out", "none", &spec, "password=hunter3"]).ok();
        run_var(&["put", &spec, "password=hunter4"]).fails(1, &["a different modify index"]);
        run_var(&["put", "-out", "none", "-force", &spec, "password=hunter4"]).ok();
        assert_eq!(run_var(&["get", "-item", "password", "app/db"]).ok(), "hunter4\n");
        run_var(&["purge", "-check-index", &index, "app/db"]).fails(1, &["a different modify index"]);
        run_var(&["purge", "app/db"]).ok();
        run_var(&["get", "app/db"]).fails(1, &["variable not found"]);
        run_var(&["put", "-check-index", "7", "app/db", "x=y"]).fails(1, &["does not exist"]);
        run_var(&["put", "nomad/else", "x=y"]).fails(1, &["is reserved"]);
        // Neither the Raft log nor a snapshot contains the plaintext.
        let snapshot = world.dir().join("backup.snap");
        world.floe(&["operator", "snapshot", "save", snapshot.to_str().unwrap(), "-address", &address]).ok();
        assert!(world.floe(&["operator", "snapshot", "inspect", snapshot.to_str().unwrap()]).ok().contains("variables"));
        assert!(agent.terminate().success());
        for file in [snapshot, agent.data().join("server/raft.redb")] {
            let bytes = std::fs::read(&file).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
            assert!(!bytes.windows(7).any(|w| w == b"hunter4"), "{} contains the plaintext", file.display());
        }
    });
}

#[test]
fn variables_work_through_every_server_and_after_failover() {
    world(|world| {
        let file = kek(world, "a.kek");
        let servers = three_servers_with(world, |c| c["keyring"] = json!({ "file": { "path": file } }));
        let address = |n: usize| format!("http://{}", servers[n].http());
        for n in 0..3 {
            eventually("the server encrypts the variable", || {
                (var(world, &address(n), &["put", "v", &format!("written-at={n}")]).code == Some(0)).then_some(())
            });
            for other in 0..3 {
                eventually("the server decrypts the variable", || {
                    let fetched = var(world, &address(other), &["get", "-item", "written-at", "v"]);
                    (fetched.code == Some(0)).then(|| assert_eq!(fetched.stdout, format!("{n}\n")))
                });
            }
        }
        servers[0].kill();
        eventually("the remaining servers accept a write", || {
            (var(world, &address(1), &["put", "v", "written-at=later"]).code == Some(0)).then_some(())
        });
        assert_eq!(var(world, &address(2), &["get", "-item", "written-at", "v"]).ok(), "later\n");
    });
}
