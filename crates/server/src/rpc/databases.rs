//! Serves the members of databases: their orders, and Patroni's sessions and keys. A node speaks only for its own allocations, and an
//! allocation reaches only its own database.

use super::{Failure, RpcCtx, decode, encode, nodes::authorize_node, unavailable};
use crate::core::{Server, variables, volume_operations::occasion};
use axum::{
    Extension,
    body::Bytes,
    extract::State as Shared,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use floe_api::rpc::{DatabaseCall, DatabaseReply, DatabaseRequest, MAX_DATABASE_WAIT_MS};
use floe_control::databases;
use floe_model::{
    Allocation, StringMap, VariableKey,
    managed_database::{DatabaseKey, MemberOrder, MemberReport, StoreOutcome, Upstream, generation_start},
    role::MemberRole,
};
use floe_rpc::Caller;
use floe_state::{Change, Outcome, State, Table, Topic, databases::DatabaseChange};
use std::time::Duration;
use tokio::time::Instant;

/// How long a member that must wait is kept waiting, before it is told why.
const ORDER_WAIT: Duration = Duration::from_secs(2);
const MAX_REPORT_BYTES: usize = 4 << 10;
const MAX_STATUS_BYTES: usize = 32 << 10;
const PASSWORD_ITEM: &str = "password";

struct Member<'a> {
    server: &'a Server,
    alloc: &'a Allocation,
    key: DatabaseKey,
    generation: String,
}

pub(super) async fn handle(Shared(ctx): Shared<RpcCtx>, Extension(caller): Extension<Caller>, body: Bytes) -> Result<Response, Failure> {
    let call: DatabaseCall = decode(&body)?;
    authorize_node(&caller, &call.node_id)?;
    let alloc = ctx.server.view().alloc(&call.alloc).filter(|alloc| alloc.node_id == call.node_id).cloned();
    let found = alloc.and_then(|alloc| Some((alloc.database()?, alloc)));
    let (key, alloc) = found.ok_or_else(|| unavailable("this server has no such member of a database on the node"))?;
    let member = Member { server: &ctx.server, alloc: &alloc, key, generation: call.generation };
    let (id, generation) = (call.alloc, member.generation.clone());
    let reply = match call.request {
        DatabaseRequest::Join(report) => member.join(report).await?,
        DatabaseRequest::Watch => DatabaseReply::Flag(member.watch().await?),
        DatabaseRequest::Read { key, is_prefix, index, wait_ms } => member.read(&key, is_prefix, index, wait_ms).await?,
        DatabaseRequest::Write(write) => DatabaseReply::Outcome(member.change(DatabaseChange::Write(id, generation, write)).await?),
        DatabaseRequest::CanFailOver => DatabaseReply::Flag(member.can_fail_over(&member.current().await?)),
        DatabaseRequest::Leave => DatabaseReply::Outcome(member.change(DatabaseChange::Leave(id)).await?),
        DatabaseRequest::History => {
            let DatabaseKey { job, volume, .. } = &member.key;
            DatabaseReply::History(databases::history(&ctx.server.view(), &job.namespace, volume, &occasion(&ctx.server).cluster))
        }
        DatabaseRequest::Upstream => DatabaseReply::Upstream(member.upstream(&ctx.server.view())),
        DatabaseRequest::SeesArchive(sees) => {
            let write = ctx.server.view().database(&member.key).and_then(|row| databases::record_sight(row, &alloc, sees));
            let change = write.map(|write| member.change(DatabaseChange::Write(id, generation, write)));
            DatabaseReply::Outcome(futures::future::OptionFuture::from(change).await.unwrap_or(Ok(StoreOutcome::Done))?)
        }
        DatabaseRequest::CopyAgain(primary) => DatabaseReply::Flag(member.copy_again(primary).await?),
        DatabaseRequest::Archived(mut status) if body.len() <= MAX_STATUS_BYTES => {
            if ctx.server.view().cluster_version() < floe_model::RECOVERY_SINCE {
                (status.holes, status.damaged_files, status.other_writer) = Default::default();
            }
            DatabaseReply::Outcome(member.change(DatabaseChange::Archived(id, generation, status)).await?)
        }
        _ => return Err((StatusCode::BAD_REQUEST, "this server does not take that request of a database".to_owned())),
    };
    Ok(encode(&reply)?.into_response())
}

