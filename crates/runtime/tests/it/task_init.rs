//! A container's PID 1, and the signal state that a task starts with. Needs root and cgroups.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::support::{Fixture, shim_exe};
use floe_runtime::{Driver, Zygote, spawn};

#[test]
fn pid_1_has_the_tasks_output_reaps_orphans_and_forwards_signals() {
    let fixture = Fixture::new("init");
    let status = fixture.run(&fixture.exec(
        "echo out >/proc/1/fd/1; echo err >/proc/1/fd/2
         orphan=$(sleep 0.1 & echo $!); timeout 20 sh -c \"while [ -e /proc/$orphan ]; do sleep 0.02; done\" && echo reaped
         trap 'exit 7' HUP; kill -HUP 1; for i in $(seq 200); do sleep 0.1; done",
    ));
    assert_eq!((status.exit_code, fixture.stdout().as_str(), fixture.stderr().as_str()), (7, "out\nreaped\n", "err\n"));
}

#[test]
fn task_runs_even_if_the_init_executable_fails() {
    let fixture = Fixture::new("noinit");
    let mut spec = fixture.exec("readlink /proc/1/exe || exit 7");
    // Under this limit the init executable cannot be written to its memfd. PID 1 then stays a fork of the shim, which the task must not be
    // able to inspect.
    spec.ulimits.push(floe_runtime::Ulimit { name: "fsize".to_owned(), soft: 0, hard: 0 });
    assert_eq!(fixture.run(&spec).exit_code, 7, "{}", fixture.stdout());
}

#[test]
fn signals_that_the_agent_ignores_are_not_ignored_in_tasks() {
    let fixture = Fixture::new("ignored");
    let wrapper = fixture.path("wrapper");
    // Copy the script with a separate process, because a file that this process has open for writing while another test forks cannot be
    // executed.
    fs::write(fixture.path("text"), format!("#!/bin/sh\ntrap '' INT QUIT HUP 37\nexec {} \"$@\"\n", shim_exe().display())).unwrap();
    assert!(std::process::Command::new("cp").arg(fixture.path("text")).arg(&wrapper).status().unwrap().success());
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).unwrap();
    let zygote = Zygote::new(wrapper, "/tests");
    for driver in [Driver::Exec, Driver::RawExec] {
        let spec = fixture.spec(driver, "grep", &["-E", "Sig(Blk|Ign)", "/proc/self/status"]);
        fixture.finish(&spawn(&spec, &fixture.shim_dir(), &zygote).unwrap());
    }
    assert_eq!(fixture.stdout(), "SigBlk:\t0000000000000000\nSigIgn:\t0000000000000000\n".repeat(2));
}
