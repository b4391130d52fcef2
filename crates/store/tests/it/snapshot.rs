//! Snapshots are written atomically, and the older one is used when the newer one is corrupt.

use floe_store::{
    DataDir, SnapshotError, SnapshotId, SnapshotStore,
    fake_disk::{Dir, Fault, SeededRng},
    snapshot::{Directory, FsDirectory, RETAINED_SNAPSHOTS},
};
use std::{collections::BTreeMap, io, path::PathBuf, sync::Arc};

fn id(index: u64) -> SnapshotId {
    SnapshotId { index, term: 3 }
}
fn body(index: u64) -> Vec<u8> {
    format!("state at {index} ").into_bytes().repeat(200)
}
fn files(dir: &tempfile::TempDir) -> Vec<String> {
    let mut names: Vec<String> = std::fs::read_dir(path(dir)).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}
fn path(dir: &tempfile::TempDir) -> PathBuf {
    dir.path().join("server/snapshots")
}
fn store(dir: &tempfile::TempDir) -> SnapshotStore {
    SnapshotStore::open(&DataDir::open(dir.path()).unwrap()).unwrap()
}

#[test]
fn newest_two_are_retained_across_reopen() {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = store(&dir);
    assert_eq!(snapshots.newest().unwrap(), None);
    for index in [9, 80, 700] {
        snapshots.save(id(index), b"meta", &body(index)).unwrap();
    }
    assert_eq!(files(&dir), ["700-3.snap", "80-3.snap"]);
    assert_eq!(files(&dir).len(), RETAINED_SNAPSHOTS);
    let newest = reopen(&dir, snapshots).newest().unwrap().unwrap();
    assert_eq!((newest.id, newest.meta.as_slice(), newest.body), (id(700), b"meta".as_slice(), body(700)));
}

/// Drops the store and opens it again.
fn reopen(dir: &tempfile::TempDir, before: SnapshotStore) -> SnapshotStore {
    drop(before);
    store(dir)
}

#[test]
fn corrupt_snapshot_falls_back_to_older() {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = store(&dir);
    snapshots.save(id(1), b"", &body(1)).unwrap();
    snapshots.save(id(2), b"m", &body(2)).unwrap();
    let newest = path(&dir).join("2-3.snap");
    let good = std::fs::read(&newest).unwrap();
    let mut rng = SeededRng::new(1);
    for round in 0..400 {
        let mut bad = good.clone();
        match round % 3 {
            0 => bad.truncate(usize::try_from(rng.below(good.len() as u64)).unwrap()),
            1 => bad.extend([0; 3]),
            _ => {
                let bit = usize::try_from(rng.below(good.len() as u64 * 8)).unwrap();
                bad[bit / 8] ^= 1 << (bit % 8);
                if bad[8..12] != good[8..12] {
                    continue;
                }
            }
        }
        std::fs::write(&newest, &bad).unwrap();
        let error = snapshots.list().unwrap()[0].read().unwrap_err();
        assert!(matches!(error, SnapshotError::Corrupt { .. }), "{error:?}");
        assert!(error.to_string().contains("2-3.snap") && error.to_string().contains("floe operator reset"), "{error}");
        assert_eq!(snapshots.newest().unwrap().unwrap().id, id(1));
        assert_eq!(files(&dir), ["1-3.snap", "2-3.snap.damaged"], "the corrupt file is renamed, not deleted");
    }
    std::fs::copy(path(&dir).join("1-3.snap"), &newest).unwrap();
    assert_eq!(snapshots.newest().unwrap().unwrap().id, id(1), "a snapshot under the wrong name counts as corrupt");
}

#[test]
fn newer_format_is_an_error_and_not_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = store(&dir);
    snapshots.save(id(1), b"", &body(1)).unwrap();
    snapshots.save(id(2), b"", &body(2)).unwrap();
    let newest = path(&dir).join("2-3.snap");
    let mut bytes = std::fs::read(&newest).unwrap();
    bytes[11] = 2;
    std::fs::write(&newest, bytes).unwrap();
    assert!(matches!(snapshots.newest(), Err(SnapshotError::FutureFormat { found: 2, supported: 1, .. })));
}

#[test]
fn open_removes_temp_files_and_keeps_unrelated_ones() {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = store(&dir);
    snapshots.save(id(1), b"", &body(1)).unwrap();
    for name in ["2-3.snap.tmp", "notes.txt", "x-1.snap", "+4-1.snap"] {
        std::fs::write(path(&dir).join(name), "half").unwrap();
    }
    let snapshots = reopen(&dir, snapshots);
    assert_eq!(files(&dir), ["+4-1.snap", "1-3.snap", "notes.txt", "x-1.snap"]);
    assert_eq!(snapshots.list().unwrap().len(), 1);
}

