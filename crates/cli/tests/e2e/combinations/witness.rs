//! What the tasks have acknowledged, and which servers run. Both are read from the machine, so floe has no say in them.

use crate::world::World;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

/// The programs of database servers, each with a file of the data directory, in which it works.
const SERVERS: [(&str, &str); 2] = [("postgres", "PG_VERSION"), ("mariadbd", "ibdata1")];

/// A row that a writer has stored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ack {
    pub(super) namespace: String,
    /// `site`, `cron` or `batch`.
    pub(super) role: String,
    pub(super) release: u32,
    pub(super) id: String,
}

#[derive(Default)]
pub(super) struct Witness {
    /// In the order in which they were seen.
    pub(super) acks: Vec<Ack>,
    /// How much of each log has been read.
    offsets: BTreeMap<PathBuf, usize>,
    pub(super) has_seen_server: bool,
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The shared directory of each allocation of each node.
pub(super) fn allocations(world: &World) -> impl Iterator<Item = PathBuf> {
    entries(&world.dir().join("nodes")).flat_map(|node| entries(&node.join("alloc"))).map(|alloc| alloc.join("alloc"))
}

/// No task prints enough for a second file.
pub(super) fn logs(world: &World) -> impl Iterator<Item = PathBuf> {
    allocations(world).flat_map(|alloc| entries(&alloc.join("logs"))).filter(|file| file.extension().is_some_and(|number| number == "0"))
}

fn parse(line: &str) -> Option<Ack> {
    let ["ack", namespace, role, release, id] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
    Some(Ack { namespace: namespace.to_owned(), role: role.to_owned(), release: release.parse().ok()?, id: id.to_owned() })
}

/// The data directory and the task of a process that belongs to a database server of the world.
fn server(world: &World, process: &Path) -> Option<((u64, u64), PathBuf)> {
    let name = fs::read_to_string(process.join("comm")).ok()?;
    let (_, file) = SERVERS.iter().find(|(program, _)| *program == name.trim_end())?;
    fs::read_to_string(process.join("cgroup")).ok().filter(|cgroups| cgroups.contains(&format!("{}.", world.tag())))?;
    fs::metadata(process.join("cwd").join(file)).ok()?;
    let directory = fs::metadata(process.join("cwd")).ok()?;
    Some(((directory.dev(), directory.ino()), fs::read_link(process.join("ns/pid")).ok()?))
}

impl Witness {
    /// Takes in the new acknowledgements, and fails if two tasks run a server on one directory.
    pub(super) fn look(&mut self, world: &World) {
        for file in logs(world).filter(|file| file.to_string_lossy().contains(".stdout.")) {
            let offset = self.offsets.entry(file.clone()).or_default();
            let Ok(bytes) = fs::read(&file) else { continue };
            let end = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1).max(*offset);
            self.acks.extend(String::from_utf8_lossy(bytes.get(*offset..end).unwrap_or_default()).lines().filter_map(parse));
            *offset = end;
        }
        let mut tasks = BTreeMap::<_, BTreeSet<_>>::new();
        for (directory, task) in entries(Path::new("/proc")).filter_map(|process| server(world, &process)) {
            tasks.entry(directory).or_default().insert(task);
        }
        self.has_seen_server |= !tasks.is_empty();
        assert!(tasks.values().all(|own| own.len() == 1), "two database servers run on one directory");
    }
}
