//! Lists what an app or a stage has, and starts the release that deletes it.

use crate::http::{
    Ctx,
    page::run_blocking,
    releases::{begin, commit, shown},
    reply::{Failure, Reply},
};
use floe_api::apps::AppContents;
use floe_control::{
    apps,
    releases::data::removal::{self, Contents},
};
use floe_model::{
    acl::{Capability, VariableCapability},
    data_step::DataStep,
};
use floe_state::{State, apps::App, known_volumes::KnownVolume};

/// The app that the request names, with what the caller can see of its contents. For a stage of unnamed apps, it has the stage's name.
fn select(ctx: &Ctx, state: &State, name: &str) -> Result<(App, Contents), Failure> {
    let namespace = ctx.query.namespace();
    let (app, mut contents) = if is_stage(ctx)? {
        let app = state.app_or_new(&namespace, name);
        if namespace != *name || app.stage.is_empty() || state.named_app(&namespace).is_some() {
            return Err(Failure::bad(format!("the namespace {namespace:?} is not the stage {name:?} of unnamed apps")));
        }
        (app, run_blocking(|| Contents::of_namespace(state, &namespace)))
    } else {
        let app = apps::current(state, &state.app(&namespace, name).ok_or_else(|| Failure::not_found("app"))?);
        let contents = run_blocking(|| Contents::of_app(state, &app));
        (app, contents)
    };
    contents.variables.retain(|path| ctx.may_list_variable(&namespace, path));
    Ok((app, contents))
}

fn is_stage(ctx: &Ctx) -> Result<bool, Failure> {
    ctx.query.flag("stage").map_err(Failure::bad)
}

pub(in crate::http) async fn contents(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    let state = ctx.current_state().await?;
    let (_, contents) = select(ctx, &state, &name)?;
    let name_of = |known: &KnownVolume| known.volume.name.clone();
    let has_backup = |known: &&KnownVolume| known.status.as_ref().is_some_and(|status| status.last_backup.is_some());
    let mut listed = AppContents::default();
    listed.volumes = contents.volumes.iter().map(name_of).collect();
    listed.shared_volumes = contents.shared.iter().map(name_of).collect();
    listed.saved_volumes = contents.volumes.iter().chain(&contents.shared).filter(has_backup).map(name_of).collect();
    let archived = contents.volumes.iter().chain(&contents.shared).filter(|known| state.has_archive(&known.volume));
    listed.archived_volumes = Vec::from_iter(archived.map(name_of).collect::<std::collections::BTreeSet<_>>());
    (listed.jobs, listed.variables) = (contents.jobs.into_iter().collect(), contents.variables);
    Reply::plain(&listed)
}

pub(in crate::http) async fn start(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    let (namespace, is_stage) = (ctx.query.namespace(), is_stage(ctx)?);
    ctx.check_capability(&namespace, Capability::PurgeJob)?;
    if is_stage && !ctx.principal.is_operator() {
        return Err(ctx.principal.denied(&format!("a management token, to delete the namespace {namespace:?}")));
    }
    commit(ctx, Vec::new(), |state| {
        let (app, contents) = select(ctx, state, &name)?;
        if !app.source.inventory.is_empty() {
            return Err(Failure::bad(format!("app {name:?} is declared in the {}: remove it there first", app.source)));
        }
        contents.variables.iter().try_for_each(|path| ctx.check_variable(&namespace, path, VariableCapability::Destroy))?;
        let running = state.latest_release(&namespace, &name).filter(|latest| latest.is_running());
        if let Some(running) = running.filter(|running| running.steps.iter().any(DataStep::is_deletion)) {
            return Ok((shown(running), None));
        }
        let deletes_namespace = is_stage || (app.has_created_namespace && (!app.stage.is_empty() || ctx.principal.is_operator()));
        let new = removal::plan(state, &app, &contents, deletes_namespace);
        begin(ctx, state, new, app, ctx.query.get("person").unwrap_or_default())
    })
    .await
}
