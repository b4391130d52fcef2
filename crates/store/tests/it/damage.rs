//! Bit rot in the log file is reported, and corrupt data is never served.

use crate::support::*;
use floe_store::{
    DataFolder, LogError, LogStore,
    twin::{Chance, Disk, Fault},
};

/// Number of corrupted files to try. `FLOE_DAMAGES` overrides it.
fn rounds() -> u64 {
    std::env::var("FLOE_DAMAGES").map_or(600, |count| count.parse().expect("FLOE_DAMAGES is a number"))
}

/// Writes a log of 200 entries, followed by a vote.
fn written(disk: &Disk) -> LogStore {
    let log = open(disk, 0);
    for index in 0..200 {
        append(&log, vec![record(1, index, 300)]).unwrap();
    }
    vote(&log, b"the vote").unwrap();
    log
}

#[test]
fn a_damaged_block_is_found_or_is_not_in_use() {
    let disk = Disk::new(Fault::None);
    written(&disk).close();
    damage(&disk.content());
}

/// Covers bit rot in a log that was not closed cleanly, where a corrupt last commit could be mistaken for a torn one.
#[test]
fn a_damaged_block_is_found_after_a_power_cut_too() {
    let disk = Disk::new(Fault::None);
    let log = written(&disk);
    while !log.is_settled() {
        std::thread::yield_now();
    }
    damage(&disk.content());
}

/// Corrupts copies of the file at random, and checks that each is either rejected or served intact.
fn damage(content: &[u8]) {
    let (rounds, mut found, mut unused, mut wrong) = (rounds(), 0, 0, vec![]);
    for seed in 0..rounds {
        let mut chance = Chance::new(seed);
        let mut bad = content.to_owned();
        let length = [1, 8, 512, 4096][usize::try_from(chance.below(4)).unwrap()];
        let start = usize::try_from(chance.below(bad.len() as u64)).unwrap();
        let kind = chance.below(3);
        for byte in bad.iter_mut().skip(start).take(length) {
            *byte = match kind {
                0 => 0,
                1 => !*byte,
                _ => u8::try_from(chance.below(256)).unwrap(),
            };
        }
        match look(bad) {
            Ok(Served::Right) => unused += 1,
            Ok(Served::Wrong(what)) => wrong.push(format!("seed {seed}: damage at {start}: {what}")),
            Err(_) => found += 1,
        }
    }
    assert!(wrong.is_empty(), "damage was served: {wrong:#?}");
    assert!(found > rounds / 20, "only {found} of {rounds} were found; {unused} hit unused pages");
}

/// The result of reading a corrupted file that opened successfully.
enum Served {
    Right,
    Wrong(String),
}

fn look(content: Vec<u8>) -> Result<Served, LogError> {
    let log = LogStore::open_on(Disk::with(content, Fault::None), 0)?;
    let all = log.read(0..1000)?;
    let is_right = all == records_of(200) && log.vote().as_deref() == Some(b"the vote");
    Ok(if is_right { Served::Right } else { Served::Wrong(format!("{} entries, vote {:?}", all.len(), log.vote())) })
}

/// Record checksums cannot detect a missing record. If the vote disappeared unnoticed, the server could vote twice.
#[test]
fn a_vote_whose_name_rots_is_missed() {
    let disk = Disk::new(Fault::None);
    written(&disk).close();
    let content = disk.content();
    let places: Vec<usize> = content.windows(4).enumerate().filter(|(_, found)| found == b"vote").map(|(at, _)| at).collect();
    let found = places.iter().filter(|at| {
        let mut bad = content.clone();
        bad[**at] = b'n';
        match look(bad) {
            Ok(Served::Wrong(what)) => panic!("the name at {at} rotted: {what}"),
            other => other.is_err(),
        }
    });
    assert!(found.count() > 0, "none of {} places is in use", places.len());
}

fn records_of(count: u64) -> Vec<floe_store::LogRecord> {
    (0..count).map(|index| record(1, index, 300)).collect()
}

#[test]
fn the_message_names_the_file_and_says_what_to_do() {
    let dir = tempfile::tempdir().unwrap();
    let folder = DataFolder::open(dir.path()).unwrap();
    let path = dir.path().join("server/raft.redb");
    for content in [b"".as_slice(), b"not a database at all", &[0; 10_000]] {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, content).unwrap();
        let error = LogStore::open(&folder).err().unwrap_or_else(|| panic!("{} bytes were taken for a log", content.len()));
        let text = error.to_string();
        assert!(matches!(error, LogError::Damaged { .. }), "{error:?}");
        assert!(text.contains("server/raft.redb") && text.contains("floe operator reset"), "{text}");
        assert_eq!(std::fs::read(&path).unwrap(), content, "the evidence was left alone");
    }
}

#[test]
fn a_log_of_a_newer_build_is_refused() {
    use redb::{Database, TableDefinition};
    let dir = tempfile::tempdir().unwrap();
    let folder = DataFolder::open(dir.path()).unwrap();
    LogStore::open(&folder).unwrap().close();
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
    let error = LogStore::open(&folder).err().unwrap();
    assert!(matches!(error, LogError::FutureFormat { found: 2, known: 1, .. }), "{error:?}");
    assert!(error.to_string().contains("upgrade floe"), "{error}");
}
