//! Exec sessions inside tasks: privileges, streams and termination. Needs root and cgroups.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::symlink;

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getsid};

use crate::support::{Fixture, eventually, shim_exe};
use floe_runtime::{
    DEFAULT_SHM_BYTES, Driver, EXIT_MESSAGE_BYTES, EnterError, EnterRequest, EnterSession, HostNamespaces, ImageRoot, Layout, Streams,
    TaskProcess, TaskSpec, Ulimit, exit_status, resize,
};

/// Script that prints a process's own privileges, limits, environment and namespaces.
const DESCRIBE_SELF: &str = "grep -E '^(Uid|Gid|Groups|Cap|NoNewPrivs|Seccomp:)' /proc/self/status; cat /proc/self/limits; pwd; echo \"$FLOE_TEST_MARK $HOME $HOSTNAME\"; \
                         for n in cgroup ipc mnt net pid user uts; do readlink /proc/self/ns/$n; done";

fn enter(process: &TaskProcess, args: &[&str], terminal: bool) -> Result<EnterSession, EnterError> {
    let command = args.iter().map(|arg| (*arg).to_owned()).collect();
    process.enter(&EnterRequest { command, terminal }, shim_exe())
}

fn text(from: OwnedFd) -> String {
    let mut text = String::new();
    File::from(from).read_to_string(&mut text).unwrap();
    text
}

/// Waits for the program and its helper to exit, and returns the exit code.
fn wait_for_exit(session: &mut EnterSession) -> i32 {
    let mut message = [0; EXIT_MESSAGE_BYTES];
    session.control.read_exact(&mut message).unwrap();
    session.helper.wait().unwrap();
    exit_status(message).unwrap()
}

