//! Search across kinds of objects ("contexts"): by ID prefix, or for text in names.

use super::{
    Ctx,
    page::run_blocking,
    reply::{Failure, Reply},
    scaling::policy_id,
    viewer::{Guard, READ_JOB, Viewer},
};
use floe_api::search::{FuzzyMatch, FuzzySearchRequest, FuzzySearchResponse, SearchRequest, SearchResponse};
use floe_model::{Job, Namespace, acl::Capability};
use floe_state::State;
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

/// Maximum number of results per context.
const MAX_PREFIX_MATCHES: usize = 20;
const MAX_FUZZY_MATCHES: usize = 100;
const MIN_FUZZY_BYTES: usize = 2;

/// Receives an object's namespace, which is empty for a global one, its ID and its name.
type Visit<'v> = &'v mut dyn FnMut(&str, &str, Option<&str>);

struct Context(&'static str, Guard, fn(&State, Visit<'_>));

const CONTEXTS: &[Context] = &[
    Context("jobs", READ_JOB, |state, visit| state.jobs().for_each(|j| visit(j.namespace.as_str(), j.id.as_str(), Some(&j.name)))),
    Context("allocs", READ_JOB, |state, visit| state.allocs().for_each(|a| visit(a.namespace.as_str(), a.id.as_str(), Some(&a.name)))),
    Context("evals", READ_JOB, |state, visit| state.evals().for_each(|e| visit(e.namespace.as_str(), e.id.as_str(), None))),
    Context("deployment", READ_JOB, |state, visit| state.deployments().for_each(|d| visit(d.namespace.as_str(), d.id.as_str(), None))),
    Context("scaling_policy", READ_JOB, |state, visit| {
        for job in state.jobs().filter(|job| !job.stop) {
            let groups = job.task_groups.iter().filter(|group| group.scaling.is_some());
            groups.for_each(|group| visit(job.namespace.as_str(), &policy_id(&job.key(), &group.name), None));
        }
    }),
    Context("nodes", Guard::Node, |state, visit| state.nodes().for_each(|n| visit("", n.id.as_str(), Some(&n.name)))),
    Context("node_pools", Guard::NodePool, |state, visit| state.node_pools().into_keys().for_each(|name| visit("", name, Some(name)))),
    Context("namespaces", Guard::Namespace, |state, visit| {
        state.namespaces().for_each(|n| visit("", n.name.as_str(), Some(n.name.as_str())))
    }),
    Context("vars", Guard::Variable, |state, visit| {
        state
            .variables()
            .filter(|v| !v.key.namespace.is_empty())
            .for_each(|v| visit(v.key.namespace.as_str(), &v.key.path, Some(&v.key.path)));
    }),
    Context("host_volumes", Guard::Capability(Capability::HostVolumeRead), |state, visit| {
        state.host_volumes().for_each(|v| visit(v.namespace.as_str(), v.id.as_str(), None));
    }),
    Context("volumes", Guard::Capability(Capability::CsiListVolume), |state, visit| {
        state.csi_volumes().for_each(|v| visit(v.namespace.as_str(), &v.id, None));
    }),
    Context("plugins", Guard::Plugin, |state, visit| super::csi::all_plugins(state).keys().for_each(|id| visit("", id, Some(id)))),
];

/// The objects that one request may search.
struct Scope {
    state: State,
    viewer: Viewer,
    namespace: Namespace,
    contexts: Vec<&'static Context>,
}

impl Scope {
    async fn new(ctx: &Ctx, requested: &str) -> Result<Scope, Failure> {
        let mut contexts: Vec<_> = CONTEXTS.iter().filter(|context| ["", "all", context.0].contains(&requested)).collect();
        if contexts.is_empty() {
            let known = CONTEXTS.iter().map(|context| context.0).collect::<Vec<_>>().join(", ");
            return Err(Failure::bad(format!("unknown search context {requested:?}: use all, or one of {known}")));
        }
        let (viewer, namespace) = (Viewer::new(ctx), ctx.query.namespace());
        viewer.check_any(contexts.iter().map(|context| context.1), namespace.as_str())?;
        contexts.retain(|context| viewer.check(context.1, namespace.as_str()).is_ok());
        Ok(Scope { state: ctx.current_state().await?, viewer, namespace, contexts })
    }

    fn includes(&self, guard: Guard, namespace: &str, id: &str) -> bool {
        (namespace.is_empty() || self.namespace == "*" || self.namespace == namespace) && self.viewer.can_see(guard, namespace, id)
    }

    /// The `limit` lowest IDs that start with `prefix`, plus one to detect truncation.
    fn ids_with_prefix(&self, &Context(context, guard, objects): &Context, prefix: &str, limit: usize) -> BTreeSet<String> {
        let mut ids = BTreeSet::new();
        let mut add = |namespace: &str, id: &str| {
            if id.starts_with(prefix) && self.includes(guard, namespace, id) {
                insert_bounded(&mut ids, id.to_owned(), limit);
            }
            ids.len() > limit
        };
        // The largest tables are ordered by ID, so their first matches are the lowest.
        match context {
            "allocs" => _ = self.state.allocs_with_prefix(prefix).any(|alloc| add(alloc.namespace.as_str(), alloc.id.as_str())),
            "evals" => _ = self.state.evals_with_prefix(prefix).any(|eval| add(eval.namespace.as_str(), eval.id.as_str())),
            _ => objects(&self.state, &mut |namespace, id, _| _ = add(namespace, id)),
        }
        ids
    }
}

