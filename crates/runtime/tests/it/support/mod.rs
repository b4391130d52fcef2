//! Test fixture: task directories, helpers to run tasks in them, and a check that nothing leaks on the host.
#![allow(dead_code, missing_docs, unreachable_pub, clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, clippy::print_stderr)]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use floe_runtime::{
    Attached, Cgroup, Driver, ExitStatus, LogSpec, SpawnError, TaskDirs, TaskHandle, TaskProcess, TaskSpec, Zygote, destroy, reattach,
    spawn,
};

pub const TIMEOUT: Duration = Duration::from_secs(120);

pub fn shim_exe() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_floe-shim"))
}

/// The zygote shared by all tests in the binary.
pub fn zygote() -> &'static Zygote {
    static ZYGOTE: OnceLock<Zygote> = OnceLock::new();
    ZYGOTE.get_or_init(|| Zygote::new(shim_exe(), "/tests"))
}

pub struct Fixture {
    pub root: tempfile::TempDir,
    pub id: String,
    parent: String,
}

impl Fixture {
    pub fn new(name: &str) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let unique = format!("{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        // The directory is inaccessible to other users, like a data directory below /root.
        let root = tempfile::tempdir().unwrap();
        for dir in ["alloc/data", "alloc/logs", "alloc/tmp", "web/local", "web/secrets", "web/tmp"] {
            fs::create_dir_all(root.path().join(dir)).unwrap();
        }
        Self { root, id: format!("{name}-{unique}"), parent: format!("floetest-{unique}.slice") }
    }

    pub fn path(&self, inside: &str) -> PathBuf {
        self.root.path().join(inside)
    }

    pub fn shim_dir(&self) -> PathBuf {
        self.path("shim")
    }

    pub fn spec(&self, driver: Driver, command: &str, args: &[&str]) -> TaskSpec {
        let dirs = TaskDirs {
            alloc: self.path("alloc"),
            local: self.path("web/local"),
            secrets: self.path("web/secrets"),
            tmp: self.path("web/tmp"),
        };
        let mut spec = TaskSpec::new(&self.id, driver, command, dirs, LogSpec::new(self.path("alloc/logs"), "web"));
        spec.args = args.iter().map(|arg| (*arg).to_owned()).collect();
        spec.cgroup_parent.clone_from(&self.parent);
        spec.env.insert("PATH".to_owned(), "/usr/bin:/bin".to_owned());
        spec.env.insert("FLOE_TEST_MARK".to_owned(), self.id.clone());
        spec.resources.memory_bytes = 64 << 20;
        spec
    }

    pub fn exec(&self, script: &str) -> TaskSpec {
        self.spec(Driver::Exec, "/bin/sh", &["-c", script])
    }

    pub fn raw(&self, script: &str) -> TaskSpec {
        self.spec(Driver::RawExec, "/bin/sh", &["-c", script])
    }

    pub fn start(&self, spec: &TaskSpec) -> (TaskHandle, TaskProcess) {
        let handle = spawn(spec, &self.shim_dir(), zygote()).unwrap();
        let process = self.running(&handle);
        (handle, process)
    }

    pub fn running(&self, handle: &TaskHandle) -> TaskProcess {
        match reattach(handle).unwrap() {
            Attached::Running(process) => process,
            other => panic!("expected a running task, got {other:?}; log: {}", self.shim_log()),
        }
    }

    pub fn spawn_error(&self, spec: &TaskSpec) -> SpawnError {
        spawn(spec, &self.shim_dir(), zygote()).unwrap_err()
    }

    /// Runs a task to completion.
    pub fn run(&self, spec: &TaskSpec) -> ExitStatus {
        let handle = spawn(spec, &self.shim_dir(), zygote()).unwrap_or_else(|error| panic!("{error}; log: {}", self.shim_log()));
        self.finish(&handle)
    }

    /// Waits for a task to exit.
    pub fn finish(&self, handle: &TaskHandle) -> ExitStatus {
        if let Attached::Running(process) = reattach(handle).unwrap() {
            assert!(process.wait(TIMEOUT).unwrap(), "the task did not end; stdout: {}", self.stdout());
        }
        match reattach(handle).unwrap() {
            Attached::Exited(status) => status,
            other => panic!("expected an exited task, got {other:?}; log: {}", self.shim_log()),
        }
    }