/// Runs a program with `input`, and returns its standard output, standard error and exit code.
fn run(process: &TaskProcess, args: &[&str], input: &str) -> (String, String, i32) {
    let mut session = enter(process, args, false).unwrap();
    let null: OwnedFd = File::open("/dev/null").unwrap().into();
    let Streams::Pipes { stdin, stdout, stderr } = std::mem::replace(&mut session.streams, Streams::Terminal(null)) else { panic!() };
    File::from(stdin).write_all(input.as_bytes()).unwrap();
    let output = (text(stdout), text(stderr));
    (output.0, output.1, wait_for_exit(&mut session))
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

/// A task that prints its own privileges, limits and namespaces, and then keeps running.
fn describing_task(fixture: &Fixture, driver: Driver) -> TaskSpec {
    let mut spec = fixture.spec(driver, "/bin/sh", &["-c", &format!("{DESCRIBE_SELF}; echo END; while :; do sleep 1; done")]);
    if driver == Driver::Image {
        spec.image = Some(image(fixture));
        spec.ulimits.push(Ulimit { name: "nofile".to_owned(), soft: 77, hard: 99 });
        spec.env.insert("PATH".to_owned(), "/bin".to_owned());
        spec.user = Some("web".to_owned());
        spec.work_dir = Some("/srv".into());
    }
    spec
}

fn assert_matches_task(name: &str, driver: Driver, change: impl FnOnce(&mut TaskSpec)) -> String {
    let fixture = Fixture::new(name);
    let mut spec = describing_task(&fixture, driver);
    change(&mut spec);
    let (_, process) = fixture.start(&spec);
    fixture.wait_for_output("END");
    let (output, errors, code) = run(&process, &["/bin/sh", "-c", DESCRIBE_SELF], "");
    assert_eq!((format!("{output}END\n"), errors, code), (fixture.stdout(), String::new(), 0));
    process.kill_all();
    fixture.finish(process.handle());
    output
}

#[test]
fn session_matches_an_exec_task() {
    let description = assert_matches_task("enter-exec", Driver::Exec, |_| ());
    assert!(
        description.contains("CapBnd:\t0000000000000000") && description.contains("NoNewPrivs:\t1") && description.contains("Seccomp:\t2"),
        "{description}"
    );
    assert_matches_task("enter-capable", Driver::Exec, |spec| spec.capabilities.push("CAP_NET_BIND_SERVICE".to_owned()));
}

#[test]
fn session_matches_an_image_task() {
    let description = assert_matches_task("enter-image", Driver::Image, |_| ());
    assert!(
        description.contains("Uid:\t101")
            && description.contains("Groups:\t103")
            && description.contains("77 ")
            && description.contains("/srv"),
        "{description}"
    );
    assert_matches_task("enter-root", Driver::Image, |spec| {
        spec.user = None;
        spec.capabilities.push("CAP_CHOWN".to_owned());
    });
}

#[test]
fn session_joins_the_tasks_host_namespaces() {
    let all = HostNamespaces { user: true, pid: true, ipc: true, uts: true };
    assert_matches_task("enter-node", Driver::Image, |spec| {
        spec.host_namespaces = all;
        // In the test environment, root may lack the privilege to read other users' limits.
        spec.user = None;
    });
    assert_matches_task("enter-node-exec", Driver::Exec, |spec| spec.host_namespaces = HostNamespaces { user: false, ..all });
}

#[test]
fn session_matches_a_raw_exec_task() {
    assert_matches_task("enter-raw", Driver::RawExec, |_| ());
    assert_matches_task("enter-raw-user", Driver::RawExec, |spec| {
        spec.user = Some("4242:4243".to_owned());
        spec.work_dir = Some("/".into());
        spec.no_new_privs = true;
    });
}

#[test]
fn streams_and_exit_status_are_forwarded() {
    let fixture = Fixture::new("enter-streams");
    let (_, process) = fixture.start(&fixture.exec("echo on; while :; do sleep 1; done"));
    fixture.wait_for_output("on");
    assert_eq!(run(&process, &["cat"], "a\nb\n"), ("a\nb\n".to_owned(), String::new(), 0));
    assert_eq!(run(&process, &["sh", "-c", "echo no >&2; exit 7"], ""), (String::new(), "no\n".to_owned(), 7));
    assert_eq!(run(&process, &["sh", "-c", "kill -9 $$"], "").2, 137);
    // Background processes are killed with the program and keep no stream open.
    assert_eq!(run(&process, &["sh", "-c", "sleep 1000 & echo done"], "").0, "done\n");
    for (args, expected) in [
        (&["nothing-of-this-name"][..], "was not found in the task's file system"),
        (&["/etc"], "is a directory"),
        (&[""], "the command is empty"),
    ] {
        let error = enter(&process, args, false).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(fixture.cgroup().processes().len(), 3, "init, the shell and its sleep: {:?}", fixture.processes());
    process.kill_all();
    fixture.finish(process.handle());
    let error = enter(&process, &["true"], false).unwrap_err().to_string();
    assert!(error.contains("has ended"), "{error}");
}

#[test]
fn session_ends_on_disconnect_or_task_exit() {
    for driver in [Driver::Exec, Driver::RawExec] {
        let fixture = Fixture::new("enter-ends");
        let (_, process) = fixture.start(&fixture.spec(driver, "/bin/sh", &["-c", "echo on; while :; do sleep 1; done"]));
        fixture.wait_for_output("on");
        let count_processes = |mark: &str| fixture.processes().iter().filter(|p| p.contains(mark)).count();
        let loop_command = ["sh", "-c", "trap '' HUP TERM INT; sleep 12345 & while :; do sleep 1; done"];
        let mut session = enter(&process, &loop_command, false).unwrap();
        eventually("the program and its background process to run", || count_processes("(sleep)") >= 2);
        let before = fixture.cgroup().processes().len();
        session.control.shutdown(std::net::Shutdown::Both).unwrap();
        session.helper.wait().unwrap();
        assert!(fixture.cgroup().processes().len() < before);
        assert!(process.try_exit().is_none(), "the task keeps running");
        // This time the task exits first.
        let mut session = enter(&process, &loop_command, true).unwrap();
        process.kill_all();
        assert_eq!(wait_for_exit(&mut session), 137);
        fixture.finish(process.handle());
    }
}

#[test]
fn terminal_is_created_inside_the_task() {
    for driver in [Driver::Exec, Driver::Image, Driver::RawExec] {
        let fixture = Fixture::new("enter-terminal");
        let (_, process) = fixture.start(&describing_task(&fixture, driver));
        fixture.wait_for_output("END");
        let script =
            "tty; echo $TERM; read -r line; stty size 2>/dev/null || busybox stty size; [ -t 0 ] && [ -t 2 ] && echo \"got $line\"; exit 3";
        let mut session = enter(&process, &["sh", "-c", script], true).unwrap();
        let Streams::Terminal(terminal) = &session.streams else { panic!("no terminal") };
        resize(terminal.as_fd(), 33, 99).unwrap();
        let mut file = File::from(terminal.try_clone().unwrap());
        file.write_all(b"hello\n").unwrap();
        assert_eq!(wait_for_exit(&mut session), 3);
        let mut buffer = [0; 4096];
        let mut output = String::new();
        // Reading the master returns an error once the slave is closed.
        while let Ok(read @ 1..) = file.read(&mut buffer) {
            output.push_str(&String::from_utf8_lossy(&buffer[..read]));
        }
        for expected in ["/dev/pts/", "xterm", "33 99", "got hello"] {
            assert!(output.contains(expected), "{driver:?}: {expected:?} is not in {output:?}");
        }
        process.kill_all();
        fixture.finish(process.handle());
    }
}

/// A PID 1 that has no child of its own, and prints the number of SIGCHLDs and orphans that it got when it gets SIGUSR1.
const WATCHFUL_INIT: &str = r#"
    $| = 1; $SIG{CHLD} = sub { $signals++; $reaped++ while waitpid(-1, 1) > 0 };
    $SIG{USR1} = sub { $asked++; printf "report %d: %d signals, %d reaped\n", $asked, $signals, $reaped };
    print "on\n"; sleep 1000 while 1"#;

/// A task with [`WATCHFUL_INIT`] as PID 1, and root as its user.
struct Watchful {
    process: TaskProcess,
    reports: usize,
    fixture: Fixture,
}

impl Watchful {
    fn start(name: &str) -> Self {
        let fixture = Fixture::new(name);
        let mut spec = fixture.spec(Driver::Image, "/perl", &["-e", WATCHFUL_INIT]);
        let root = image(&fixture);
        let libraries = std::process::Command::new("ldd").arg("/usr/bin/perl").output().unwrap().stdout;
        for library in String::from_utf8(libraries).unwrap().split_whitespace().filter_map(|word| word.strip_prefix('/')) {
            let copy = root.layers[0].join(library);
            fs::create_dir_all(copy.parent().unwrap()).unwrap();
            fs::copy(format!("/{library}"), copy).unwrap();
        }
        fs::copy("/usr/bin/perl", root.layers[0].join("perl")).unwrap();
        spec.image = Some(ImageRoot { is_init: true, ..root });
        spec.capabilities = vec!["CAP_KILL".to_owned(), "CAP_SYS_PTRACE".to_owned(), "CAP_SETUID".to_owned()];
        let (_, process) = fixture.start(&spec);
        fixture.wait_for_output("on");
        Self { process, reports: 0, fixture }
    }

    /// Starts a shell that has children, one of them in a session of its own, and then runs `script`.
    fn session(&self, script: &str, terminal: bool) -> EnterSession {
        let script = format!("sleep 1000 & busybox setsid sleep 1000 & (sleep 1000; :) & read -r go; {script}");
        let session = enter(&self.process, &["sh", "-c", &script], terminal).unwrap();
        eventually("the children run", || {
            let processes = self.fixture.cgroup().processes();
            // Those of PID 1, of the shell, and of the child, which is listed before it has left the shell's.
            let sessions: BTreeSet<_> = processes.iter().filter_map(|pid| getsid(Some(Pid::from_raw(*pid))).ok()).collect();
            processes.len() >= 6 && sessions.len() == 3
        });
        session
    }

    fn assert_unaware(&mut self, case: &str) {
        eventually("only PID 1 is left", || self.fixture.cgroup().processes().len() == 1);
        self.reports += 1;
        self.process.signal("SIGUSR1".parse().unwrap()).unwrap();
        self.fixture.wait_for_output(&format!("report {}:", self.reports));
        assert!(self.fixture.stdout().ends_with(": 0 signals, 0 reaped\n"), "{case}: {}", self.fixture.stdout());
    }

    fn stop(self) {
        self.process.kill_all();
        self.fixture.finish(self.process.handle());
    }
}

fn send_input(session: &EnterSession, bytes: &[u8]) {
    let (Streams::Pipes { stdin: input, .. } | Streams::Terminal(input)) = &session.streams;
    File::from(input.try_clone().unwrap()).write_all(bytes).unwrap();
}

fn signal_helper(session: &EnterSession, signal: Signal) {
    kill(Pid::from_raw(session.helper.id().try_into().unwrap()), signal).unwrap();
}

#[test]
fn pid_1_does_not_notice_how_a_command_ends() {
    let mut task = Watchful::start("enter-unnoticed");
    for (case, script, code) in [
        ("it leaves children", "exit 3", 3),
        ("an orphan ends before it", "(sleep 0 &); sleep 0.2", 0),
        ("it kills its process group", "kill -9 0", 137),
        ("it signals its parent", "for signal in TERM STOP KILL; do kill -$signal $PPID; done; exit 4", 4),
        ("it signals all that it can", "kill -9 -1; exit 5", 5),
        ("the OOM killer ends it", "echo 1000 >/proc/self/oom_score_adj; x=a; while :; do x=$x$x; done", 137),
    ] {
        let mut session = task.session(script, false);
        send_input(&session, b"\n");
        assert_eq!(wait_for_exit(&mut session), code, "{case}");
        task.assert_unaware(case);
    }

    let mut session = task.session("exec busybox yes", false);
    send_input(&session, b"\n");
    session.streams = Streams::Terminal(File::open("/dev/null").unwrap().into());
    assert_eq!(wait_for_exit(&mut session), 141);
    task.assert_unaware("its output is closed");

    // BusyBox's shell loses an interrupt that comes just before its `read` begins to wait.
    let mut session = task.session("exec busybox cat", true);
    send_input(&session, b"\n");
    let is_cat = |pid: &i32| std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line == b"busybox\0cat\0");
    eventually("cat runs", || task.fixture.cgroup().processes().iter().any(is_cat));
    send_input(&session, b"\x03");
    assert_eq!(wait_for_exit(&mut session), 130);
    task.assert_unaware("Ctrl-C");
    task.stop();
}

#[test]
fn pid_1_does_not_notice_a_session_that_is_ended_from_outside() {
    let mut task = Watchful::start("enter-ended");
    // This is what a cancellation, a timeout, a lost connection and the agent's exit come to.
    for terminal in [false, true] {
        let EnterSession { mut helper, control, streams } = task.session("", terminal);
        drop(control);
        helper.wait().unwrap();
        drop(streams);
        task.assert_unaware("the agent disconnects");
    }
    for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
        let mut session = task.session("", false);
        signal_helper(&session, signal);
        assert_eq!(wait_for_exit(&mut session), 137);
        task.assert_unaware(signal.as_str());
    }

    // Without its helper, the command and its process group end. What has left that group keeps its reaper until the task stops.
    let mut session = task.session("", false);
    signal_helper(&session, Signal::SIGKILL);
    session.helper.wait().unwrap();
    eventually("one process of the session is left", || task.fixture.cgroup().processes().len() == 2);
    assert_eq!(run(&task.process, &["busybox", "killall", "-9", "sleep"], "").2, 0);
    task.assert_unaware("the helper is killed");
    let mut session = task.session("", false);
    signal_helper(&session, Signal::SIGKILL);
    session.helper.wait().unwrap();
    task.stop();
}

