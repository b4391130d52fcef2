//! Adapts the log store to openraft's storage traits.

use crate::{
    codec,
    config::MAX_APPEND_BYTES,
    executor,
    raft_types::{Entry, IoFlushed, LogId, LogState, OptionalSend, RaftLogReader, RaftLogStorage, TypeConfig, Vote, log_id, position},
    stop::StopCell,
};
use floe_store::{
    LogRecord, LogStore,
    fault_injection::{self, Bug},
    log::WriteCallback,
};
use futures::{Stream, TryStreamExt, stream};
use std::{fmt::Debug, io, ops::Bound, ops::Range, ops::RangeBounds};
use tokio::sync::oneshot;

/// Entries per read when applying. Bounds memory use however far the state lags.
const APPLY_READ_BATCH: u64 = 64;

/// Maximum number of entries per read when replicating.
const REPLICATION_READ_BATCH: u64 = 32;

/// openraft's handle to the log store. Clones share the log.
#[derive(Clone)]
pub(crate) struct Log {
    store: LogStore,
    stop: StopCell,
}

impl Log {
    pub(crate) fn new(store: LogStore, stop: StopCell) -> Self {
        Self { store, stop }
    }

    async fn records(&self, range: Range<u64>) -> io::Result<Vec<LogRecord>> {
        match self.store.read_cached(range.clone()) {
            Some(records) => Ok(records),
            None => self.read_from_disk(range).await,
        }
    }

    async fn read(&self, range: Range<u64>) -> io::Result<Vec<Entry>> {
        let records = self.records(range).await?;
        records.iter().map(codec::decode_entry).collect::<Result<_, _>>().map_err(|e| self.stop.fail(&e))
    }

    async fn read_from_disk(&self, range: Range<u64>) -> io::Result<Vec<LogRecord>> {
        let store = self.store.clone();
        let read = executor::blocking(move || store.read(range)).await;
        read.map_err(io::Error::other)?.map_err(|e| self.stop.fail(&e))
    }

    /// Callback that stops the server if a write fails. Used for writes that need not be awaited, because the store performs all writes in
    /// order.
    fn stop_on_error(&self) -> WriteCallback {
        let stop = self.stop.clone();
        Box::new(move |result| {
            if let Err(e) = result {
                stop.fail(&e);
            }
        })
    }
}

/// Returns a write callback and a receiver for its result.
pub(crate) fn callback_channel() -> (WriteCallback, oneshot::Receiver<Result<(), floe_store::LogError>>) {
    let (sender, receiver) = oneshot::channel();
    // Ignore a send error: the receiver may have been dropped.
    (Box::new(move |result| drop(sender.send(result))), receiver)
}

fn bounds(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for Log {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read(bounds(&range)).await
    }

    async fn entries_stream<R>(&mut self, range: R) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let log = self.clone();
        let chunks = stream::try_unfold(bounds(&range), move |remaining| {
            let log = log.clone();
            async move {
                let chunk = remaining.start..remaining.end.min(remaining.start.saturating_add(APPLY_READ_BATCH));
                if chunk.is_empty() {
                    return Ok(None);
                }
                let entries = log.read(chunk.clone()).await?;
                let rest = if entries.is_empty() { remaining.end..remaining.end } else { chunk.end..remaining.end };
                Ok::<_, io::Error>(Some((stream::iter(entries.into_iter().map(Ok)), rest)))
            }
        });
        Box::pin(chunks.try_flatten())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut next = start;
        while next < end {
            let upto = |count: u64| next..end.min(next.saturating_add(count));
            let records = match self.store.read_cached(upto(REPLICATION_READ_BATCH)) {
                Some(records) => records,
                // Start with one entry and double, because a single large entry may fill the RPC.
                None => self.read_from_disk(upto((entries.len() as u64).clamp(1, REPLICATION_READ_BATCH))).await?,
            };
            for record in &records {
                bytes += record.payload.len();
                if bytes > MAX_APPEND_BYTES && !entries.is_empty() {
                    return Ok(entries);
                }
                entries.push(codec::decode_entry(record).map_err(|e| self.stop.fail(&e))?);
            }
            if records.is_empty() || bytes >= MAX_APPEND_BYTES {
                break;
            }
            next = next.saturating_add(records.len() as u64);
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.store.vote().map(|bytes| codec::decode_vote(&bytes)).transpose().map_err(|e| self.stop.fail(&e))
    }
}

impl RaftLogStorage<TypeConfig> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState> {
        let bounds = self.store.bounds();
        Ok(LogState { last_purged_log_id: bounds.purged.map(log_id), last_log_id: bounds.last.map(log_id) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let bytes = codec::encode_vote(vote).map_err(|e| self.stop.fail(&e))?;
        let (done, receiver) = callback_channel();
        self.store.save_vote(bytes, done).await.map_err(|e| self.stop.fail(&e))?;
        receiver.await.map_err(io::Error::other)?.map_err(|e| self.stop.fail(&e))
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.store.save_committed(committed.as_ref().map(position));
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        // Ignore a commit index beyond the end of the log. It is written with the same or a later batch of entries, but a truncated log may
        // end before it.
        let last = self.store.bounds().last;
        if fault_injection::is_on(Bug::WholeLogIsCommitted) {
            return Ok(last.map(log_id));
        }
        Ok(self.store.committed().filter(|c| Some(*c) <= last).map(log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IoFlushed) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let records: Result<Vec<_>, _> = entries.into_iter().map(|entry| codec::encode_entry(&entry)).collect();
        let records = records.map_err(|e| self.stop.fail(&e))?;
        let stop = self.stop.clone();
        let done: WriteCallback = Box::new(move |result| callback.io_completed(result.map_err(|e| stop.fail(&e))));
        self.store.append(records, done).await.map_err(|e| self.stop.fail(&e))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.store.truncate_after(last.as_ref().map(position), self.stop_on_error()).await.map_err(|e| self.stop.fail(&e))
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.store.purge(position(&upto), self.stop_on_error()).await.map_err(|e| self.stop.fail(&e))
    }
}
