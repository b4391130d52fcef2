//! App endpoints.

mod csi;
pub(super) mod deletion;
mod nodes;
mod source;
mod status;

pub(super) use nodes::compose_nodes;
pub(super) use source::compare_source;

use super::{
    Ctx,
    blocking::linearizable,
    page::{Key, Order, Row},
    reply::{Failure, Reply},
};
use floe_control::{apps::check_new_app, releases::rollback_target};
use floe_model::{
    acl::Capability,
    app::{self, MAX_NAMESPACE_BYTES, STAGE_SEPARATOR},
    stage,
};
use floe_state::{
    State, Table,
    apps::{App, AppChange},
};
use serde_json::json;
use std::sync::Arc;

const TABLES: &[Table] = &[Table::Apps, Table::Releases, Table::Jobs, Table::Allocs, Table::Problems];

impl Row for Arc<App> {
    fn key(&self) -> Key<'_> {
        Key { created: self.create_index, namespace: self.namespace.as_str(), id: &self.name }
    }
}

pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    let is_selected = |app: &App| ctx.selects_namespace(&app.namespace) && ctx.matches_prefix(&app.name);
    let rows = |state: &State| Ok(state.apps().into_iter().filter(is_selected).map(Arc::new).collect());
    let now = ctx.server()?.now();
    ctx.list(TABLES, Order::Id, rows, move |state, app: &Arc<App>| status::of(state, app, now)).await
}

pub(super) async fn read(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    let namespace = ctx.query.namespace();
    let now = ctx.server()?.now();
    ctx.read_across(TABLES, "app", |state| {
        let mut status = status::of(state, &state.app(&namespace, &name)?, now);
        status.rollback_target = rollback_target(state, &namespace, &name).map_or(0, |release| release.number);
        Some((TABLES.iter().map(|table| state.table_index(*table)).max()?, status))
    })
    .await
}

/// The row of a named app in the request's namespace.
pub(super) fn named(ctx: &Ctx, state: &State, name: &str) -> Result<App, Failure> {
    app::check_name(name).map_err(Failure::bad)?;
    let namespace = ctx.query.namespace();
    let stage = namespace.as_str().strip_prefix(&format!("{name}{STAGE_SEPARATOR}"));
    stage.map(stage::check_name).transpose().map_err(Failure::bad)?;
    if (stage.is_none() && namespace != *name) || namespace.as_str().len() > MAX_NAMESPACE_BYTES {
        return Err(Failure::bad(format!(
            "the namespace is {name} or {name}{STAGE_SEPARATOR}STAGE, of at most {MAX_NAMESPACE_BYTES} characters"
        )));
    }
    let app = App { stage: stage.unwrap_or_default().to_owned(), name: name.to_owned(), namespace, ..App::default() };
    check_new_app(state, &app, &ctx.query.all("take_over").map(str::to_owned).collect::<Vec<_>>()).map_err(Failure::bad)?;
    Ok(app)
}

pub(super) async fn create(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    let state = linearizable(ctx.server()?).await?;
    let app = named(ctx, &state, &name)?;
    if let Some(existing) = state.named_app(&app.namespace) {
        return Reply::written(&json!({}), existing.modify_index);
    }
    // A new namespace has none of the restrictions that the existing ones may have.
    if state.namespace(&app.namespace).is_none() && !ctx.principal.is_operator() {
        let original = name.as_str().into();
        if state.named_app(&original).is_none() {
            return Err(ctx.principal.denied(&format!("a management token, to create the namespace of app {name:?}")));
        }
        // A stage copies the app's restrictions, so a token for its stages need not reach production.
        let is_for_stages = ctx.principal.has_permission(|permissions| permissions.names_stage(&name, app.namespace.as_str()));
        if !is_for_stages {
            ctx.check_capability(&original, Capability::RegisterJob)?;
        }
    }
    Reply::written(&json!({}), ctx.write(AppChange::Create(app).into()).await?.0)
}

pub(super) async fn delete(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    let namespace = ctx.query.namespace();
    ctx.check_capability(&namespace, Capability::PurgeJob)?;
    let state = linearizable(ctx.server()?).await?;
    let app = state.app(&namespace, &name).ok_or_else(|| Failure::not_found("app"))?;
    if ctx.query.flag("dry_run").map_err(Failure::bad)? {
        return Reply::plain(&json!({}));
    }
    let with_namespace = app.has_created_namespace && (!app.stage.is_empty() || ctx.principal.is_operator());
    Reply::written(&json!({}), ctx.write(AppChange::Delete { namespace, name, with_namespace }.into()).await?.0)
}