/// Keeps the `limit` lowest items, plus one to detect truncation.
fn insert_bounded<T: Ord>(best: &mut BTreeSet<T>, item: T, limit: usize) {
    best.insert(item);
    if best.len() > limit + 1 {
        best.pop_last();
    }
}

pub(super) async fn prefix(ctx: &Ctx) -> Result<Reply, Failure> {
    let request = ctx.decode::<SearchRequest>()?.value;
    let scope = Scope::new(ctx, &request.context).await?;
    let mut response = SearchResponse::default();
    for context in &scope.contexts {
        let ids = run_blocking(|| scope.ids_with_prefix(context, &request.prefix, MAX_PREFIX_MATCHES));
        response.truncations.insert(context.0.to_owned(), ids.len() > MAX_PREFIX_MATCHES);
        response.matches.insert(context.0.to_owned(), ids.into_iter().take(MAX_PREFIX_MATCHES).collect());
    }
    Reply::read(&response, ctx.meta(scope.state.index())?)
}

/// A fuzzy match. Matches sort by the position of the search text in the name, then by name length, name and scope.
type RankedMatch = (usize, usize, String, Vec<String>);

struct Ranking {
    text: String,
    best: BTreeMap<&'static str, BTreeSet<RankedMatch>>,
}

impl Ranking {
    fn add_if_match(&mut self, context: &'static str, name: &str, scope: &[&str]) {
        let is_lowercase = name.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase());
        let name_in_lowercase = if is_lowercase { Cow::Borrowed(name) } else { name.to_lowercase().into() };
        // `contains` rejects a name much faster than `find` does.
        let Some(position) = name_in_lowercase.contains(&self.text).then(|| name_in_lowercase.find(&self.text)).flatten() else { return };
        let best = self.best.entry(context).or_default();
        if best.len() <= MAX_FUZZY_MATCHES
            || best.last().is_some_and(|worst| (position, name.len(), name) <= (worst.0, worst.1, worst.2.as_str()))
        {
            let scope = scope.iter().filter(|part| !part.is_empty()).map(ToString::to_string).collect();
            insert_bounded(best, (position, name.len(), name.to_owned(), scope), MAX_FUZZY_MATCHES);
        }
    }

    fn add_context(&mut self, scope: &Scope, searched: &Context) {
        let &Context(context, guard, objects) = searched;
        if context == "evals" {
            return scope
                .ids_with_prefix(searched, &self.text, MAX_FUZZY_MATCHES)
                .iter()
                .for_each(|id| self.add_if_match(context, id, &[]));
        }
        objects(&scope.state, &mut |namespace, id, name| match name {
            _ if !scope.includes(guard, namespace, id) => {}
            Some(name) => self.add_if_match(context, name, &[namespace, id]),
            None if id.starts_with(&self.text) => self.add_if_match(context, id, &[]),
            None => {}
        });
        if context == "jobs" {
            let jobs = scope.state.jobs().filter(|job| scope.includes(guard, job.namespace.as_str(), ""));
            jobs.for_each(|job| self.add_job_components(job));
        }
    }

    fn add_job_components(&mut self, job: &Job) {
        let (namespace, id) = (job.namespace.as_str(), job.id.as_str());
        for group in &job.task_groups {
            self.add_if_match("groups", &group.name, &[namespace, id]);
            group.services.iter().for_each(|service| self.add_if_match("services", &service.name, &[namespace, id, &group.name]));
            for task in &group.tasks {
                self.add_if_match("tasks", &task.name, &[namespace, id, &group.name]);
                let scope = [namespace, id, &group.name, &task.name];
                task.services.iter().for_each(|service| self.add_if_match("services", &service.name, &scope));
                for (context, key) in [("images", "image"), ("commands", "command"), ("classes", "class")] {
                    self.add_if_match(context, task.config.get(key).and_then(|value| value.as_str()).unwrap_or_default(), &scope);
                }
            }
        }
    }
}

pub(super) async fn fuzzy(ctx: &Ctx) -> Result<Reply, Failure> {
    let request = ctx.decode::<FuzzySearchRequest>()?.value;
    let scope = Scope::new(ctx, &request.context).await?;
    if request.text.len() < MIN_FUZZY_BYTES {
        return Err(Failure::bad(format!("fuzzy search needs at least {MIN_FUZZY_BYTES} characters")));
    }
    let (mut ranking, mut response) =
        (Ranking { text: request.text.to_lowercase(), best: BTreeMap::new() }, FuzzySearchResponse::default());
    response.truncations.extend(scope.contexts.iter().map(|context| (context.0.to_owned(), false)));
    run_blocking(|| scope.contexts.iter().for_each(|context| ranking.add_context(&scope, context)));
    for (context, best) in ranking.best {
        response.truncations.insert(context.to_owned(), best.len() > MAX_FUZZY_MATCHES);
        let matches = best.into_iter().take(MAX_FUZZY_MATCHES).map(|(_, _, id, scope)| FuzzyMatch { id, scope });
        response.matches.insert(context.to_owned(), matches.collect());
    }
    Reply::read(&response, ctx.meta(scope.state.index())?)
}
