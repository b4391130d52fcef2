//! Chooses the namespace of a write whose query and body can each name one.

use super::Ctx;
use floe_model::Namespace;

fn is_named(namespace: &str) -> bool {
    !["", "*"].contains(&namespace)
}

/// The namespace of a job that names `own`, in a request whose body names `outer`. Warns if another named namespace is ignored.
pub(super) fn for_job(ctx: &Ctx, own: &str, outer: &str) -> (Namespace, Option<String>) {
    let query = ctx.query.get("namespace").unwrap_or_default();
    // The order matters only if two names disagree. Releases resolved that by caller, and an upgrade must not redirect a deployment.
    let names = if ctx.is_go_client { [query, outer, own] } else { [own, outer, query] };
    choose(ctx, &names)
}

/// The same for a volume.
pub(super) fn for_volume(ctx: &Ctx, own: &str) -> (Namespace, Option<String>) {
    choose(ctx, &[own, ctx.query.get("namespace").unwrap_or_default()])
}

fn choose(ctx: &Ctx, names: &[&str]) -> (Namespace, Option<String>) {
    let mut named = names.iter().copied().filter(|name| is_named(name));
    let Some(chosen) = named.next() else {
        // A wildcard stays, to be refused.
        return (if names.contains(&"*") { "*".into() } else { ctx.query.namespace() }, None);
    };
    let warning = named
        .find(|name| *name != chosen)
        .map(|ignored| format!("namespace {chosen:?} overrides namespace {ignored:?}, which the request also names: name only one"));
    (chosen.into(), warning)
}
