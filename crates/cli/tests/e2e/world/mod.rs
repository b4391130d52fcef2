//! A simulated machine for one test: private namespaces, entered by the test's thread and inherited by everything it starts.
//!
//! ```text
//! outside (separate namespace) ext0 192.0.2.9 --- up0 192.0.2.1 the world's host, where agents run
//! ```
//!
//! The world has its own empty /run and /var/lib. The namespaces disappear with the thread, so only processes, cgroups and one directory
//! need cleanup.

mod footprint;
pub(crate) mod hosts;
mod machine;

use crate::agent::Agent;

use footprint::{Footprint, Markers};
use hosts::Host;
use nix::{
    mount::{MntFlags, MsFlags, mount, umount2},
    sched::{CloneFlags, setns, unshare},
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{
    fs::{self, File},
    io::Write,
    net::Ipv4Addr,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::{Duration, Instant},
};

/// The host's address on its uplink, which is the default route's interface.
pub(crate) const HOST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
/// Address of the peer in the `outside` namespace.
pub(crate) const OUTSIDE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 9);
/// Timeout for anything that is expected to happen. Generous, because test machines are slow and busy and only a failing test waits this
/// long.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(180);
/// Timeout for a whole test. A test that exceeds it is considered hung.
const TEST_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// How long processes, links and cgroups may linger after the agent has reported them gone.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval for polling conditions that have no blocking wait.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

const HOST_NETWORK_SETUP: &str = "\
link set lo up
netns add outside
link add up0 type veth peer name ext0 netns outside
addr add 192.0.2.1/24 dev up0
link set up0 up
route add default via 192.0.2.9
";
const OUTSIDE_NETWORK_SETUP: &str = "\
link set lo up
addr add 192.0.2.9/24 dev ext0
link set ext0 up
";

static NEXT_ID: AtomicU32 = AtomicU32::new(0);

/// One test's simulated machine.
pub(crate) struct World {
    markers: Markers,
    before: Footprint,
    agents: Mutex<Vec<Arc<Agent>>>,
    hosts: Mutex<Vec<Host>>,
    expected_errors: Mutex<Vec<String>>,
}

/// Runs a test in a new world, and fails it if it leaks anything.
pub(crate) fn world(test: impl FnOnce(&World) + Send) {
    run(false, test);
}

/// Like [`world`], for tests of `floe up` and `-dev`, which take no configuration and therefore use the default cgroup. These tests run one
/// at a time.
pub(crate) fn world_with_defaults(test: impl FnOnce(&World) + Send) {
    // A file, because nextest runs each test in a process of its own.
    let lock = File::create(std::env::temp_dir().join("floe-e2e-default-cgroup.lock")).unwrap();
    lock.lock().unwrap();
    run(true, test);
}

fn run(default_cgroup: bool, test: impl FnOnce(&World) + Send) {
    let _machine = machine::LeakGuard::new();
    let number = NEXT_ID.fetch_add(1, Ordering::Relaxed);
    let tag = format!("floe-e2e-{}-{number}", std::process::id());
    let markers = Markers { dir: std::env::temp_dir().join(&tag), tag, default_cgroup };
    let result = thread::scope(|scope| {
        let thread = thread::Builder::new().name(thread::current().name().unwrap_or("world").to_owned());
        let (running, finished) = mpsc::channel::<()>();
        let run_test = || {
            let _running = running;
            World::enter(markers.clone()).run_test(test);
        };
        let thread = thread.spawn_scoped(scope, run_test).expect("start the world's thread");
        let timed_out = finished.recv_timeout(TEST_TIMEOUT) == Err(RecvTimeoutError::Timeout);
        if timed_out {
            // Kill the world's processes to unblock the hung test.
            for pid in markers.processes() {
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        }
        let result = thread.join();
        assert!(!timed_out, "the test did not finish within {TEST_TIMEOUT:?}, and its processes were killed");
        result
    });
    if let Err(panic) = result {
        resume_unwind(panic);
    }
}

/// Polls until `poll` returns a value. On timeout, panics with the description `what`.
pub(crate) fn eventually<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out after {WAIT_TIMEOUT:?}: {what}");
        thread::sleep(POLL_INTERVAL);
    }
}

/// Unmounts once the mount is unused. A process that another test has just forked holds this test's files until it calls exec.
pub(crate) fn unmount(path: impl AsRef<Path>) {
    let attempt = || Some(nix::mount::umount(path.as_ref())).filter(|result| *result != Err(nix::errno::Errno::EBUSY));
    eventually(&format!("{} to be unused", path.as_ref().display()), attempt).unwrap();
}

