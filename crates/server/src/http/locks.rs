//! Locks on variables.

use super::{
    Ctx,
    reply::{Failure, Reply},
    variables,
};
use crate::core::variables::encrypt;
use floe_api::types::{VariableLock, VariableMetadata};
use floe_model::{Nanos, StringMap, Timestamp, Value, VariableKey, acl::TextDuration, variable::check_items, wire};
use floe_state::{
    Command, State,
    locks::{Lock, LockChange},
};

/// The default TTL and delay.
const DEFAULT_DURATION: Nanos = Nanos::from_secs(15);
const MIN_TTL: Nanos = Nanos::from_secs(10);
/// The maximum TTL and delay.
const MAX_DURATION: Nanos = Nanos::from_hours(24);
const MAX_ID_BYTES: usize = 128;

#[derive(Clone, Copy)]
pub(super) enum Operation {
    Acquire,
    Renew,
    Release,
}

/// The lock operation in the query, if there is one.
pub(super) fn operation(ctx: &Ctx) -> Result<Option<Operation>, Failure> {
    let mut chosen = None;
    for (name, operation) in [("lock-acquire", Operation::Acquire), ("lock-renew", Operation::Renew), ("lock-release", Operation::Release)]
    {
        if ctx.query.flag(name).map_err(Failure::bad)? && (chosen.replace(operation).is_some() || ctx.query.get("cas").is_some()) {
            return Err(Failure::bad("use only one of cas, lock-acquire, lock-renew and lock-release"));
        }
    }
    Ok(chosen)
}

/// Parses the `Lock` field of a request.
pub(super) fn parse_lock(field: Option<Value>) -> Result<VariableLock, Failure> {
    let decoded = wire::from_value::<VariableLock>(field.unwrap_or_default()).map_err(|error| Failure::bad(format!("Lock: {error}")))?;
    match decoded.unknown.first() {
        Some(field) => Err(Failure::bad(format!("Lock: unknown field {field}"))),
        None if decoded.value.id.len() > MAX_ID_BYTES => Err(Failure::bad(format!("Lock: the ID has more than {MAX_ID_BYTES} bytes"))),
        None => Ok(decoded.value),
    }
}

fn to_api_lock(lock: &Lock) -> VariableLock {
    VariableLock { id: lock.id.clone(), ttl: TextDuration(lock.ttl), delay: TextDuration(lock.delay) }
}

/// Returns a variable's lock, but only to a management token, because the lock ID allows releasing it.
pub(super) fn visible_lock(ctx: &Ctx, state: &State, key: &VariableKey) -> Option<VariableLock> {
    state.lock(key, ctx.server().ok()?.now()).filter(|_| ctx.principal.is_operator()).map(|lock| to_api_lock(lock))
}

fn new_lock(ctx: &Ctx, key: VariableKey, requested: VariableLock) -> Result<Lock, Failure> {
    let [ttl, delay] = [requested.ttl.0, requested.delay.0].map(|duration| if duration.0 == 0 { DEFAULT_DURATION } else { duration });
    if !(MIN_TTL..=MAX_DURATION).contains(&ttl) || !(Nanos(0)..=MAX_DURATION).contains(&delay) {
        return Err(Failure::bad(format!(
            "Lock: TTL must be between {MIN_TTL} and {MAX_DURATION}, and LockDelay between 0s and {MAX_DURATION}"
        )));
    }
    let id = match &ctx.request_id {
        _ if !requested.id.is_empty() => requested.id,
        // Derive the lock ID from the request ID, so that a retried request gets the same one.
        Some(request) => super::access::hash(&request.id),
        None => uuid::Uuid::new_v4().to_string(),
    };
    Ok(Lock { key, id, ttl, delay, expires: Timestamp::NEVER })
}

pub(super) async fn operate(
    ctx: &Ctx,
    operation: Operation,
    key: VariableKey,
    lock: VariableLock,
    items: StringMap,
) -> Result<Reply, Failure> {
    let (server, command) = (ctx.server()?, |change| Command::Lock(Box::new(change)));
    match operation {
        Operation::Acquire => {
            let (lock, keeps_items) = (new_lock(ctx, key.clone(), lock)?, items.is_empty());
            if !keeps_items {
                check_items(&items).map_err(Failure::bad)?;
            }
            let (response, encrypted) = (to_api_lock(&lock), encrypt(server, &key, &items).await?);
            variables::commit(ctx, command(LockChange::Acquire { lock, items: encrypted, keeps_items }), key, items, Some(response)).await
        }
        _ if lock.id.is_empty() => Err(Failure::bad("Lock.ID is missing: use the one that lock-acquire returned")),
        Operation::Release => variables::commit(ctx, command(LockChange::Release(key.clone(), lock.id)), key, StringMap::new(), None).await,
        Operation::Renew => {
            let (index, _) = ctx.write(command(LockChange::Renew(key.clone(), lock.id.clone()))).await?;
            let state = server.view();
            let row = state.variable(&key).ok_or_else(|| Failure::not_found("variable"))?;
            let lock = state.lock(&key, server.now()).filter(|held| held.id == lock.id).map(|held| to_api_lock(held));
            Reply::written(&VariableMetadata { lock, ..variables::metadata(row) }, index)
        }
    }
}
