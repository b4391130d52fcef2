//! State reads: linearizable by default, local with `stale`, and blocking with `index`.

use super::{
    Ctx,
    reply::{Failure, Meta, Reply},
};
use axum::http::StatusCode;
use floe_consensus::Subscription;
use floe_state::{Change, State, Table, Topic};
use serde::Serialize;
use std::time::Duration;
use tokio::time::Instant;

/// A read that may have to wait.
struct BlockingQuery<'s> {
    server: &'s crate::core::Server,
    min_index: u64,
    /// Whether this server's copy of the state is current enough.
    is_local: bool,
    /// The changes to wait for, and the deadline. `None` if the read does not block.
    until: Option<(Subscription, Instant)>,
}

impl BlockingQuery<'_> {
    async fn state(&mut self) -> Result<State, Failure> {
        if std::mem::replace(&mut self.is_local, true) { Ok(self.server.view()) } else { linearizable(self.server).await }
    }

    fn is_over(&self, index: u64) -> bool {
        index > self.min_index || self.until.as_ref().is_none_or(|(_, deadline)| Instant::now() >= *deadline)
    }

    async fn wait(&mut self) -> Result<(), Failure> {
        let Some((changes, deadline)) = &mut self.until else { return Ok(()) };
        tokio::select! {
            changed = changes.changed() => changed.map_err(|_| stopping()),
            () = tokio::time::sleep_until(*deadline) => Ok(()),
            () = self.server.stopping().cancelled() => Err(stopping()),
        }
    }
}

impl Ctx {
    /// Reads one row. `find` returns the value with its modify index. If the query has `index`, blocks until the modify index exceeds it or
    /// `wait` elapses. A missing row has its table's index, so that a waiting client notices the deletion.
    pub(crate) async fn read<T: Serialize>(
        &self,
        row: Change,
        object: &str,
        find: impl Fn(&State) -> Option<(u64, T)>,
    ) -> Result<Reply, Failure> {
        self.read_topics(row.table(), vec![Topic::Row(row)], object, find).await
    }

    /// Like [`Ctx::read`], for a value whose index depends on whole tables. The first table is the value's own.
    pub(crate) async fn read_across<T: Serialize>(
        &self,
        tables: &[Table],
        object: &str,
        find: impl Fn(&State) -> Option<(u64, T)>,
    ) -> Result<Reply, Failure> {
        self.read_topics(tables.first().copied(), tables.iter().copied().map(Topic::Table).collect(), object, find).await
    }

    async fn read_topics<T: Serialize>(
        &self,
        table: Option<Table>,
        topics: Vec<Topic>,
        object: &str,
        find: impl Fn(&State) -> Option<(u64, T)>,
    ) -> Result<Reply, Failure> {
        let read = |state: &State| match find(state) {
            Some((index, value)) => (index, Some(value)),
            None => (table.map_or(0, |table| state.table_index(table)), None),
        };
        let (_, meta, found) = self.value_after(topics, read).await?;
        match found {
            Some(value) => Reply::read(&value, meta),
            None => Err(Failure::not_found(object).with_meta(meta)),
        }
    }

    /// Waits until `index_of` exceeds the query's index or the wait elapses, and returns the state to respond from. The response index is
    /// never below the query's, because clients treat that as a broken server.
    /// `index_of` is evaluated again only when one of `topics` changes.
    pub(crate) async fn state_after(&self, topics: Vec<Topic>, index_of: impl Fn(&State) -> u64) -> Result<(State, Meta), Failure> {
        self.value_after(topics, |state| (index_of(state), ())).await.map(|(state, meta, ())| (state, meta))
    }

    /// Like [`Ctx::state_after`], for an index that comes with a value.
    async fn value_after<T>(&self, topics: Vec<Topic>, read: impl Fn(&State) -> (u64, T)) -> Result<(State, Meta, T), Failure> {
        let mut query = self.begin_query(topics)?;
        loop {
            // Keep neither the value nor the state while waiting, because an old state holds on to every row that has changed since.
            {
                let state = query.state().await?;
                let (index, value) = read(&state);
                // A snapshot restore counts as a change to every row, even a row whose own index is older than the client's.
                let index = index.max(state.restored().index);
                if query.is_over(index) {
                    return Ok((state, self.meta(index.max(query.min_index))?, value));
                }
            }
            query.wait().await?;
        }
    }

    fn begin_query(&self, topics: Vec<Topic>) -> Result<BlockingQuery<'_>, Failure> {
        let server = self.server()?;
        let min_index = self.query.number("index").map_err(Failure::bad)?.unwrap_or(0);
        let wait = self.query.wait().map_err(Failure::bad)?.to_std();
        let is_local = self.query.flag("stale").map_err(Failure::bad)?;
        // Jitter keeps clients that started together from returning together.
        let until = (min_index > 0).then(|| (server.consensus().subscribe(topics), self.received + wait + jitter(wait)));
        Ok(BlockingQuery { server, min_index, is_local, until })
    }

    /// Returns the current state: linearizable, or this server's local copy if the query has `stale`.
    pub(super) async fn current_state(&self) -> Result<State, Failure> {
        let server = self.server()?;
        if self.query.flag("stale").map_err(Failure::bad)? { Ok(server.view()) } else { linearizable(server).await }
    }

    /// Builds the response metadata for a read at `index`.
    pub(super) fn meta(&self, index: u64) -> Result<Meta, Failure> {
        let consensus = self.server()?.consensus();
        let last_contact_ms = u64::try_from(consensus.last_contact().as_millis()).unwrap_or(u64::MAX);
        // Report at least index 1, because clients treat index zero as "do not block".
        Ok(Meta { index: index.max(1), known_leader: consensus.leadership().borrow().leader.is_some(), last_contact_ms })
    }
}

/// A random duration of up to a sixteenth of `wait`.
fn jitter(wait: Duration) -> Duration {
    let share = u32::try_from(crate::core::leader::seed().0 % 1024).unwrap_or(0);
    wait / 16 / 1024 * share
}

pub(super) async fn linearizable(server: &crate::core::Server) -> Result<State, Failure> {
    server.consensus().linearizable().await.map_err(Failure::internal)
}

pub(super) fn stopping() -> Failure {
    Failure::text(StatusCode::SERVICE_UNAVAILABLE, "this server is stopping; try another server")
}
