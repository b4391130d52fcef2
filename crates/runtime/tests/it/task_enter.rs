//! Exec sessions inside tasks: privileges, streams and termination. Needs root and cgroups.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::symlink;

use crate::support::{Fixture, eventually, shim_exe};
use floe_runtime::{
    DEFAULT_SHM_BYTES, Driver, EXIT_BYTES, EnterError, EnterRequest, Entered, HostNamespaces, ImageRoot, Streams, TaskProcess, TaskSpec,
    Ulimit, exit_status, resize,
};

/// Script that prints a process's own privileges, limits, environment and namespaces.
const WHAT_I_AM: &str = "grep -E '^(Uid|Gid|Groups|Cap|NoNewPrivs|Seccomp:)' /proc/self/status; cat /proc/self/limits; pwd; echo \"$FLOE_TEST_MARK $HOME $HOSTNAME\"; \
                         for n in cgroup ipc mnt net pid user uts; do readlink /proc/self/ns/$n; done";

fn enter(process: &TaskProcess, words: &[&str], terminal: bool) -> Result<Entered, EnterError> {
    let command = words.iter().map(|word| (*word).to_owned()).collect();
    process.enter(&EnterRequest { command, terminal }, shim_exe())
}

fn text(from: OwnedFd) -> String {
    let mut text = String::new();
    File::from(from).read_to_string(&mut text).unwrap();
    text
}

/// Waits for the program and its helper to exit, and returns the exit code.
fn end(entered: &mut Entered) -> i32 {
    let mut told = [0; EXIT_BYTES];
    entered.control.read_exact(&mut told).unwrap();
    entered.helper.wait().unwrap();
    exit_status(told).unwrap()
}

/// Runs a program with `input`, and returns its standard output, standard error and exit code.
fn run(process: &TaskProcess, words: &[&str], input: &str) -> (String, String, i32) {
    let mut entered = enter(process, words, false).unwrap();
    let nothing: OwnedFd = File::open("/dev/null").unwrap().into();
    let Streams::Pipes { stdin, stdout, stderr } = std::mem::replace(&mut entered.streams, Streams::Terminal(nothing)) else { panic!() };
    File::from(stdin).write_all(input.as_bytes()).unwrap();
    let output = (text(stdout), text(stderr));
    (output.0, output.1, end(&mut entered))
}

fn image(fixture: &Fixture) -> ImageRoot {
    let base = fixture.path("layers/base");
    for dir in ["bin", "etc", "srv"] {
        fs::create_dir_all(base.join(dir)).unwrap();
    }
    fs::copy("/usr/bin/busybox", base.join("bin/busybox")).unwrap();
    for applet in ["sh", "cat", "grep", "pwd", "readlink", "sleep", "tty", "echo"] {
        symlink("busybox", base.join("bin").join(applet)).unwrap();
    }
    fs::write(base.join("etc/passwd"), "root:x:0:0:root:/root:/bin/sh\nweb:x:101:102::/srv:/bin/sh\n").unwrap();
    fs::write(base.join("etc/group"), "extra:x:103:web\n").unwrap();
    let (layers, scratch) = (vec![base], fixture.path("web/image"));
    let (tmpfs, sysctls, groups) = (Vec::new(), BTreeMap::new(), Vec::new());
    ImageRoot {
        layers,
        scratch,
        read_only: false,
        shm_bytes: DEFAULT_SHM_BYTES,
        tmpfs,
        sysctls,
        groups,
        privileged: false,
        is_init: false,
        volumes: Vec::new(),
    }
}

/// A task that describes itself and then keeps running.
fn what_it_is(fixture: &Fixture, driver: Driver) -> TaskSpec {
    let mut spec = fixture.spec(driver, "/bin/sh", &["-c", &format!("{WHAT_I_AM}; echo END; while :; do sleep 1; done")]);
    if driver == Driver::Image {
        spec.image = Some(image(fixture));
        spec.ulimits.push(Ulimit { name: "nofile".to_owned(), soft: 77, hard: 99 });
        spec.env.insert("PATH".to_owned(), "/bin".to_owned());
        spec.user = Some("web".to_owned());
        spec.work_dir = Some("/srv".into());
    }
    spec
}

fn same_as_the_task(name: &str, driver: Driver, change: impl FnOnce(&mut TaskSpec)) -> String {
    let fixture = Fixture::new(name);
    let mut spec = what_it_is(&fixture, driver);
    change(&mut spec);
    let (_, process) = fixture.start(&spec);
    fixture.wait_for_output("END");
    let (output, errors, code) = run(&process, &["/bin/sh", "-c", WHAT_I_AM], "");
    assert_eq!((format!("{output}END\n"), errors, code), (fixture.stdout(), String::new(), 0));
    process.kill_all();
    fixture.finish(process.handle());
    output
}

#[test]
fn it_is_what_a_task_in_a_container_is() {
    let seen = same_as_the_task("enter-exec", Driver::Exec, |_| ());
    assert!(seen.contains("CapBnd:\t0000000000000000") && seen.contains("NoNewPrivs:\t1") && seen.contains("Seccomp:\t2"), "{seen}");
    same_as_the_task("enter-capable", Driver::Exec, |spec| spec.capabilities.push("CAP_NET_BIND_SERVICE".to_owned()));
}