/// After a fault at any operation, the newest acknowledged snapshot or a newer one is intact.
#[test]
fn saved_snapshot_survives_any_power_cut() {
    let mut cuts = 0;
    for cut in 0..40 {
        for fault in [Fault::PowerCut { at: cut }, Fault::SyncFails { at: cut }, Fault::Full { at: cut }] {
            for seed in 0..20 {
                let dir = Dir::new(fault);
                let acknowledged = save_until_it_fails(&dir);
                cuts += u64::from(acknowledged < 5);
                let found: BTreeMap<String, Vec<u8>> = dir.after_crash(&mut SeededRng::new(seed));
                let snapshots = SnapshotStore::open_in(Arc::new(Dir::with_content(found, Fault::None))).unwrap();
                let newest = snapshots.newest().unwrap();
                let index = newest.as_ref().map_or(0, |s| s.id.index);
                assert!(index >= acknowledged, "{fault:?} seed {seed}: snapshot {acknowledged} was kept, {index} was found");
                assert!(newest.is_none_or(|s| s.body == body(s.id.index)));
            }
        }
    }
    assert!(cuts > 100, "the faults came too late to matter");
}

fn save_until_it_fails(dir: &Dir) -> u64 {
    let Ok(snapshots) = SnapshotStore::open_in(Arc::new(dir.clone())) else { return 0 };
    (1..=5).take_while(|index| snapshots.save(id(*index), b"meta", &body(*index)).is_ok()).last().unwrap_or(0)
}

/// A directory on a full disk: only half of each write succeeds.
#[derive(Debug)]
struct FullDisk(FsDirectory);

impl Directory for FullDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.0.read(name)
    }
    fn write(&self, name: &str, fill: floe_store::snapshot::Fill<'_>) -> io::Result<()> {
        let mut whole = Vec::new();
        fill(&mut io::Cursor::new(&mut whole))?;
        self.0.write(name, &mut |file| file.write_all(&whole[..whole.len() / 2]))?;
        Err(io::ErrorKind::StorageFull.into())
    }
    fn sync_file(&self, name: &str) -> io::Result<()> {
        self.0.sync_file(name)
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }
    fn sync(&self) -> io::Result<()> {
        self.0.sync()
    }
}

#[test]
fn staged_snapshot_is_used_only_after_adoption() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let sent = store(&from).save(id(7), b"meta", &body(7)).unwrap().bytes().unwrap();
    let snapshots = store(&to);
    let staged = snapshots.stage(&sent).unwrap();
    assert_eq!((staged.id(), staged.read().unwrap().body), (id(7), body(7)));
    assert_eq!(snapshots.newest().unwrap(), None, "a staged snapshot is not used before adoption");
    assert_eq!(files(&to).len(), 1);
    let snapshots = reopen(&to, snapshots);
    assert!(files(&to).is_empty(), "a restart removes the staged snapshot");
    let staged = snapshots.stage(&sent).unwrap();
    let adopted = snapshots.adopt(&staged).unwrap();
    snapshots.discard(&staged).unwrap();
    assert_eq!(files(&to), ["7-3.snap"]);
    assert_eq!(adopted.read().unwrap(), snapshots.newest().unwrap().unwrap());
    assert_eq!(snapshots.adopt(&adopted).unwrap().id(), id(7), "adopting twice changes nothing");
    let discarded = snapshots.stage(&sent).unwrap();
    snapshots.discard(&discarded).unwrap();
    assert_eq!(files(&to), ["7-3.snap"]);
}

#[test]
fn a_transfer_outlives_its_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = store(&dir);
    let file = snapshots.save(id(7), b"meta", &body(7)).unwrap();
    let expected = file.bytes().unwrap();
    let (size, mut reader) = file.open().unwrap();
    for index in [8, 9] {
        snapshots.save(id(index), b"meta", &body(index)).unwrap();
    }
    assert!(file.open().is_err());
    let mut sent = Vec::new();
    assert_eq!(io::copy(&mut reader, &mut sent).unwrap(), size);
    assert_eq!(sent, expected);
}

#[test]
fn staging_corrupt_snapshot_leaves_no_file() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let sent = store(&from).save(id(7), b"meta", &body(7)).unwrap().bytes().unwrap();
    let snapshots = store(&to);
    let mut flipped = sent.clone();
    *flipped.last_mut().unwrap() ^= 1;
    for bad in [&sent[..sent.len() - 1], &flipped, b"rubbish"] {
        let error = snapshots.stage(bad).unwrap_err();
        assert!(matches!(error, SnapshotError::Corrupt { .. }) && error.to_string().contains("from another server"), "{error}");
    }
    assert!(files(&to).is_empty());
}

#[test]
fn full_disk_leaves_no_partial_file() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let sent = store(&from).save(id(7), b"meta", &body(7)).unwrap().bytes().unwrap();
    drop(store(&to));
    let full = SnapshotStore::open_in(Arc::new(FullDisk(FsDirectory::new(&path(&to))))).unwrap();
    assert!(matches!(full.stage(&sent), Err(SnapshotError::Io { .. })));
    assert!(matches!(full.save(id(8), b"", &body(8)), Err(SnapshotError::Io { .. })));
    assert!(files(&to).is_empty());
}
