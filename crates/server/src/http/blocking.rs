//! State reads: linearizable by default, local with `stale`, and blocking with `index`.

use super::{
    Ctx,
    reply::{Failure, Meta, Reply},
};
use axum::http::StatusCode;
use floe_state::{Change, State, Table, Topic};
use serde::Serialize;
use std::time::Duration;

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
        let index = |state: &State| find(state).map_or_else(|| table.map_or(0, |table| state.table_index(table)), |(index, _)| index);
        let (state, meta) = self.state_after(topics, index).await?;
        match find(&state) {
            Some((_, value)) => Reply::read(&value, meta),
            None => Err(Failure::not_found(object).with_meta(meta)),
        }
    }

    /// Waits until `index_of` exceeds the query's index or the wait elapses, and returns the state to respond from. The response index is
    /// never below the query's, because clients treat that as a broken server.
    /// `index_of` is evaluated again only when one of `topics` changes.
    pub(crate) async fn state_after(&self, topics: Vec<Topic>, index_of: impl Fn(&State) -> u64) -> Result<(State, Meta), Failure> {
        let server = self.server()?;
        let min_index = self.query.number("index").map_err(Failure::bad)?.unwrap_or(0);
        let wait = self.query.wait().map_err(Failure::bad)?.to_std();
        let stale = self.query.flag("stale").map_err(Failure::bad)?;
        let mut changes = server.consensus().subscribe(if min_index == 0 { Vec::new() } else { topics });
        // Jitter keeps clients that started together from returning together.
        let deadline = self.received + wait + jitter(wait);
        let mut state = if stale { server.view() } else { linearizable(server).await? };
        loop {
            // A snapshot restore counts as a change to every row, even a row whose own index is older than the client's.
            let index = index_of(&state).max(state.restored().index);
            if index > min_index || min_index == 0 || tokio::time::Instant::now() >= deadline {
                let meta = self.meta(index.max(min_index))?;
                return Ok((state, meta));
            }
            tokio::select! {
                changed = changes.changed() => changed.map_err(|_| stopping())?,
                () = tokio::time::sleep_until(deadline) => {}
                () = server.stopping().cancelled() => return Err(stopping()),
            }
            state = server.view();
        }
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
    let share = u32::try_from(crate::leader::seed().0 % 1024).unwrap_or(0);
    wait / 16 / 1024 * share
}

pub(super) async fn linearizable(server: &crate::Server) -> Result<State, Failure> {
    server.consensus().linearizable().await.map_err(|e| Failure::text(StatusCode::INTERNAL_SERVER_ERROR, e.to_string()))
}

pub(super) fn stopping() -> Failure {
    Failure::text(StatusCode::SERVICE_UNAVAILABLE, "this server is stopping; try another server")
}
