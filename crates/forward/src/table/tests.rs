//! Tests of the log table: growing, rotated and removed files, and forwarder restarts.

#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use super::*;
use crate::{LogSource, TaskOutput, lines::MAX_LINE_BYTES};
use std::{
    fs::OpenOptions,
    io::Write,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

/// Allocations controlled by a test.
#[derive(Clone)]
pub(crate) struct FakeAllocations {
    pub(crate) dir: Arc<tempfile::TempDir>,
    allocs: Arc<Mutex<BTreeMap<AllocId, bool>>>,
    /// Makes opening any log directory fail.
    is_broken: Arc<AtomicBool>,
}

impl Allocations for FakeAllocations {
    fn all(&self) -> BTreeMap<AllocId, bool> {
        self.allocs.lock().unwrap().clone()
    }
    fn outputs(&self, alloc: &AllocId) -> Option<Outputs> {
        let source = Arc::new(LogSource { alloc: alloc.clone(), task: "t".to_owned(), ..LogSource::default() });
        let task = TaskOutput { stem: "t".to_owned(), max_file_bytes: 1_000, source };
        let log_dir = if self.is_broken.load(Ordering::Relaxed) { "x".repeat(300) } else { alloc.to_string() };
        Some(Outputs { root: self.dir.path().to_owned(), log_dir: log_dir.into(), tasks: vec![task] })
    }
}

impl FakeAllocations {
    pub(crate) fn new() -> Self {
        Self { dir: Arc::new(tempfile::tempdir().unwrap()), allocs: Arc::default(), is_broken: Arc::default() }
    }
    pub(crate) fn set(&self, alloc: &str, has_ended: bool) {
        self.allocs.lock().unwrap().insert(alloc.into(), has_ended);
    }
    pub(crate) fn remove(&self, alloc: &str) {
        self.allocs.lock().unwrap().remove(&AllocId::from(alloc));
    }
    pub(crate) fn path(&self, alloc: &str, file: u64) -> PathBuf {
        self.dir.path().join(alloc).join(format!("t.stdout.{file}"))
    }
    pub(crate) fn write(&self, alloc: &str, file: u64, text: &str) {
        let path = self.path(alloc, file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        OpenOptions::new().create(true).append(true).open(path).unwrap().write_all(text.as_bytes()).unwrap();
    }
    fn table(&self) -> LogTable {
        LogTable::open(Arc::new(self.clone()), self.dir.path().join("positions/x.json"))
    }
}

fn now() -> Timestamp {
    crate::timestamp(std::time::SystemTime::now())
}

/// Scans, gathers a batch and returns its lines as text.
fn next_lines(table: &mut LogTable) -> Vec<String> {
    table.scan();
    let batch = table.gather(1 << 20, now());
    batch.iter().flat_map(|part| &part.lines).map(|line| String::from_utf8_lossy(&line.text).into_owned()).collect()
}

#[test]
fn lines_are_read_once_across_rotation_and_restarts() {
    let fake = FakeAllocations::new();
    fake.table().scan();
    fake.set("a", false);
    fake.write("a", 0, "one\ntw");
    let mut table = fake.table();
    assert_eq!(next_lines(&mut table), ["one"]);
    table.commit();
    assert!(next_lines(&mut table).is_empty(), "the second line is unterminated");
    fake.write("a", 0, "o\n");
    fake.write("a", 1, "three\n");
    assert_eq!(next_lines(&mut table), ["two", "three"]);
    // The forwarder stopped before the lines were committed.
    let mut table = fake.table();
    assert_eq!(next_lines(&mut table), ["two", "three"]);
    table.commit();
    let mut table = fake.table();
    assert!(next_lines(&mut table).is_empty());
    fake.write("a", 1, "four\nfi");
    fake.set("a", true);
    assert_eq!(next_lines(&mut table), ["four", "fi"]);
    assert!(table.finished.is_empty(), "the lines are still in flight");
    table.commit();
    table.scan();
    assert_eq!((table.finished.len(), table.lost_bytes), (1, 0));
    let mut table = fake.table();
    assert!(next_lines(&mut table).is_empty() && table.finished.len() == 1);
    fake.remove("a");
    table.scan();
    assert!(table.finished.is_empty());
}

#[test]
fn unread_output_that_is_removed_is_counted_and_reported() {
    let fake = FakeAllocations::new();
    fake.table().scan();
    fake.set("a", false);
    fake.write("a", 0, "12345678\nabc\n");
    let mut table = fake.table();
    assert_eq!(next_lines(&mut table).len(), 2);
    table.commit();
    fake.write("a", 0, "lost\n");
    fake.write("a", 1, "lost, too\n");
    table.scan();
    assert_eq!(table.backlog(), 15);
    fake.write("a", 3, "there\n");
    [0, 1].iter().for_each(|file| fs::remove_file(fake.path("a", *file)).unwrap());
    // No scan saw the third file, so it counts as full.
    let marker = "[floe: 1015 bytes of output were lost here: rotation removed them before they were forwarded]";
    assert_eq!(next_lines(&mut table), [marker, "there"]);
    assert_eq!(table.lost_bytes, 1_015);
    table.commit();
    fake.write("a", 3, "rest\n");
    table.scan();
    fake.remove("a");
    table.scan();
    assert_eq!((table.lost_bytes, table.backlog()), (1_020, 0));
}

#[test]
fn in_flight_lines_survive_removal_of_their_file() {
    let fake = FakeAllocations::new();
    fake.table().scan();
    fake.set("a", false);
    fake.write("a", 0, "sent\n");
    let mut table = fake.table();
    assert_eq!(next_lines(&mut table), ["sent"]);
    fake.write("a", 1, "next\n");
    fs::remove_file(fake.path("a", 0)).unwrap();
    table.scan();
    table.commit();
    assert_eq!((next_lines(&mut table), table.lost_bytes), (vec!["next".to_owned()], 0));
}

#[test]
fn transient_open_failure_keeps_the_position() {
    let fake = FakeAllocations::new();
    fake.table().scan();
    fake.set("a", false);
    fake.write("a", 0, "one\n");
    let mut table = fake.table();
    assert_eq!(next_lines(&mut table), ["one"]);
    table.commit();
    fake.write("a", 0, "two\n");
    for is_broken in [true, false] {
        fake.is_broken.store(is_broken, Ordering::Relaxed);
        table = fake.table();
        assert_eq!(next_lines(&mut table), if is_broken { vec![] } else { vec!["two"] });
    }
    assert_eq!(table.lost_bytes, 0);
}

#[test]
fn new_forwarder_sends_existing_logs_of_running_allocs() {
    let fake = FakeAllocations::new();
    fake.set("runs", false);
    fake.set("over", true);
    fake.write("runs", 7, "seven\n");
    fake.write("over", 0, "old\n");
    let mut table = fake.table();
    assert_eq!((next_lines(&mut table), table.lost_bytes), (vec!["seven".to_owned()], 0));
    // An unreadable checkpoint is treated as missing.
    fs::write(fake.dir.path().join("positions/x.json"), "{").unwrap();
    assert_eq!(next_lines(&mut fake.table()), ["seven"]);
}

#[test]
fn busy_log_does_not_starve_others() {
    let fake = FakeAllocations::new();
    fake.table().scan();
    for alloc in ["a", "b", "c"] {
        fake.set(alloc, false);
        fake.write(alloc, 0, &format!("{}\n", "x".repeat(99)).repeat(if alloc == "a" { 10_000 } else { 2_000 }));
    }
    let mut table = fake.table();
    table.scan();
    let mut served = Vec::new();
    for _ in 0..3 {
        let batch = table.gather(2 * MIN_SHARE_BYTES, now());
        let bytes: usize = batch.iter().flat_map(|part| &part.lines).map(|line| line.text.len()).sum();
        assert!(bytes <= 2 * MIN_SHARE_BYTES);
        served.extend(batch.iter().map(|part| part.source.alloc.to_string()));
        table.commit();
    }
    assert!(["a", "b", "c"].iter().all(|alloc| served.iter().filter(|id| id == alloc).count() == 2), "{served:?}");
}

#[test]
fn tolerates_symlinks_huge_file_numbers_and_truncation() {
    let fake = FakeAllocations::new();
    fake.table().scan();
    fake.set("a", false);
    fake.write("a", 0, &"y".repeat(MAX_LINE_BYTES + 1));
    std::os::unix::fs::symlink("/etc/passwd", fake.path("a", 1)).unwrap();
    fs::create_dir(fake.path("a", 2)).unwrap();
    let mut table = fake.table();
    assert_eq!(next_lines(&mut table).iter().map(String::len).collect::<Vec<_>>(), [MAX_LINE_BYTES]);
    table.commit();
    fake.write("a", u64::MAX, "far\n");
    fs::remove_file(fake.path("a", 0)).unwrap();
    assert_eq!(next_lines(&mut table).last().map(String::as_str), Some("far"));
    assert!(table.lost_bytes > u64::MAX / 2, "skipped files are counted without iterating over them");
    table.commit();
    // The task truncates the file and writes again.
    fs::write(fake.path("a", u64::MAX), "a\n").unwrap();
    assert_eq!(next_lines(&mut table), ["a"]);
}