/// A file bind-mounted over another one, in this world only. Unmounted on drop.
pub(crate) struct BindMount(&'static str);

impl BindMount {
    pub(crate) fn new(file: &Path, target: &'static str) -> Self {
        let none: Option<&str> = None;
        mount(Some(file), target, none, MsFlags::MS_BIND, none).expect("mount a file over another");
        Self(target)
    }
}

impl Drop for BindMount {
    fn drop(&mut self) {
        let _ = umount2(self.0, MntFlags::MNT_DETACH);
    }
}

impl World {
    /// Moves the current thread into new namespaces and sets up the network.
    fn enter(markers: Markers) -> Self {
        unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET).expect("create namespaces");
        let none: Option<&str> = None;
        mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none).expect("make mounts private to this namespace");
        mount(Some("e2e"), "/run", Some("tmpfs"), MsFlags::empty(), Some("mode=755")).expect("mount an empty /run");
        ip_batch(&[], HOST_NETWORK_SETUP);
        ip_batch(&["-n", "outside"], OUTSIDE_NETWORK_SETUP);
        fs::DirBuilder::new().mode(0o755).create(&markers.dir).expect("create the world's directory");
        for subdir in ["tmp", "lib"] {
            fs::create_dir(markers.dir.join(subdir)).unwrap();
        }
        mount(Some(&markers.dir.join("lib")), "/var/lib", none, MsFlags::MS_BIND, none).expect("mount an empty /var/lib");
        Self {
            before: Footprint::take(&markers),
            markers,
            agents: Mutex::default(),
            hosts: Mutex::default(),
            expected_errors: Mutex::default(),
        }
    }

    /// Runs the test, stops whatever is still running, and checks for leaks.
    fn run_test(self, test: impl FnOnce(&World)) {
        let mut result = catch_unwind(AssertUnwindSafe(|| test(&self)));
        if result.is_ok() {
            result = catch_unwind(AssertUnwindSafe(|| self.finish()));
        }
        if result.is_err() {
            self.print_logs();
        }
        self.force_cleanup();
        if let Err(panic) = result {
            resume_unwind(panic);
        }
    }

    /// Unique tag that identifies this test's directory, cgroups and processes on the machine.
    pub(crate) fn tag(&self) -> &str {
        &self.markers.tag
    }

    /// The test's private directory.
    pub(crate) fn dir(&self) -> &Path {
        &self.markers.dir
    }

    /// Temporary directory for commands and agents.
    pub(crate) fn tmp(&self) -> PathBuf {
        self.dir().join("tmp")
    }

    /// Writes a file in the world's directory and returns its path.
    pub(crate) fn file(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.dir().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        path
    }

    /// Allows errors that contain one of `patterns` in the agents' logs, for tests that provoke them.
    pub(crate) fn expect_errors(&self, patterns: &[&str]) {
        self.expected_errors.lock().unwrap().extend(patterns.iter().map(|&w| w.to_owned()));
    }

    /// Runs a closure in the `outside` network namespace.
    pub(crate) fn outside<T: Send>(&self, run: impl FnOnce() -> T + Send) -> T {
        Self::in_netns(Path::new("/run/netns/outside"), run)
    }

    /// Runs a closure in the given network namespace.
    pub(crate) fn in_netns<T: Send>(netns: &Path, run: impl FnOnce() -> T + Send) -> T {
        let netns = File::open(netns).unwrap_or_else(|e| panic!("open {}: {e}", netns.display()));
        let result = thread::scope(|scope| {
            let enter_and_run = move || {
                setns(netns, CloneFlags::CLONE_NEWNET).expect("enter a network namespace");
                run()
            };
            scope.spawn(enter_and_run).join()
        });
        result.unwrap_or_else(|panic| resume_unwind(panic))
    }

    pub(crate) fn register(&self, agent: Arc<Agent>) -> usize {
        let mut agents = self.agents.lock().unwrap();
        agents.push(agent);
        agents.len() - 1
    }

    pub(crate) fn count_agents(&self) -> usize {
        self.agents.lock().unwrap().len()
    }

    /// Stops all jobs and agents gracefully, then checks the logs and checks for leaks.
    fn finish(&self) {
        let agents = self.agents.lock().unwrap().clone();
        for server in agents.iter().filter(|a| a.is_server() && a.is_running()) {
            server.api().stop_all_jobs();
        }
        if agents.iter().any(|a| a.is_server() && a.is_running()) {
            Self::wait_for_cleanup(&agents);
        }
        for agent in agents.iter().rev().filter(|a| a.is_running()) {
            let status = agent.terminate();
            assert!(status.success(), "agent {} exited with {status}", agent.name());
        }
        self.check_logs(&agents);
        self.remove_hosts();
        self.assert_no_leaks();
    }

    /// Gives the nodes time to stop the allocations that the servers have forgotten or marked lost. An agent that exits before then keeps
    /// its mounts, which the leak check reports.
    fn wait_for_cleanup(agents: &[Arc<Agent>]) {
        let dirs: Vec<_> = agents.iter().filter(|a| a.is_running()).map(|a| format!(" {}/alloc/", a.data().display())).collect();
        let has_tasks = |mounts: String| dirs.iter().any(|dir| mounts.contains(dir));
        let deadline = Instant::now() + CLEANUP_TIMEOUT;
        while has_tasks(fs::read_to_string("/proc/thread-self/mountinfo").unwrap()) && Instant::now() < deadline {
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Takes a snapshot of the world's current resources.
    pub(crate) fn footprint(&self) -> Footprint {
        Footprint::take(&self.markers)
    }

    /// Waits until all resources created since the test started are gone, except those that stopped agents keep for their next start.
    pub(crate) fn assert_no_leaks(&self) {
        self.assert_no_leaks_since(&self.before);
    }

    /// Like [`World::assert_no_leaks`], but compares with the snapshot `before`.
    pub(crate) fn assert_no_leaks_since(&self, before: &Footprint) {
        let bridges: Vec<String> = self.agents.lock().unwrap().iter().map(|a| a.bridge().to_owned()).collect();
        let deadline = Instant::now() + CLEANUP_TIMEOUT;
        loop {
            let leaks = self.footprint().leaks_since(before, &bridges, &self.markers);
            if leaks.is_empty() {
                return;
            }
            assert!(Instant::now() < deadline, "left behind:\n  {}", leaks.join("\n  "));
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Asserts that no agent logged a panic or an unexpected error.
    fn check_logs(&self, agents: &[Arc<Agent>]) {
        let expected = self.expected_errors.lock().unwrap().clone();
        for agent in agents {
            for line in agent.log().lines() {
                assert!(!line.contains("panicked"), "agent {} panicked: {line}", agent.name());
                let error = line.contains(" ERROR ") && !expected.iter().any(|e| line.contains(e));
                assert!(!error, "agent {} logged an error: {line}", agent.name());
            }
        }
    }

    fn print_logs(&self) {
        for agent in self.agents.lock().unwrap().iter() {
            eprintln!("--- log of agent {}:\n{}", agent.name(), agent.log());
        }
    }

    /// Unmounts everything that the test and its agents mounted in the world's directory.
    pub(crate) fn unmount_all(&self) {
        Self::unmount_below(self.dir());
    }

    fn unmount_below(dir: &Path) {
        let mounts = fs::read_to_string("/proc/thread-self/mountinfo").unwrap_or_default();
        for point in mounts.lines().filter_map(|l| l.split(' ').nth(4)).filter(|p| Path::new(p).starts_with(dir)) {
            let _ = umount2(point, MntFlags::MNT_DETACH);
        }
    }

    /// Forcibly removes all leftovers, so that a failed test also leaves the machine unchanged.
    fn force_cleanup(&self) {
        let deadline = Instant::now() + CLEANUP_TIMEOUT;
        loop {
            for agent in self.agents.lock().unwrap().iter() {
                agent.kill_if_running();
            }
            let found = Footprint::take(&self.markers);
            for pid in &found.pids {
                let _ = kill(Pid::from_raw(*pid), Signal::SIGKILL);
            }
            for cgroup in found.cgroups.iter().rev() {
                let _ = fs::remove_dir(cgroup);
            }
            self.unmount_all();
            if found.pids.is_empty() && fs::remove_dir_all(self.dir()).is_ok() {
                break;
            }
            if Instant::now() > deadline {
                eprintln!("not removed: {:?}, {:?}, {}", found.pids, found.cgroups, self.dir().display());
                break;
            }
            thread::sleep(POLL_INTERVAL);
        }
        for cgroup in Footprint::cgroups_of(&self.markers).iter().rev() {
            let _ = fs::remove_dir(cgroup);
        }
    }
}

fn ip_batch(options: &[&str], lines: &str) {
    let mut ip = Command::new("ip").args(options).args(["-batch", "-"]).stdin(Stdio::piped()).spawn().expect("run ip");
    ip.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
    assert!(ip.wait().unwrap().success(), "ip failed to run:\n{lines}");
}

/// Creates a directory that all users can read and enter.
pub(crate) fn create_public_dir(path: &Path) {
    fs::create_dir_all(path).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}
