//! Endpoints for single keys of a variable, and the jobs that use them.

use super::{
    Ctx,
    blocking::linearizable,
    page::run_blocking,
    reply::{Failure, Reply},
    variables,
};
use crate::core::{
    ServerError,
    variables::{encrypt, read_items},
};
use floe_admission::{VariableUse, variable_use};
use floe_api::variable_keys::{VariableEdit, VariableKeys, VariableReader};
use floe_model::{
    Job, JobStatus, StringMap, VariableKey,
    acl::{Capability, VariableCapability},
};
use floe_state::{
    Command, Outcome, State,
    command::Refusal,
    variables::{VariableChange, VariableRefusal},
};
use std::collections::BTreeSet;

/// How often an edit is repeated because another write came first. Each round lets one of the competing writers through.
const MAX_ATTEMPTS: usize = 100;

/// A job that reads a variable, with its groups that do.
struct Reader<'s>(&'s Job, Vec<(&'s String, VariableUse)>);

impl Reader<'_> {
    fn keys(&self) -> BTreeSet<&String> {
        self.1.iter().flat_map(|(_, used)| used.secret_keys.iter().chain(used.template_keys.iter().flatten())).collect()
    }

    fn shown(&self, ctx: &Ctx) -> Option<VariableReader> {
        ctx.check_capability(&self.0.namespace, Capability::ReadJob).is_ok().then(|| VariableReader {
            namespace: self.0.namespace.clone(),
            job_id: self.0.id.clone(),
            keys: self.keys().into_iter().cloned().collect(),
            has_template: self.1.iter().any(|(_, used)| used.template_keys.is_some()),
            ..VariableReader::default()
        })
    }
}

fn readers<'s>(state: &'s State, key: &VariableKey, keys: &BTreeSet<String>) -> Vec<Reader<'s>> {
    let live = state.jobs().filter(|job| !job.stop && job.parent_id.is_empty() && (job.status != JobStatus::Dead || job.is_migration()));
    let all = live.map(|job| {
        let groups = job.task_groups.iter().map(|group| (&group.name, variable_use(state, (job, group), key, keys)));
        Reader(job, groups.filter(|(_, used)| !used.secret_keys.is_empty() || used.template_keys.is_some()).collect())
    });
    run_blocking(|| all.filter(|reader| !reader.1.is_empty()).collect())
}

async fn items(ctx: &Ctx, state: &State, key: &VariableKey) -> Result<StringMap, Failure> {
    let Some(row) = state.variable(key) else { return Ok(StringMap::new()) };
    read_items(ctx.server()?, row).await.map_err(Failure::internal)
}

pub(super) async fn read(ctx: &Ctx, path: String) -> Result<Reply, Failure> {
    let (key, state) = (variables::key(ctx, path)?, ctx.current_state().await?);
    let keys: BTreeSet<String> = items(ctx, &state, &key).await?.into_keys().collect();
    let readers = readers(&state, &key, &keys).iter().filter_map(|reader| reader.shown(ctx)).collect();
    Reply::read(&VariableKeys { keys: keys.into_iter().collect(), readers }, ctx.meta(state.index())?)
}

pub(super) async fn edit(ctx: &Ctx, path: String) -> Result<Reply, Failure> {
    let (key, decoded) = (variables::key(ctx, path)?, ctx.decode::<VariableEdit>()?);
    ctx.check_variable(&key.namespace, &key.path, VariableCapability::Write)?;
    let edit = decoded.value;
    if !decoded.unknown.is_empty()
        || (edit.set.is_empty() && edit.unset.is_empty())
        || edit.unset.iter().any(|name| edit.set.contains_key(name))
    {
        return Err(Failure::bad("give keys in Set or Unset, none in both, and no other field but Force"));
    }
    for _ in 0..MAX_ATTEMPTS {
        if let Some(reply) = try_edit(ctx, &key, &edit).await? {
            return Ok(reply);
        }
    }
    Err(Failure::text(axum::http::StatusCode::CONFLICT, format!("the variable {key} keeps changing: try again")))
}