impl Member<'_> {
    async fn current(&self) -> Result<State, Failure> {
        self.server.consensus().linearizable().await.map_err(unavailable)
    }

    async fn change(&self, change: DatabaseChange) -> Result<StoreOutcome, Failure> {
        match self.server.propose(change.into()).await.map_err(unavailable)? {
            (_, Outcome::Store(outcome)) => Ok(outcome),
            (_, other) => Err(unavailable(format_args!("unexpected outcome of a database's change: {other:?}"))),
        }
    }

    /// Waits until this server's state is `ready`, for at most `limit`.
    async fn await_state(&self, limit: Duration, ready: impl Fn(&State) -> bool) {
        let topics = vec![Topic::Row(Change::Database(self.key.clone())), Topic::Table(Table::VolumeHolds)];
        let (mut changes, deadline) = (self.server.consensus().subscribe(topics), Instant::now() + limit);
        let wait = async { while !ready(&self.server.view()) && tokio::time::timeout_at(deadline, changes.changed()).await.is_ok() {} };
        self.server.stopping().run_until_cancelled(wait).await;
    }

    async fn join(&self, report: MemberReport) -> Result<DatabaseReply, Failure> {
        let bytes: usize = report.settings.iter().map(|(name, value)| name.len() + value.len()).sum();
        if bytes > MAX_REPORT_BYTES || !(report.generation.is_empty() || generation_start(&report.generation).is_some()) {
            return Err((StatusCode::BAD_REQUEST, "the member's report is invalid".to_owned()));
        }
        let wait = |reason: &str| Ok(DatabaseReply::Order(MemberOrder::Wait(reason.to_owned()), String::new()));
        let state = self.current().await?;
        // It would take the place of its successor.
        if state.alloc(&self.alloc.id).is_none_or(|alloc| alloc.is_terminal()) {
            return wait("the servers count this allocation as ended");
        }
        let known = state.database(&self.key).and_then(|row| row.members.get(&self.alloc.index()?));
        if !known.is_some_and(|joined| joined.alloc == self.alloc.id && joined.report == report && !joined.has_run) {
            self.change(DatabaseChange::Join(self.alloc.id.clone(), report)).await?;
        }
        let order = |state: &State| Some(databases::order(state, state.database(&self.key)?, self.alloc, self.server.now()));
        self.await_state(ORDER_WAIT, |state| !matches!(order(state), Some(MemberOrder::Wait(_)))).await;
        match order(&self.current().await?) {
            None => wait(""),
            Some(MemberOrder::Wait(reason)) => wait(&reason),
            Some(order) if !self.key.is_replicated => Ok(DatabaseReply::Order(order, String::new())),
            Some(order) => Ok(DatabaseReply::Order(order, self.password().await.map_err(unavailable)?)),
        }
    }

    /// The password of the members' role. It belongs to the volume, whose data has its hash, and so outlasts a job's name.
    async fn password(&self) -> Result<String, String> {
        let name: String = self.key.volume.chars().map(|c| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' }).take(100).collect();
        let key = VariableKey { namespace: self.key.job.namespace.clone(), path: format!("floe/failover/{name}") };
        if self.server.view().variable(&key).is_none() {
            let password = [(); 2].map(|()| uuid::Uuid::new_v4().simple().to_string()).concat();
            // If another member was first, this fails, and the member asks again.
            variables::store_items(self.server, key.clone(), &StringMap::from([(PASSWORD_ITEM.to_owned(), password)]), 0).await?;
        }
        let row = self.server.view().variable(&key).cloned().ok_or_else(|| format!("variable {key} has been deleted"))?;
        let found = variables::read_items(self.server, &row).await?.remove(PASSWORD_ITEM);
        found.ok_or_else(|| format!("variable {key} has no item {PASSWORD_ITEM}"))
    }

    async fn watch(&self) -> Result<bool, Failure> {
        let must_restart =
            |state: &State| state.alloc(&self.alloc.id).is_some_and(|alloc| databases::must_restart(state, alloc, &self.generation));
        self.await_state(Duration::from_millis(MAX_DATABASE_WAIT_MS), must_restart).await;
        Ok(must_restart(&self.server.view()) && must_restart(&self.current().await?))
    }

    async fn read(&self, key: &str, is_prefix: bool, index: u64, wait_ms: u64) -> Result<DatabaseReply, Failure> {
        if index > 0 {
            let has_changed = |state: &State| state.database(&self.key).is_none_or(|row| row.store.read(key, is_prefix).1 > index);
            self.await_state(Duration::from_millis(wait_ms.min(MAX_DATABASE_WAIT_MS)), has_changed).await;
        }
        let mut state = self.current().await?;
        // A reader never sees the keys of a session that the next write would end.
        if state.database(&self.key).and_then(|row| row.store.next_expiry()).is_some_and(|end| end <= self.server.now()) {
            self.change(DatabaseChange::Expire(self.key.clone())).await?;
            state = self.server.view();
        }
        let Some(row) = state.database(&self.key).filter(|row| row.generation() == Some(&self.generation)) else {
            return Ok(DatabaseReply::Outcome(StoreOutcome::Superseded));
        };
        let (entries, index) = row.store.read(key, is_prefix);
        Ok(DatabaseReply::Keys(entries, index))
    }

    fn upstream(&self, state: &State) -> Option<Upstream> {
        let row = state.database(&self.key).filter(|row| row.generation() == Some(&self.generation))?;
        databases::upstream(state, row, self.alloc, self.server.now())
    }

    async fn copy_again(&self, primary: u32) -> Result<bool, Failure> {
        let upstream = self.upstream(&self.current().await?).filter(|upstream| upstream.index == primary && upstream.may_copy);
        let Some(index) = upstream.and(self.alloc.index()) else { return Ok(false) };
        Ok(self.change(DatabaseChange::Rebuild(self.key.clone(), index)).await? == StoreOutcome::Done)
    }

    fn can_fail_over(&self, state: &State) -> bool {
        let is_primary = state.database(&self.key).is_some_and(|row| row.leader() == self.alloc.index());
        let others = state.live_members(&self.key.job, &self.key.group).into_iter().filter(|other| other.id != self.alloc.id);
        is_primary && others.filter(|other| state.role_of(other) == Some(MemberRole::Standby)).count() >= 2
    }
}
