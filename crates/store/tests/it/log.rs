//! The Raft log's public API.

use crate::support::*;
use floe_store::{
    DataDir, LogError, LogStore,
    fake_disk::{Disk, Fault},
    log::{Bounds, MAX_BATCH_WRITES, QUEUE_WRITES},
};

#[test]
fn log_persists_across_reopen() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(dir.path()).unwrap();
    let log = LogStore::open(&data_dir).unwrap();
    assert_eq!(log.bounds(), Bounds { purged: None, last: None });
    assert_eq!((log.vote(), log.committed(), log.server_id(), log.cluster_id()), (None, None, None, None));
    append(&log, records(1, 0..=9)).unwrap();
    vote(&log, b"me").unwrap();
    truncate(&log, Some(at(1, 7))).unwrap();
    append(&log, records(2, 8..=12)).unwrap();
    purge(&log, at(1, 3)).unwrap();
    log.save_committed(Some(at(2, 11)));
    let (callback, ack) = ack_channel();
    block_on(log.save_server_id("abc".to_owned(), callback)).unwrap();
    ack.recv().unwrap().unwrap();
    let (callback, ack) = ack_channel();
    block_on(log.save_cluster_id("blue".to_owned(), callback)).unwrap();
    ack.recv().unwrap().unwrap();
    let expected: Vec<_> = records(1, 4..=7).into_iter().chain(records(2, 8..=12)).collect();
    assert_eq!(log.read(0..100).unwrap(), expected);
    log.close();
    assert!(matches!(log.read(0..100), Ok(all) if all == expected), "cached entries are still readable after close");

    let log = LogStore::open(&data_dir).unwrap();
    assert_eq!(log.bounds(), Bounds { purged: Some(at(1, 3)), last: Some(at(2, 12)) });
    assert_eq!(log.vote().as_deref(), Some(b"me".as_slice()));
    assert_eq!((log.server_id().as_deref(), log.cluster_id().as_deref()), (Some("abc"), Some("blue")));
    assert_eq!(log.committed(), Some(at(2, 11)));
    assert_eq!(log.read(0..100).unwrap(), expected);
    assert_eq!(log.read(6..9).unwrap(), expected[2..5]);
    assert_eq!(log.read_cached(6..9), None, "nothing is cached after reopening");
    append(&log, records(2, 13..=13)).unwrap();
    assert_eq!(log.read_cached(13..14).unwrap(), records(2, 13..=13));
    assert_eq!(log.read(12..14).unwrap().len(), 2, "half from disk, half from memory");
}

#[test]
fn committed_is_persisted_on_close_without_extra_sync() {
    let disk = Disk::new(Fault::None);
    let log = open(&disk, 0);
    append(&log, records(1, 0..=3)).unwrap();
    let commits = log.stats().commits;
    log.save_committed(Some(at(1, 3)));
    assert_eq!(log.stats().commits, commits);
    log.close();
    assert_eq!(open(&Disk::with_content(disk.content(), Fault::None), 0).committed(), Some(at(1, 3)));
}

#[test]
fn an_entry_can_be_read_before_it_is_durable_and_writes_share_a_sync() {
    let log = open(&Disk::new(Fault::None), 0);
    let count = MAX_BATCH_WRITES as u64;
    let before = log.stats().commits;
    let acks: Vec<Ack> = (0..count)
        .map(|index| {
            let (callback, ack) = ack_channel();
            block_on(log.append(vec![record(1, index, 10)], callback)).unwrap();
            assert_eq!(log.read(index..index + 1).unwrap(), [record(1, index, 10)]);
            ack
        })
        .collect();
    acks.iter().for_each(|ack| ack.recv().unwrap().unwrap());
    let commits = log.stats().commits - before;
    assert!(commits < count, "{count} writes took {commits} commits");
    assert_eq!(log.stats().entries, count);
}

#[test]
fn evicted_entries_are_read_from_disk() {
    let log = open(&Disk::new(Fault::None), 1000);
    for index in 0..50 {
        append(&log, vec![record(1, index, 100)]).unwrap();
    }
    assert_eq!(log.read_cached(0..50), None);
    assert_eq!(log.read(0..50).unwrap(), records(1, 0..=49));
    assert!(log.read_cached(45..50).is_some());
}

#[test]
fn gaps_and_duplicate_indexes_are_rejected() {
    let log = open(&Disk::new(Fault::None), 0);
    append(&log, records(1, 5..=6)).unwrap();
    for (wrong, case) in [(8, "a gap"), (6, "a duplicate"), (0, "an earlier index")] {
        let error = append(&log, records(1, wrong..=wrong));
        assert!(matches!(error, Err(LogError::Gap { expected: 7, found, .. }) if found == wrong), "{case}");
    }
    let gap_within_batch = append(&log, vec![record(1, 7, 1), record(1, 9, 1)]);
    assert!(matches!(gap_within_batch, Err(LogError::Gap { expected: 8, found: 9, .. })));
    append(&log, records(1, 7..=7)).unwrap();
    assert_eq!(log.read(0..9).unwrap(), records(1, 5..=7));
}

#[test]
fn closed_log_returns_closed_error() {
    let log = open(&Disk::new(Fault::None), 0);
    append(&log, records(1, 0..=0)).unwrap();
    log.close();
    log.close();
    assert!(matches!(append(&log, records(1, 1..=1)), Err(LogError::Closed { .. })));
    assert!(matches!(log.read(0..1), Err(LogError::Closed { .. })));
}

