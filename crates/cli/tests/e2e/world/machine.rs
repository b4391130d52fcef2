//! Prerequisite checks and leak detection on the real machine, which hosts the tests' simulated machines ("worlds").

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    process::Command,
    sync::{Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

/// Executables that the tests run, with the Debian packages that provide them.
const TOOLS: &[(&str, &str)] = &[
    ("ip", "iproute2"),
    ("nft", "nftables"),
    ("/usr/bin/busybox", "busybox-static"),
    ("curl", "curl"),
    ("docker-registry", "docker-registry"),
    ("openssl", "openssl"),
    ("skopeo", "skopeo"),
    ("gzip", "gzip"),
    ("tar", "tar"),
    ("setpriv", "util-linux"),
    ("umoci", "umoci"),
];
/// Grace period for unrelated activity on the machine that looks like a leak.
const LEAK_GRACE_PERIOD: Duration = Duration::from_secs(5);

/// Number of live worlds, and the machine's resources before the first one was created.
static WORLDS: Mutex<(usize, BTreeSet<String>)> = Mutex::new((0, BTreeSet::new()));

/// Guard that checks the machine for leaks, held while a world exists.
pub(super) struct LeakGuard;

impl LeakGuard {
    pub(super) fn new() -> Self {
        check_prerequisites();
        let mut worlds = WORLDS.lock().unwrap_or_else(PoisonError::into_inner);
        if worlds.0 == 0 {
            worlds.1 = resources();
        }
        worlds.0 += 1;
        LeakGuard
    }
}

/// Only the last guard checks for leaks, because by then no world is still running.
impl Drop for LeakGuard {
    fn drop(&mut self) {
        let mut worlds = WORLDS.lock().unwrap_or_else(PoisonError::into_inner);
        worlds.0 -= 1;
        if worlds.0 > 0 || thread::panicking() {
            return;
        }
        let deadline = Instant::now() + LEAK_GRACE_PERIOD;
        loop {
            let now = resources();
            let leaks: Vec<&String> = now.difference(&worlds.1).collect();
            if leaks.is_empty() {
                return;
            }
            assert!(Instant::now() < deadline, "leaked on the real machine: {leaks:#?}");
            thread::sleep(Duration::from_millis(100));
        }
    }
}

fn check_prerequisites() {
    assert!(nix::unistd::geteuid().is_root(), "the end-to-end tests create namespaces, bridges and cgroups: run them as root");
    for (tool, package) in TOOLS {
        let found = Command::new(tool).arg("--help").output().is_ok();
        assert!(found, "the end-to-end tests need {tool}: apt-get install {package}");
    }
    for namespace in ["net", "mnt", "user", "pid"] {
        let path = format!("/proc/self/ns/{namespace}");
        assert!(Path::new(&path).exists(), "the end-to-end tests need a kernel with {namespace} namespaces");
    }
}

/// Lists the machine's links, nftables tables, named namespaces, mounts, cgroups and directories whose names suggest that floe or its tests
/// created them.
fn resources() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut add = |kind: &str, names: Vec<String>| found.extend(names.into_iter().map(|n| format!("{kind} {n}")));
    let lines = |program: &str, arguments: &[&str]| {
        let output = Command::new(program).args(arguments).output().unwrap_or_else(|e| panic!("run {program}: {e}"));
        String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect::<Vec<_>>()
    };
    let ours = |name: &str| name.starts_with("fl") || name.starts_with("e2e-") || name.starts_with("up0") || name.starts_with("ext0");
    let links = lines("ip", &["-o", "link"]).iter().filter_map(|l| Some(l.split(": ").nth(1)?.to_owned())).filter(|n| ours(n)).collect();
    add("link", links);
    add("nft", lines("nft", &["list", "tables"]).into_iter().filter(|t| t.rsplit(' ').next().is_some_and(ours)).collect());
    let tag = format!("floe-e2e-{}-", std::process::id());
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
    add("mount", mounts.lines().filter(|l| l.contains(&tag)).map(str::to_owned).collect());
    let names = |dir: &str| fs::read_dir(dir).into_iter().flatten().flatten().map(|e| e.file_name().to_string_lossy().into_owned());
    let tagged_entries = |dir: &str| names(dir).filter(|n| n.starts_with(&tag)).map(|n| format!("{dir}/{n}")).collect::<Vec<_>>();
    add("netns", tagged_entries("/run/netns"));
    add("folder", tagged_entries(&std::env::temp_dir().to_string_lossy()));
    let roots = names("/sys/fs/cgroup").map(|n| format!("/sys/fs/cgroup/{n}"));
    add("cgroup", roots.chain(["/sys/fs/cgroup".to_owned()]).flat_map(|root| tagged_entries(&root)).collect());
    found
}