    pub fn output(&self, stream: &str) -> String {
        let dir = self.path("alloc/logs");
        let prefix = format!("web.{stream}.");
        let mut numbers: Vec<u64> = fs::read_dir(&dir)
            .unwrap()
            .filter_map(|entry| entry.unwrap().file_name().to_str()?.strip_prefix(&prefix)?.parse().ok())
            .collect();
        numbers.sort_unstable();
        numbers.iter().map(|number| fs::read_to_string(dir.join(format!("{prefix}{number}"))).unwrap()).collect()
    }

    pub fn stdout(&self) -> String {
        self.output("stdout")
    }

    pub fn stderr(&self) -> String {
        self.output("stderr")
    }

    /// Waits until the task's standard output contains `text`.
    pub fn wait_for_output(&self, text: &str) {
        eventually(&format!("output {text:?}"), || self.stdout().contains(text));
    }

    pub fn shim_log(&self) -> String {
        fs::read_to_string(self.shim_dir().join("shim.log")).unwrap_or_default()
    }

    pub fn cgroup(&self) -> Cgroup {
        Cgroup::new(Path::new(&self.parent).join(&self.id)).unwrap()
    }

    /// The stat line and cgroups of every live process that has this fixture's marker in its environment.
    pub fn processes(&self) -> Vec<String> {
        let marker = format!("FLOE_TEST_MARK={}", self.id);
        let read = |entry: &fs::DirEntry, name: &str| fs::read_to_string(entry.path().join(name)).unwrap_or_default();
        fs::read_dir("/proc")
            .unwrap()
            .flatten()
            .filter(|entry| {
                fs::read(entry.path().join("environ"))
                    .is_ok_and(|environ| environ.split(|byte| *byte == 0).any(|item| item == marker.as_bytes()))
            })
            .map(|entry| (read(&entry, "stat"), read(&entry, "cgroup")))
            .filter(|(stat, _)| is_alive(stat))
            .map(|(stat, cgroups)| format!("{stat} {}", cgroups.replace('\n', " ")))
            .collect()
    }

    fn mounts(&self) -> Vec<String> {
        let root = self.root.path().to_str().unwrap();
        fs::read_to_string("/proc/self/mountinfo")
            .unwrap()
            .lines()
            .filter(|line| line.contains(root) || line.contains("/run/floe/shim"))
            .map(str::to_owned)
            .collect()
    }
}

/// A cgroup can be removed while a killed process in it is still exiting.
fn is_alive(stat: &str) -> bool {
    const PF_EXITING: u64 = 4;
    let flags = stat.rsplit_once(") ").and_then(|(_, fields)| fields.split(' ').nth(6));
    flags.is_some_and(|flags| flags.parse::<u64>().unwrap() & PF_EXITING == 0)
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let cgroup_leaked = self.cgroup().exists();
        let destroyed = destroy(&self.shim_dir());
        // Stop the zygote, which may be in this test's cgroup. The next test that needs it restarts it.
        zygote().stop();
        let removed = Cgroup::new(&self.parent).unwrap().remove();
        // A test that already failed only cleans up.
        if std::thread::panicking() {
            return;
        }
        destroyed.unwrap();
        removed.unwrap();
        assert!(!cgroup_leaked, "the task's cgroup was left behind");
        assert_eq!(self.processes(), Vec::<String>::new(), "processes were left behind");
        assert_eq!(self.mounts(), Vec::<String>::new(), "mounts were left behind");
        assert!(!self.shim_dir().exists());
    }
}

/// A file system that is unmounted when the test ends, even on failure.
pub struct TestMount(PathBuf);

impl TestMount {
    pub fn new(kind: &str, options: &str, path: PathBuf) -> Self {
        fs::create_dir_all(&path).unwrap();
        let status = Command::new("mount").args(["-t", kind, "-o", options, kind]).arg(&path).status().unwrap();
        assert!(status.success(), "mount a {kind} as root");
        Self(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TestMount {
    fn drop(&mut self) {
        // A process that another test has just forked holds this test's files until it calls exec.
        let unmounted = Command::new("umount").arg("--lazy").arg(&self.0).status();
        assert!(std::thread::panicking() || unmounted.is_ok_and(|status| status.success()), "unmount {}", self.0.display());
    }
}

/// Polls for a condition that has no event to wait on.
pub fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "never happened: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}