#[test]
fn it_is_what_a_task_on_an_image_is() {
    let seen = same_as_the_task("enter-image", Driver::Image, |_| ());
    assert!(seen.contains("Uid:\t101") && seen.contains("Groups:\t103") && seen.contains("77 ") && seen.contains("/srv"), "{seen}");
    same_as_the_task("enter-root", Driver::Image, |spec| {
        spec.user = None;
        spec.capabilities.push("CAP_CHOWN".to_owned());
    });
}

#[test]
fn it_is_in_the_nodes_namespaces_where_the_task_is() {
    let all = HostNamespaces { user: true, pid: true, ipc: true, uts: true };
    same_as_the_task("enter-node", Driver::Image, |spec| {
        spec.host_namespaces = all;
        // In the test environment, root may lack the privilege to read other users' limits.
        spec.user = None;
    });
    same_as_the_task("enter-node-exec", Driver::Exec, |spec| spec.host_namespaces = HostNamespaces { user: false, ..all });
}

#[test]
fn it_is_what_a_plain_process_is() {
    same_as_the_task("enter-raw", Driver::RawExec, |_| ());
    same_as_the_task("enter-raw-user", Driver::RawExec, |spec| {
        spec.user = Some("4242:4243".to_owned());
        spec.work_dir = Some("/".into());
        spec.no_new_privs = true;
    });
}

#[test]
fn input_goes_in_and_output_errors_and_ends_come_out() {
    let fixture = Fixture::new("enter-streams");
    let (_, process) = fixture.start(&fixture.exec("echo on; while :; do sleep 1; done"));
    fixture.wait_for_output("on");
    assert_eq!(run(&process, &["cat"], "a\nb\n"), ("a\nb\n".to_owned(), String::new(), 0));
    assert_eq!(run(&process, &["sh", "-c", "echo no >&2; exit 7"], ""), (String::new(), "no\n".to_owned(), 7));
    assert_eq!(run(&process, &["sh", "-c", "kill -9 $$"], "").2, 137);
    // Background processes are killed with the program and keep no stream open.
    assert_eq!(run(&process, &["sh", "-c", "sleep 1000 & echo done"], "").0, "done\n");
    for (words, expected) in [
        (&["nothing-of-this-name"][..], "was not found in the task's file system"),
        (&["/etc"], "is a directory"),
        (&[""], "the command is empty"),
    ] {
        let error = enter(&process, words, false).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(fixture.cgroup().processes().len(), 3, "init, the shell and its sleep: {:?}", fixture.processes());
    process.kill_all();
    fixture.finish(process.handle());
    let error = enter(&process, &["true"], false).unwrap_err().to_string();
    assert!(error.contains("has ended"), "{error}");
}

#[test]
fn it_ends_with_whoever_wanted_it_and_with_the_task() {
    for driver in [Driver::Exec, Driver::RawExec] {
        let fixture = Fixture::new("enter-ends");
        let (_, process) = fixture.start(&fixture.spec(driver, "/bin/sh", &["-c", "echo on; while :; do sleep 1; done"]));
        fixture.wait_for_output("on");
        let marked = |mark: &str| fixture.processes().iter().filter(|p| p.contains(mark)).count();
        let looped = ["sh", "-c", "trap '' HUP TERM INT; sleep 12345 & while :; do sleep 1; done"];
        let mut entered = enter(&process, &looped, false).unwrap();
        eventually("it runs, and something in the background", || marked("(sleep)") >= 2);
        let before = fixture.cgroup().processes().len();
        entered.control.shutdown(std::net::Shutdown::Both).unwrap();
        entered.helper.wait().unwrap();
        assert!(fixture.cgroup().processes().len() < before);
        assert!(process.try_exit().is_none(), "the task runs on");
        // This time the task exits first.
        let mut entered = enter(&process, &looped, true).unwrap();
        process.kill_all();
        assert_eq!(end(&mut entered), 137);
        fixture.finish(process.handle());
    }
}

#[test]
fn a_terminal_is_the_tasks_own() {
    for driver in [Driver::Exec, Driver::Image, Driver::RawExec] {
        let fixture = Fixture::new("enter-terminal");
        let (_, process) = fixture.start(&what_it_is(&fixture, driver));
        fixture.wait_for_output("END");
        let script =
            "tty; echo $TERM; read -r line; stty size 2>/dev/null || busybox stty size; [ -t 0 ] && [ -t 2 ] && echo \"got $line\"; exit 3";
        let mut entered = enter(&process, &["sh", "-c", script], true).unwrap();
        let Streams::Terminal(terminal) = &entered.streams else { panic!("no terminal") };
        resize(terminal.as_fd(), 33, 99).unwrap();
        let mut file = File::from(terminal.try_clone().unwrap());
        file.write_all(b"hello\n").unwrap();
        assert_eq!(end(&mut entered), 3);
        let mut seen = [0; 4096];
        let mut shown = String::new();
        // Reading the master returns an error once the slave is closed.
        while let Ok(read @ 1..) = file.read(&mut seen) {
            shown.push_str(&String::from_utf8_lossy(&seen[..read]));
        }
        for words in ["/dev/pts/", "xterm", "33 99", "got hello"] {
            assert!(shown.contains(words), "{driver:?}: {words:?} is not in {shown:?}");
        }
        process.kill_all();
        fixture.finish(process.handle());
    }
}
