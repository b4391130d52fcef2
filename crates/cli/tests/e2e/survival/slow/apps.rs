//! Real apps in the short form, on three machines. Each script in `apps/` takes its app from an empty cluster to HTTPS, and through a
//! migration, a rollback, a stage and a restore.

use crate::{command::Running, survival::machines::Machines, world::world};
use std::{fs, process::Command};

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/survival/slow/apps");
const MAX_LINES: usize = 30;

fn follow(app: &str) {
    assert!(fs::read_to_string(format!("{DIRECTORY}/{app}.nix")).unwrap().lines().count() <= MAX_LINES);
    assert!(Command::new(format!("{DIRECTORY}/images")).arg(app).status().unwrap().success());
    world(|world| {
        world.expect_errors(&[""]);
        let machines = Machines::start(world, None);
        let script = machines.script(0, app, &format!("{DIRECTORY}/{app}.sh"));
        let running = machines.all[0].host.run(|| Running::start(script));
        // Each step prints a line, so that each has the harness's whole patience.
        ["deploy", "migration", "rollback", "stage", "restore"].iter().for_each(|step| drop(running.wait_for(&format!("passed: {step}"))));
        assert!(running.wait().success(), "{}{}", running.stdout(), running.stderr());
    });
}

#[test]
fn miniflux_on_go_and_postgres() {
    follow("miniflux");
}

#[test]
fn redmine_on_rails_and_postgres() {
    follow("redmine");
}

#[test]
fn wordpress_on_php_and_mariadb() {
    follow("wordpress");
}
