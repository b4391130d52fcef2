//! Snapshots of the resources in a test's simulated machine (its "world"), compared before and after the test to detect leaks.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Command,
};

/// Path fragments of the cgroups that agents use by default.
const DEFAULT_CGROUPS: [&str; 2] = ["/floe.slice", "/floe-up.slice"];
/// Maximum depth of a task's cgroup below the hierarchy's mount point.
const CGROUP_DEPTH: usize = 4;
/// Paths in an agent's data directory that hold state for non-terminal tasks: shim and fetcher records, Nix GC roots, image references and
/// prefetched artifacts.
const TASK_STATE_DIRS: [&str; 4] = ["client/shims", "client/nix", "client/images/users", "alloc/.fetched"];

/// Identifies the resources that belong to a world.
#[derive(Clone, Debug)]
pub(super) struct Markers {
    /// Appears in the world's cgroup names and in its processes' environment.
    pub(super) tag: String,
    /// The world's directory.
    pub(super) dir: PathBuf,
    /// Whether the world owns the default cgroup. Only one world at a time can.
    pub(super) default_cgroup: bool,
}

impl Markers {
    /// Whether `text` contains the tag. No digit may follow it, so that "-1" does not match "-10".
    fn matches_text(&self, text: &str) -> bool {
        text.split(&self.tag).skip(1).any(|rest| !rest.starts_with(|c: char| c.is_ascii_digit()))
    }

    /// Whether a process has the tag in its cgroup, command line or environment.
    fn matches_process(&self, pid: i32) -> bool {
        let default = |text: &str| self.default_cgroup && DEFAULT_CGROUPS.iter().any(|c| text.contains(c));
        ["cmdline", "cgroup", "environ"].map(|file| read_proc(pid, file)).iter().any(|text| self.matches_text(text) || default(text))
    }

    /// Returns the PIDs of all matching processes, in any namespace.
    pub(super) fn processes(&self) -> Vec<i32> {
        all_processes().filter(|pid| self.matches_process(*pid)).collect()
    }
}

/// A snapshot of a world's network links, nftables tables, mounts, files, cgroups and processes.
#[derive(Debug)]
pub(crate) struct Footprint {
    links: BTreeSet<String>,
    /// nftables tables and their map elements, without chains.
    tables: BTreeSet<String>,
    mounts: BTreeSet<String>,
    files: BTreeSet<String>,
    pub(super) cgroups: BTreeSet<PathBuf>,
    processes: BTreeSet<String>,
    pub(super) pids: Vec<i32>,
}

impl Footprint {
    /// Takes a snapshot from the current thread's namespaces.
    pub(super) fn take(markers: &Markers) -> Self {
        let (pids, processes) = processes(markers);
        let (files, cgroups) = (files(&markers.dir), Self::cgroups_of(markers));
        Footprint { links: links(), tables: tables(), mounts: mounts(), files, cgroups, processes, pids }
    }

    /// Returns the world's cgroups.
    pub(super) fn cgroups_of(markers: &Markers) -> BTreeSet<PathBuf> {
        let mut found = BTreeSet::new();
        collect_cgroups(Path::new("/sys/fs/cgroup"), markers, CGROUP_DEPTH, &mut found);
        found
    }

    /// Lists the resources that are not in `before`. A stopped agent keeps its bridge, its empty nftables table and its empty cgroup for
    /// its next start; these are allowed for the agents whose bridges are in `bridges`.
    pub(super) fn leaks_since(&self, before: &Footprint, bridges: &[String], markers: &Markers) -> Vec<String> {
        let mut leaks = Vec::new();
        let mut add = |kind: &str, now: &BTreeSet<String>, then: &BTreeSet<String>, allowed: &dyn Fn(&str) -> bool| {
            leaks.extend(now.difference(then).filter(|n| !allowed(n)).map(|n| format!("{kind}: {n}")));
        };
        let is_agent_bridge = |name: &str| bridges.iter().any(|b| b == name);
        add("link", &self.links, &before.links, &is_agent_bridge);
        add("nftables", &self.tables, &before.tables, &|t| {
            t.strip_prefix("table ip ").or_else(|| t.strip_prefix("table ip6 ")).is_some_and(|name| {
                // The service addresses, the filter and DNS stay, so that they keep working while the agent is stopped.
                is_agent_bridge(name.trim_end_matches("-dns"))
                    || ["-services", "-isolation"]
                        .iter()
                        .filter_map(|suffix| name.split_once(suffix))
                        .any(|(bridge, _)| is_agent_bridge(bridge))
            })
        });
        add("mount", &self.mounts, &before.mounts, &|_| false);
        add("file", &self.files, &before.files, &|_| false);
        add("process", &self.processes, &before.processes, &|_| false);
        let is_kept_cgroup = |path: &Path| {
            let below =
                path.components().skip_while(|c| !c.as_os_str().to_string_lossy().starts_with(&markers.tag)).skip(1).collect::<PathBuf>();
            !bridges.is_empty() && (below.as_os_str().is_empty() || below == Path::new("shims"))
        };
        leaks.extend(self.cgroups.difference(&before.cgroups).filter(|c| !is_kept_cgroup(c)).map(|c| format!("cgroup: {}", c.display())));
        leaks
    }
}

