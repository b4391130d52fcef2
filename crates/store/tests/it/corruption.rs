//! Bit rot in the log file is reported, and corrupt data is never served.

use crate::support::*;
use floe_store::{
    DataDir, LogError, LogStore,
    fake_disk::{Disk, Fault, SeededRng},
};

/// Number of corrupted files to try. `FLOE_DAMAGES` overrides it.
fn rounds() -> u64 {
    std::env::var("FLOE_DAMAGES").map_or(600, |count| count.parse().expect("FLOE_DAMAGES is a number"))
}

/// Writes a log of 200 entries, followed by a vote.
fn write_log(disk: &Disk) -> LogStore {
    let log = open(disk, 0);
    for index in 0..200 {
        append(&log, vec![record(1, index, 300)]).unwrap();
    }
    vote(&log, b"the vote").unwrap();
    log
}

#[test]
fn corruption_is_detected_or_harmless() {
    let disk = Disk::new(Fault::None);
    write_log(&disk).close();
    check_random_corruption(&disk.content());
}

/// Covers bit rot in a log that was not closed cleanly, where a corrupt last commit could be mistaken for a torn one.
#[test]
fn corruption_is_detected_after_power_cut() {
    let disk = Disk::new(Fault::None);
    let log = write_log(&disk);
    while !log.both_commit_slots_current() {
        std::thread::yield_now();
    }
    check_random_corruption(&disk.content());
}

/// Corrupts copies of the file at random, and checks that each is either rejected or served intact.
fn check_random_corruption(content: &[u8]) {
    let (rounds, mut detected, mut harmless, mut wrong) = (rounds(), 0, 0, vec![]);
    for seed in 0..rounds {
        let mut rng = SeededRng::new(seed);
        let mut bad = content.to_owned();
        let length = [1, 8, 512, 4096][usize::try_from(rng.below(4)).unwrap()];
        let start = usize::try_from(rng.below(bad.len() as u64)).unwrap();
        let kind = rng.below(3);
        for byte in bad.iter_mut().skip(start).take(length) {
            *byte = match kind {
                0 => 0,
                1 => !*byte,
                _ => u8::try_from(rng.below(256)).unwrap(),
            };
        }
        match read_back(bad) {
            Ok(ReadOutcome::Intact) => harmless += 1,
            Ok(ReadOutcome::Wrong(detail)) => wrong.push(format!("seed {seed}: damage at {start}: {detail}")),
            Err(_) => detected += 1,
        }
    }
    assert!(wrong.is_empty(), "damage was served: {wrong:#?}");
    assert!(detected > rounds / 20, "only {detected} of {rounds} were found; {harmless} hit unused pages");
}

/// The result of reading a corrupted file that opened successfully.
enum ReadOutcome {
    Intact,
    Wrong(String),
}

fn read_back(content: Vec<u8>) -> Result<ReadOutcome, LogError> {
    let log = LogStore::open_on(Disk::with_content(content, Fault::None), 0)?;
    let all = log.read(0..1000)?;
    let is_intact = all == expected_records(200) && log.vote().as_deref() == Some(b"the vote");
    Ok(if is_intact { ReadOutcome::Intact } else { ReadOutcome::Wrong(format!("{} entries, vote {:?}", all.len(), log.vote())) })
}

/// Record checksums cannot detect a missing record. If the vote disappeared unnoticed, the server could vote twice.
#[test]
fn corrupt_vote_key_is_detected() {
    let disk = Disk::new(Fault::None);
    write_log(&disk).close();
    let content = disk.content();
    let offsets: Vec<usize> = content.windows(4).enumerate().filter(|(_, matched)| matched == b"vote").map(|(at, _)| at).collect();
    let matched = offsets.iter().filter(|at| {
        let mut bad = content.clone();
        bad[**at] = b'n';
        match read_back(bad) {
            Ok(ReadOutcome::Wrong(detail)) => panic!("corrupt key at {at} went undetected: {detail}"),
            other => other.is_err(),
        }
    });
    assert!(matched.count() > 0, "none of the {} occurrences of the vote key is in a live page", offsets.len());
}

fn expected_records(count: u64) -> Vec<floe_store::LogRecord> {
    (0..count).map(|index| record(1, index, 300)).collect()
}

#[test]
fn corruption_error_names_file_and_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(dir.path()).unwrap();
    let path = dir.path().join("server/raft.redb");
    for content in [b"".as_slice(), b"not a database at all", &[0; 10_000]] {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, content).unwrap();
        let error = LogStore::open(&data_dir).err().unwrap_or_else(|| panic!("{} bytes were accepted as a log", content.len()));
        let text = error.to_string();
        assert!(matches!(error, LogError::Corrupt { .. }), "{error:?}");
        assert!(text.contains("server/raft.redb") && text.contains("floe operator reset"), "{text}");
        assert_eq!(std::fs::read(&path).unwrap(), content, "the corrupt file is left untouched");
    }
}

#[test]
fn newer_format_is_rejected() {
    use redb::{Database, TableDefinition};
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(dir.path()).unwrap();
    LogStore::open(&data_dir).unwrap().close();
    {
        let path = dir.path().join("server/raft.redb");
        let database = Database::open(&path).unwrap();
        let txn = database.begin_write().unwrap();
        let body = 2_u32.to_be_bytes();
        let mut sum = crc32fast::Hasher::new();
        sum.update(&6_u64.to_be_bytes());
        sum.update(b"format");
        sum.update(&body);
        let record = [sum.finalize().to_be_bytes(), body].concat();
        txn.open_table(TableDefinition::<&str, &[u8]>::new("meta")).unwrap().insert("format", record.as_slice()).unwrap();
        txn.commit().unwrap();
    }
    let error = LogStore::open(&data_dir).err().unwrap();
    assert!(matches!(error, LogError::FutureFormat { found: 2, supported: 1, .. }), "{error:?}");
    assert!(error.to_string().contains("upgrade floe"), "{error}");
}
