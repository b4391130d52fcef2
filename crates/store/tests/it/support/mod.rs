//! Blocking wrappers around the log's asynchronous writes.
#![allow(dead_code, clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, unreachable_pub)]

use floe_store::{LogError, LogRecord, LogStore, Position, fake_disk::Disk, log::WriteCallback};
use std::{
    future::Future,
    sync::mpsc,
    task::{Context, Poll, Waker},
};

pub fn at(term: u64, index: u64) -> Position {
    Position { term, index }
}

pub fn record(term: u64, index: u64, bytes: usize) -> LogRecord {
    let text = format!("{term}.{index};");
    LogRecord { position: at(term, index), payload: text.bytes().cycle().take(bytes).collect::<Vec<u8>>().into() }
}

pub fn records(term: u64, indexes: std::ops::RangeInclusive<u64>) -> Vec<LogRecord> {
    indexes.map(|i| record(term, i, 100)).collect()
}

/// Busy-polls a future that waits only for queue capacity.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = std::pin::pin!(future);
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return value;
        }
        std::thread::yield_now();
    }
}

pub type Ack = mpsc::Receiver<Result<(), LogError>>;

pub fn ack_channel() -> (WriteCallback, Ack) {
    let (send, receive) = mpsc::channel();
    (Box::new(move |result| send.send(result).unwrap()), receive)
}

/// Appends entries and waits until they are durable.
pub fn append(log: &LogStore, records: Vec<LogRecord>) -> Result<(), LogError> {
    let (callback, ack) = ack_channel();
    block_on(log.append(records, callback))?;
    ack.recv().unwrap()
}
pub fn vote(log: &LogStore, vote: &[u8]) -> Result<(), LogError> {
    let (callback, ack) = ack_channel();
    block_on(log.save_vote(vote.to_vec(), callback))?;
    ack.recv().unwrap()
}
pub fn truncate(log: &LogStore, last: Option<Position>) -> Result<(), LogError> {
    let (callback, ack) = ack_channel();
    block_on(log.truncate_after(last, callback))?;
    ack.recv().unwrap()
}
pub fn purge(log: &LogStore, upto: Position) -> Result<(), LogError> {
    let (callback, ack) = ack_channel();
    block_on(log.purge(upto, callback))?;
    ack.recv().unwrap()
}

pub fn open(disk: &Disk, tail_bytes: usize) -> LogStore {
    LogStore::open_on(disk.clone(), tail_bytes).unwrap()
}