/// Returns `None` if another write came first.
async fn try_edit(ctx: &Ctx, key: &VariableKey, edit: &VariableEdit) -> Result<Option<Reply>, Failure> {
    let server = ctx.server()?;
    let state = linearizable(server).await?;
    let old = items(ctx, &state, key).await?;
    let mut new = old.clone();
    new.extend(edit.set.clone());
    new.retain(|name, _| !edit.unset.contains(name));
    // A caller that may only write must not learn whether it has guessed a value.
    let may_read = ctx.check_variable(&key.namespace, &key.path, VariableCapability::Read).is_ok();
    let changed: Vec<_> =
        edit.set.keys().chain(&edit.unset).filter(|name| !may_read || old.get(*name) != new.get(*name)).cloned().collect();
    if changed.is_empty() {
        return Reply::written(&VariableKeys::default(), state.index()).map(Some);
    }
    let readers = readers(&state, key, &old.keys().chain(new.keys()).cloned().collect());
    for name in edit.unset.iter().filter(|name| !edit.force && old.contains_key(*name)) {
        let users = readers.iter().filter(|reader| reader.keys().contains(name));
        let users: Vec<_> =
            users.map(|user| user.shown(ctx).map_or("another job".to_owned(), |user| format!("job {:?}", user.job_id))).collect();
        if !users.is_empty() {
            return Err(Failure::bad(format!("the key {name:?} is used by {}: deploy without it first, or use -force", users.join(", "))));
        }
    }
    if new.is_empty() {
        return Err(Failure::bad(format!("the variable {key} would have no key left: delete it with floe var purge")));
    }
    variables::validate(key, &new)?;
    // A group that lacks a key could not start again.
    let must_roll = |used: &VariableUse| {
        changed.iter().any(|name| used.secret_keys.contains(name)) && used.secret_keys.iter().all(|name| new.contains_key(name))
    };
    let groups =
        |reader: &Reader<'_>| reader.1.iter().filter(|(_, used)| must_roll(used)).map(|(name, _)| (*name).clone()).collect::<BTreeSet<_>>();
    let is_held = |reader: &Reader<'_>| !groups(reader).is_empty() && state.has_abandoned_change(reader.0);
    let rolled: Vec<_> = readers.iter().map(|reader| (reader.0.key(), groups(reader))).filter(|(_, groups)| !groups.is_empty()).collect();
    let replaced = rolled.iter().flat_map(|(job, groups)| state.allocs_of_job(job).filter(|alloc| groups.contains(&alloc.task_group)));
    let replaced = replaced.map(|alloc| &**alloc).collect();
    super::image_files::check_replacement(ctx, &state, replaced, &[], "the rollout of the new value would lose files").await?;
    let check_index = Some(state.variable(key).map_or(0, |row| row.modify_index));
    let change = Box::new(VariableChange::Put { key: key.clone(), items: encrypt(server, key, &new).await?, check_index });
    // A problem would advise setting the earlier value of these keys again, and a new key had none.
    let keys =
        changed.iter().filter(|key| old.contains_key(*key) && readers.iter().any(|reader| reader.keys().contains(key))).cloned().collect();
    let (index, outcome) = match server.propose(Command::ChangeSecret { change, readers: rolled, keys }).await {
        Err(ServerError::Refused(Refusal::Variable(VariableRefusal::Conflict { .. }))) => return Ok(None),
        written => written?,
    };
    let Outcome::Evals(evals) = outcome else { return Err(Failure::internal(format!("unexpected outcome of an edit: {outcome:?}"))) };
    let view = server.view();
    let eval_of =
        |job: &Job| evals.iter().find(|id| view.eval(id).is_some_and(|eval| eval.job_key() == job.key())).cloned().unwrap_or_default();
    let shown = |reader: &Reader<'_>| Some(VariableReader { eval_id: eval_of(reader.0), is_held: is_held(reader), ..reader.shown(ctx)? });
    let readers = readers.iter().filter_map(shown).collect();
    Reply::written(&VariableKeys { keys: changed, readers }, index).map(Some)
}
