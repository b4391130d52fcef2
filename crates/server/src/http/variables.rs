//! Variable endpoints.

use super::{
    Ctx, locks,
    page::{Key, Order, Row},
    reply::{Failure, Meta, Reply},
};
use crate::core::{
    Server, ServerError,
    variables::{encrypt, read_items},
};
use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use floe_api::types::{self, VariableLock, VariableMetadata};
use floe_model::{
    StringMap, Variable, VariableKey,
    acl::VariableCapability,
    variable::{self, check_items, check_path},
};
use floe_state::{
    Change, Command, Outcome, State, Table, Topic,
    command::Refusal,
    locks::LockChange,
    variables::{VariableChange, VariableRefusal},
};
use std::sync::Arc;

/// The object name in "not found" errors, which clients match on.
const OBJECT: &str = "variable";

impl Row for Arc<Variable> {
    fn key(&self) -> Key<'_> {
        Key { created: self.create_index, namespace: self.key.namespace.as_str(), id: &self.key.path }
    }
}

pub(super) fn metadata(row: &Variable) -> VariableMetadata {
    VariableMetadata {
        namespace: row.key.namespace.clone(),
        path: row.key.path.clone(),
        create_index: row.create_index,
        modify_index: row.modify_index,
        create_time: row.create_time,
        modify_time: row.modify_time,
        lock: None,
    }
}

/// Lists variable metadata, without items, ordered by namespace and path.
pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    let rows = |state: &State| {
        let selected = state.variables().filter(|v| ctx.selects_namespace(&v.key.namespace) && ctx.matches_prefix(&v.key.path));
        // Hide variables without a namespace, which are internal.
        let selected = selected.filter(|v| !v.key.namespace.is_empty() && ctx.may_list_variable(&v.key.namespace, &v.key.path));
        Ok(selected.cloned().collect())
    };
    let caller = ctx.clone();
    ctx.list(&[Table::Variables], Order::Id, rows, move |state, row: &Arc<Variable>| VariableMetadata {
        lock: locks::visible_lock(&caller, state, &row.key),
        ..metadata(row)
    })
    .await
}

pub(super) async fn read(ctx: &Ctx, path: String) -> Result<Reply, Failure> {
    let key = key(ctx, path)?;
    let index = |state: &State| state.variable(&key).map_or_else(|| state.table_index(Table::Variables), |row| row.modify_index);
    let (state, meta) = ctx.state_after(vec![Topic::Row(Change::Variable(key.clone()))], index).await?;
    match state.variable(&key) {
        Some(row) => {
            let lock = locks::visible_lock(ctx, &state, &key).map(|lock| serde_json::json!(lock));
            Reply::read(&types::Variable { lock, ..decrypt(ctx.server()?, row).await? }, meta)
        }
        None => Err(Failure::not_found(OBJECT).with_meta(meta)),
    }
}

pub(super) async fn put(ctx: &Ctx, path: String) -> Result<Reply, Failure> {
    let decoded = ctx.decode::<types::Variable>()?;
    if let Some(unknown) = decoded.unknown.first() {
        return Err(Failure::bad(format!("the variable has an unknown key: {unknown}")));
    }
    let request = decoded.value;
    let check_index = check_index(ctx)?;
    let lock = locks::parse_lock(request.lock)?;
    if !request.path.is_empty() && request.path != path {
        return Err(Failure::bad(format!("the path {:?} in the body does not match the request path {path:?}", request.path)));
    }
    let mut key = key(ctx, path)?;
    match ctx.query.get("namespace").filter(|n| !n.is_empty()) {
        None if !request.namespace.is_empty() => key.namespace = request.namespace,
        Some(requested) if !request.namespace.is_empty() && request.namespace != *requested => {
            return Err(Failure::bad(format!(
                "the namespace {:?} in the body does not match the request namespace {requested:?}",
                request.namespace.as_str()
            )));
        }
        _ => {}
    }
    ctx.check_variable(&key.namespace, &key.path, VariableCapability::Write)?;
    require_namespace(ctx.server()?, &key).await?;
    if let Some(operation) = locks::operation(ctx)? {
        return locks::operate(ctx, operation, key, lock, request.items).await;
    }
    if lock.id.is_empty() && lock != VariableLock::default() {
        return Err(Failure::bad("Lock has no ID: to take a lock, add the query parameter lock-acquire"));
    }
    validate(&key, &request.items)?;
    let server = ctx.server()?;
    let items = encrypt(server, &key, &request.items).await?;
    let command = if lock.id.is_empty() {
        Command::Variable(Box::new(VariableChange::Put { key: key.clone(), items, check_index }))
    } else {
        Command::Lock(Box::new(LockChange::Put(key.clone(), lock.id, items, check_index)))
    };
    commit(ctx, command, key, request.items, None).await
}

pub(super) fn validate(key: &VariableKey, items: &StringMap) -> Result<(), Failure> {
    check_items(items).map_err(Failure::bad)?;
    if key.path.starts_with(variable::kv::PREFIX) {
        floe_template::keys::decode(items).map_err(Failure::bad)?;
    }
    Ok(())
}

