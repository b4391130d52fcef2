//! A leader whose wall clock briefly jumps an hour ahead.

use crate::{
    api::text,
    http::Request,
    job::batch,
    keyring::kek,
    world::{World, eventually, world},
};
use serde_json::{Value, json};
use std::{
    fs,
    path::PathBuf,
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};

fn now_secs() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// The environment of an agent whose clock is an hour ahead while the returned file exists.
pub(crate) fn clock_ahead(world: &World) -> ([(&'static str, String); 2], PathBuf) {
    let (library, flag) = (world.dir().join("clock.so"), world.dir().join("ahead"));
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/full_disk/clock.c");
    assert!(Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&library).arg(source).status().unwrap().success());
    let env = [("LD_PRELOAD", library.display().to_string()), ("CLOCK_AHEAD", flag.display().to_string())];
    (env, flag)
}

#[test]
fn schedules_and_locks_follow_a_corrected_clock() {
    world(|world| {
        let (env, flag) = clock_ahead(world);
        let keyring = json!({ "file": { "path": kek(world, "a.kek") } });
        let server = world.agent("s").server_only().set(|c| c["keyring"] = keyring).env(&env).start();
        let api = server.api();
        let try_acquire = |path: &str| {
            let lock = json!({ "Lock": { "TTL": "10s", "LockDelay": "1s" } });
            api.send(Request::new("PUT", &format!("/v1/var/{path}?lock-acquire")).body(lock.to_string())).status() == 200
        };
        let job = batch("cron", "true").set(|j| j["Periodic"] = json!({ "Enabled": true, "Specs": ["* * * * * * *"] }));
        let wait_launch = |what: &str, from: u64| {
            let time = |child: &Value| text(&child["ID"]).strip_prefix("cron/periodic-")?.parse().ok();
            api.wait(what, "/v1/jobs", |all| all.as_array()?.iter().filter_map(time).find(|time: &u64| (from..from + 600).contains(time)));
        };
        let assert_next_launch_from = |from: u64| {
            let next: floe_model::Timestamp = serde_json::from_value(api.get(&job.path("/periodic/next"))["NextLaunch"].clone()).unwrap();
            assert!((from..from + 600).contains(&(next.0.unsigned_abs() / 1_000_000_000)), "{next}");
            let status = world.floe(&["job", "status", "cron"]).ok();
            // Compare only up to the hour, allowing for a rollover in between.
            let hour = |time: floe_model::Timestamp| format!("Next periodic launch: {}", &time.to_string()[..13]);
            assert!([next, next.plus(floe_model::Nanos::from_mins(1))].iter().any(|time| status.contains(&hour(*time))), "{status}");
        };
        api.submit(&job);
        eventually("the keyring is ready", || try_acquire("before").then_some(()));

        fs::write(&flag, "").unwrap();
        wait_launch("a launch while the clock is ahead", now_secs() + 3590);
        assert_next_launch_from(now_secs() + 3590);
        assert!(try_acquire("during"));
        fs::remove_file(&flag).unwrap();
        assert!(try_acquire("after"));

        wait_launch("a launch after the clock is corrected", now_secs() + 1);
        assert_next_launch_from(now_secs());
        api.delete(&job.path(""));
        for path in ["before", "during", "after"] {
            eventually(&format!("the lock {path} expires"), || try_acquire(path).then_some(()));
        }
        assert!(server.log().contains("the leader's clock stepped"), "{}", server.log());
    });
}
