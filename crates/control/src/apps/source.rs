//! Whether a release comes from another repository or inventory than its app.

use super::{Consent, Gravity, Intent, Objection, Permit};
use floe_model::{JobStatus, container::compose::is_compose};
use floe_state::{
    State,
    apps::{App, AppSource},
};

/// Gives the app its new source, and objects if it had another.
pub(super) fn change(state: &State, app: &mut App, new: &AppSource, intent: &Intent<'_>, consent: &Consent) -> Option<Objection> {
    let old = std::mem::replace(&mut app.source, new.clone());
    if old == AppSource::default() && !app.stage.is_empty() {
        return first_deploy_of_stage(state, app, intent);
    }
    if old.is_same(new) != Some(false) {
        if new.repository.is_empty() {
            app.source.repository = old.repository;
        }
        if new.root.is_empty() {
            app.source.root = old.root;
        }
        return None;
    }
    let members = state.members(app);
    // Inventories settle their differences job by job.
    let is_running = members.iter().any(|job| !job.stop && job.status != JobStatus::Dead);
    if old == AppSource::default() || (!new.inventory.is_empty() && (!old.inventory.is_empty() || !is_running)) {
        return None;
    }
    let is_project = members.iter().flat_map(|job| &job.task_groups).any(is_compose);
    let advice = if is_project { "x-floe.app or -app" } else { "app = \"NAME\"" };
    let first = if old.inventory.is_empty() { "" } else { "change it there, or " };
    let mut text =
        format!("it is deployed from another source, the {old}; {first}if this is a second app, give it another name with {advice}");
    let gravity = if is_copy(state, app, (&old, new), intent.commit) {
        text = format!("the app is deployed from another source, the {old}, of which this repository seems to be a copy");
        // The original must not become the stranger when it deploys next.
        if !consent.take_over.contains(&app.name) {
            app.source = old;
        }
        Gravity::Guess
    } else {
        Gravity::Fact
    };
    Some(Objection { text, permit: Permit::TakeOver(app.name.clone()), gravity })
}

/// A new stage from another repository than production's may be a fork's preview, or belong to a second team's app of the same name.
fn first_deploy_of_stage(state: &State, stage: &App, intent: &Intent<'_>) -> Option<Objection> {
    let production = state.named_app(&stage.name.as_str().into())?;
    (relation(state, production, &stage.source, intent.commit) == Relation::Other).then(|| Objection {
        text: format!("the app is deployed from another source, the {}; if this is a second app, give it another name", production.source),
        permit: Permit::TakeOver(stage.name.clone()),
        gravity: Gravity::Guess,
    })
}

/// How a repository relates to an app's source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// It is the source, or one of the two is unknown.
    Same,
    /// It is probably a mirror of the source.
    Mirror,
    /// The source is another repository.
    Other,
    /// The source is an inventory.
    Declared,
}

/// The relation of the repository `own`, whose checkout is at `commit`, to the app's source.
pub fn relation(state: &State, app: &App, own: &AppSource, commit: &str) -> Relation {
    match app.source.is_same(own) {
        _ if !app.source.inventory.is_empty() => Relation::Declared,
        Some(false) if is_copy(state, app, (&app.source, own), commit) => Relation::Mirror,
        Some(false) => Relation::Other,
        Some(true) | None => Relation::Same,
    }
}

fn is_copy(state: &State, app: &App, (old, new): (&AppSource, &AppSource), commit: &str) -> bool {
    is_mirror(old, new) || is_shallow_copy(state, app, (old, new), commit)
}

/// Whether both have one first commit; `None` if one lacks it, as a shallow clone does.
fn has_same_root(a: &AppSource, b: &AppSource) -> Option<bool> {
    (!a.root.is_empty() && !b.root.is_empty()).then_some(a.root == b.root)
}

/// A mirror keeps the original's path below a prefix, as `mirrors/acme/shop` does.
fn is_mirror(a: &AppSource, b: &AppSource) -> bool {
    has_same_root(a, b) != Some(false) && (is_below(a, b) || is_below(b, a))
}

fn is_below(mirror: &AppSource, original: &AppSource) -> bool {
    mirror.repository.strip_suffix(&original.repository).is_some_and(|prefix| prefix.ends_with('/'))
}

/// A clone that cannot show its first commit has the app's history all the same if it deploys the commit of one of its releases.
fn is_shallow_copy(state: &State, app: &App, (old, new): (&AppSource, &AppSource), commit: &str) -> bool {
    let commit = hash(commit);
    let is_released = !commit.is_empty() && state.releases_of(&app.namespace, &app.name).any(|release| hash(&release.commit) == commit);
    is_released && old.inventory.is_empty() && has_same_root(old, new).is_none()
}

/// A commit without the suffix that marks uncommitted changes.
fn hash(commit: &str) -> &str {
    commit.split_once('-').map_or(commit, |(hash, _)| hash)
}