/// Writes a variable and responds with it, or with the conflicting variable.
pub(super) async fn commit(
    ctx: &Ctx,
    command: Command,
    key: VariableKey,
    items: StringMap,
    lock: Option<VariableLock>,
) -> Result<Reply, Failure> {
    let (index, outcome) = match write(ctx, command).await {
        Err(WriteError::Conflict(failure)) => return conflict(ctx, &key, failure).await,
        Err(WriteError::Other(failure)) => return Err(failure),
        Ok(written) => written,
    };
    let Outcome::Variable { create_index, create_time, modify_time } = outcome else { return Err(Failure::not_found(OBJECT)) };
    let lock = lock.map(|lock| serde_json::json!(lock));
    let VariableKey { namespace, path } = key;
    let written = types::Variable { namespace, path, create_index, modify_index: index, create_time, modify_time, items, lock };
    Reply::written(&written, index)
}

pub(super) async fn delete(ctx: &Ctx, path: String) -> Result<Reply, Failure> {
    let key = key(ctx, path)?;
    let change = VariableChange::Delete { key: key.clone(), check_index: check_index(ctx)? };
    let index = match write(ctx, Command::Variable(Box::new(change))).await {
        Err(WriteError::Conflict(failure)) => return conflict(ctx, &key, failure).await,
        Err(WriteError::Other(failure)) => return Err(failure),
        Ok((index, _)) => index,
    };
    let mut response: Response = StatusCode::NO_CONTENT.into_response();
    Meta { index, known_leader: true, last_contact_ms: 0 }.write(response.headers_mut());
    Ok(Reply::Raw(response))
}

pub(super) fn key(ctx: &Ctx, path: String) -> Result<VariableKey, Failure> {
    check_path(&path).map_err(Failure::bad)?;
    let namespace = ctx.query.namespace();
    if namespace == "*" {
        return Err(Failure::bad("a variable is in one namespace: specify it instead of *"));
    }
    Ok(VariableKey { namespace, path })
}

fn check_index(ctx: &Ctx) -> Result<Option<u64>, Failure> {
    ctx.query.number("cas").map_err(Failure::bad)
}

/// A failed write.
enum WriteError {
    /// A check-and-set or lock conflict. The response shows the current variable.
    Conflict(Failure),
    Other(Failure),
}

async fn write(ctx: &Ctx, command: Command) -> Result<(u64, Outcome), WriteError> {
    let command = ctx.deduplicate(command);
    let server = ctx.server().map_err(WriteError::Other)?;
    server.propose(command).await.map_err(|error| match &error {
        ServerError::Refused(Refusal::Variable(VariableRefusal::Conflict { .. } | VariableRefusal::Locked | VariableRefusal::NotHeld)) => {
            WriteError::Conflict(error.into())
        }
        _ => WriteError::Other(error.into()),
    })
}

/// Responds with 409 and the conflicting variable, or an empty one if none exists. Items are included only if the caller may read them.
async fn conflict(ctx: &Ctx, key: &VariableKey, failure: Failure) -> Result<Reply, Failure> {
    let server = ctx.server()?;
    let current = match server.view().variable(key) {
        Some(row) if ctx.check_variable(&key.namespace, &key.path, VariableCapability::Read).is_err() => {
            to_api_variable(row, StringMap::new())
        }
        // If decryption fails, return the plain conflict error.
        Some(row) => decrypt(server, row).await.map_err(|_| failure)?,
        None => types::Variable { namespace: key.namespace.clone(), path: key.path.clone(), ..types::Variable::default() },
    };
    // If the variable is locked, include an empty lock object. That distinguishes a lock conflict from an index conflict without revealing
    // the lock ID.
    let lock = server.view().lock(key, server.now()).map(|_| serde_json::json!(VariableLock::default()));
    Ok(Reply::plain(&types::Variable { lock, ..current })?.with_status(StatusCode::CONFLICT))
}

/// A secret in a mistyped namespace would replace nothing, and the old one would stay in use. One that is there already can be changed.
async fn require_namespace(server: &Server, key: &VariableKey) -> Result<(), Failure> {
    let has_place = |state: &State| state.namespace(&key.namespace).is_some() || state.variable(key).is_some();
    // This server may not have applied the namespace's creation yet.
    if has_place(&server.view()) || has_place(&super::blocking::linearizable(server).await?) {
        return Ok(());
    }
    Err(Failure::bad(format!("namespace {:?} does not exist: create it with floe namespace apply", key.namespace.as_str())))
}

/// Decrypts a variable.
async fn decrypt(server: &Server, row: &Variable) -> Result<types::Variable, Failure> {
    Ok(to_api_variable(row, read_items(server, row).await.map_err(Failure::internal)?))
}

fn to_api_variable(row: &Variable, items: StringMap) -> types::Variable {
    let VariableMetadata { namespace, path, create_index, modify_index, create_time, modify_time, .. } = metadata(row);
    types::Variable { namespace, path, create_index, modify_index, create_time, modify_time, items, lock: None }
}