#[test]
fn queued_writes_complete_after_last_handle_is_dropped() {
    let disk = Disk::new(Fault::None);
    let log = open(&disk, 0);
    let (callback, ack) = ack_channel();
    block_on(log.append(records(1, 0..=0), callback)).unwrap();
    drop(log);
    ack.recv().unwrap().unwrap();
}

#[test]
fn in_use_error_names_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(dir.path()).unwrap();
    let log = LogStore::open(&data_dir).unwrap();
    let error = LogStore::open(&data_dir).err().unwrap();
    assert!(matches!(error, LogError::InUse { .. }), "{error:?}");
    assert!(error.to_string().contains("raft.redb"), "{error}");
    log.close();
    LogStore::open(&data_dir).unwrap();
}

/// Every write of the failed batch gets the error, and so do all later writes, even if the disk would work again.
#[test]
fn disk_failure_fails_all_writes_until_reopen() {
    for fault in [|at| Fault::Full { at }, |at| Fault::SyncFails { at }] {
        let disk = Disk::new(Fault::None);
        append(&open(&disk, 0), records(1, 0..=9)).unwrap();
        let probe = Disk::with_content(disk.content(), Fault::None);
        let open_operations = {
            open(&probe, 0);
            probe.operations()
        };
        let disk = Disk::with_content(disk.content(), fault(open_operations + 1));
        let log = open(&disk, 0);
        let mut acks = Vec::new();
        let mut next = 10;
        let error = loop {
            let (callback, ack) = ack_channel();
            match block_on(log.append(records(1, next..=next), callback)) {
                Ok(()) => acks.push(ack),
                Err(e) => break e,
            }
            next += 1;
            assert!(next < 100_000, "the disk never failed");
        };
        assert!(matches!(error, LogError::Failed { .. }), "{error}");
        let outcomes: Vec<_> = acks.iter().map(|ack| ack.recv().unwrap()).collect();
        let succeeded = outcomes.iter().take_while(|o| o.is_ok()).count();
        assert!(outcomes[succeeded..].iter().all(|o| matches!(o, Err(LogError::Failed { .. }))), "nothing after a failure is acknowledged");
        assert!(outcomes.last().unwrap().is_err());
        assert!(matches!(vote(&log, b"x"), Err(LogError::Failed { .. })));
        assert!(log.failure().is_some());
        assert!(error.to_string().contains("restart the server"), "{error}");
        drop(log);
        let mut rng = floe_store::fake_disk::SeededRng::new(7);
        let reopened = open(&Disk::with_content(disk.after_crash(&mut rng), Fault::None), 0);
        let found = reopened.read(0..next).unwrap();
        assert!(found.len() >= 10 + succeeded, "{} of {} acknowledged entries are there", found.len(), 10 + succeeded);
        assert_eq!(found, records(1, 0..=found.len() as u64 - 1));
    }
}

#[test]
fn append_waits_when_queue_is_full() {
    use std::{
        pin::pin,
        task::{Context, Poll, Waker},
    };
    let log = open(&Disk::new(Fault::None), 0);
    // The first write's callback blocks the writer thread.
    let (release_tx, release_rx) = std::sync::mpsc::channel::<()>();
    let (entered_tx, entered_rx) = std::sync::mpsc::channel();
    let block = Box::new(move |_| {
        entered_tx.send(()).unwrap();
        release_rx.recv().unwrap();
    });
    block_on(log.append(records(1, 0..=0), block)).unwrap();
    entered_rx.recv().unwrap();
    let mut acks = Vec::new();
    for index in 1..=QUEUE_WRITES as u64 {
        let (callback, ack) = ack_channel();
        let mut call = pin!(log.append(vec![record(1, index, 1)], callback));
        let polled = call.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert!(matches!(polled, Poll::Ready(Ok(()))), "write {index} fits in the queue");
        acks.push(ack);
    }
    let (callback, ack) = ack_channel();
    let last = QUEUE_WRITES as u64 + 1;
    let mut call = pin!(log.append(vec![record(1, last, 1)], callback));
    assert!(call.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending(), "an append to a full queue waits");
    assert_eq!(log.bounds().last, Some(at(1, last - 1)), "the waiting append has not changed the log");
    release_tx.send(()).unwrap();
    block_on(call).unwrap();
    acks.push(ack);
    acks.iter().for_each(|ack| ack.recv().unwrap().unwrap());
    assert_eq!(log.bounds().last, Some(at(1, last)));
}

#[test]
fn manually_driven_writer_commits_one_transaction_per_step() {
    let disk = Disk::new(Fault::None);
    let (log, mut writer) = LogStore::open_without_writer_thread(disk.clone(), 0).unwrap();
    let (acks, before): (Vec<Ack>, u64) = {
        let (first, second) = (ack_channel(), ack_channel());
        let before = disk.operations();
        block_on(log.append(records(1, 1..=3), first.0)).unwrap();
        block_on(log.append(records(1, 4..=5), second.0)).unwrap();
        (vec![first.1, second.1], before)
    };
    assert_eq!(disk.operations(), before, "the writer has not been driven yet");
    let batch = block_on(writer.next()).unwrap();
    let written = writer.write(batch);
    assert_eq!((log.stats().commits, log.stats().entries), (1, 5));
    assert!(acks.iter().all(|ack| ack.try_recv().is_err()), "the batch is durable, but no callback has run");
    assert!(written.notify());
    assert!(acks.iter().all(|ack| ack.recv().unwrap().is_ok()));
    drop(log);
    assert!(block_on(writer.next()).is_none(), "every handle is gone");
    writer.finish();
    assert_eq!(open(&Disk::with_content(disk.content(), Fault::None), 0).bounds().last, Some(at(1, 5)));
}