#[test]
fn no_process_of_a_session_stays_in_the_agents_unit() {
    let mut task = Watchful::start("enter-unit");
    let cgroup = task.fixture.cgroup();
    let root = match cgroup.layout() {
        Layout::V2 { root } => root,
        Layout::V1 { hierarchies } => &hierarchies.iter().find(|hierarchy| hierarchy.controllers.is_empty()).unwrap().root,
    };
    let members = root.join(cgroup.path().with_file_name("agent.service/cgroup.procs"));
    fs::create_dir_all(members.parent().unwrap()).unwrap();
    // A file that this process has open for writing while another test forks cannot be executed, so another process writes it.
    let (wrapper, text) = (task.fixture.path("wrapper"), task.fixture.path("text"));
    fs::write(&text, format!("#!/bin/sh -e\necho $$ >{}\nexec {} \"$@\"\n", members.display(), shim_exe().display())).unwrap();
    assert!(std::process::Command::new("install").arg(text).arg(&wrapper).status().unwrap().success());
    let command = ["sh", "-c", "sleep 1000 & read -r go"].map(str::to_owned).to_vec();
    let mut session = task.process.enter(&EnterRequest { command, terminal: false }, &wrapper).unwrap();
    // systemd may kill these all at once.
    assert_eq!(fs::read_to_string(members).unwrap(), "");
    send_input(&session, b"\n");
    assert_eq!(wait_for_exit(&mut session), 0);
    task.assert_unaware("the agent is in a unit");
    task.stop();
}

#[test]
fn a_task_cannot_inspect_the_reaper() {
    let task = Watchful::start("enter-reaper");
    let script = "cd /proc/$PPID; grep -E '^(Name|CapPrm|CapBnd|NoNewPrivs|Seccomp):' status; busybox tr -d '\\0' <cmdline
                  for link in exe root cwd; do readlink $link; done; busybox ls fd; cat environ maps";
    let expected = "Name:\tfloe-enter\nCapPrm:\t0000000000000020\nCapBnd:\t0000000000000000\nNoNewPrivs:\t1\nSeccomp:\t2\n";
    assert_eq!(run(&task.process, &["sh", "-c", script], "").0, expected);
    task.stop();
}