fn output(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().unwrap_or_else(|e| panic!("run {program}: {e}"));
    assert!(output.status.success(), "{program} {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn links() -> BTreeSet<String> {
    let text = output("ip", &["-o", "link"]);
    text.lines().filter_map(|l| Some(l.split(": ").nth(1)?.split('@').next()?.to_owned())).collect()
}

fn tables() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut table = String::new();
    let mut in_elements = false;
    for line in output("nft", &["list", "ruleset"]).lines().map(str::trim) {
        if let Some(name) = line.strip_prefix("table ") {
            table = format!("table {}", name.trim_end_matches(" {"));
            found.insert(table.clone());
        }
        in_elements |= line.starts_with("elements");
        if in_elements {
            found.insert(format!("{table}: {line}"));
        }
        in_elements &= !line.ends_with('}');
    }
    found
}

/// Mount points with their file systems.
fn mounts() -> BTreeSet<String> {
    let text = fs::read_to_string("/proc/thread-self/mountinfo").unwrap();
    let point = |line: &str| {
        let mut fields = line.split(' ');
        Some(format!("{} ({})", fields.nth(4)?, fields.skip_while(|f| *f != "-").nth(1)?))
    };
    text.lines().filter_map(point).collect()
}

/// Lists the files in the world's /run, the agents' per-task state and the contents of temporary directories. Ignores locks, tokens and
/// empty directories in /run.
fn files(dir: &Path) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    collect_files(Path::new("/run"), &mut found);
    found.retain(|f| !f.starts_with("/run/floe/locks/") && !f.starts_with("/run/floe/tokens/"));
    let data = entries(dir).filter(|path| path.extension().is_some_and(|e| e == "data"));
    let task_state = data.flat_map(|data| TASK_STATE_DIRS.map(|subdir| data.join(subdir)));
    let inside = [dir.join("tmp"), dir.join("lib")].into_iter().chain(task_state).flat_map(|subdir| entries(&subdir));
    found.extend(inside.map(|path| path.display().to_string()));
    found
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn collect_files(dir: &Path, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|t| t.is_dir()) {
            collect_files(&entry.path(), found);
        } else {
            found.insert(entry.path().display().to_string());
        }
    }
}

fn collect_cgroups(dir: &Path, markers: &Markers, depth: usize, found: &mut BTreeSet<PathBuf>) {
    if depth == 0 {
        return;
    }
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if !entry.file_type().is_ok_and(|t| t.is_dir()) {
            continue;
        }
        let path = entry.path();
        let text = path.to_string_lossy();
        if markers.matches_text(&text) || (markers.default_cgroup && DEFAULT_CGROUPS.iter().any(|c| text.contains(c))) {
            found.insert(path.clone());
        }
        collect_cgroups(&path, markers, depth - 1, found);
    }
}

/// Returns the processes that are in the world's network namespaces or match its markers.
fn processes(markers: &Markers) -> (Vec<i32>, BTreeSet<String>) {
    let inode = |path: &str| fs::metadata(path).map(|m| m.ino()).ok();
    let networks: Vec<u64> = ["/proc/thread-self/ns/net", "/run/netns/outside"].iter().filter_map(|p| inode(p)).collect();
    let in_network = |pid: i32| inode(&format!("/proc/{pid}/ns/net")).is_some_and(|n| networks.contains(&n));
    let pids: Vec<i32> = all_processes().filter(|pid| in_network(*pid) || markers.matches_process(*pid)).collect();
    let descriptions = pids.iter().map(|pid| format!("{pid} {}", read_proc(*pid, "cmdline"))).collect();
    (pids, descriptions)
}

/// Returns all PIDs except this process's own.
fn all_processes() -> impl Iterator<Item = i32> {
    let own = i32::try_from(std::process::id()).unwrap();
    fs::read_dir("/proc").unwrap().flatten().filter_map(|e| e.file_name().to_str()?.parse().ok()).filter(move |pid| *pid != own)
}

/// Reads a file in `/proc/<pid>`. Returns an empty string if the process is gone.
fn read_proc(pid: i32, file: &str) -> String {
    fs::read(format!("/proc/{pid}/{file}")).map(|b| String::from_utf8_lossy(&b).replace('\0', " ")).unwrap_or_default()
}
