//! Compares an app's source with the caller's repository.

use crate::http::{
    Ctx,
    reply::{Failure, Reply},
};
use floe_api::apps::SourceComparison;
use floe_control::apps::{self, Relation};
use floe_model::{Namespace, acl::Capability};
use floe_state::apps::AppSource;

pub(in crate::http) async fn compare_source(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    let (state, namespace) = (ctx.current_state().await?, ctx.query.namespace());
    let with_source = |namespace: &Namespace| {
        let row = state.named_app(namespace).filter(|app| app.name == name)?;
        Some(apps::current(&state, row)).filter(|app| app.source != AppSource::default())
    };
    let original = Some(Namespace::new(&name)).filter(|original| ctx.check_capability(original, Capability::ReadJob).is_ok());
    let mut found = SourceComparison::default();
    if let Some(app) = with_source(&namespace).or_else(|| with_source(&original?)) {
        let stated = |name| ctx.query.get(name).unwrap_or_default();
        let own = AppSource { repository: stated("repository").to_owned(), root: stated("root").to_owned(), ..AppSource::default() };
        let relation = apps::relation(&state, &app, &own, stated("commit"));
        found.source = app.source.to_string();
        found.is_other = matches!(relation, Relation::Other | Relation::Mirror);
        found.is_mirror = relation == Relation::Mirror;
        found.is_declared = relation == Relation::Declared;
        // A stage that has not been deployed may be a fork's preview.
        found.protects_keys = relation == Relation::Other && app.namespace == namespace;
    }
    Reply::read(&found, ctx.meta(state.index())?)
}
