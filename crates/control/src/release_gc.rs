//! Garbage collection of the releases of apps that no longer have a job.

use floe_state::{
    Command, State,
    apps::AppChange,
    releases::{ReleaseChange, ReleaseStep},
};

/// This many such apps keep all their releases: those that were released last.
const KEPT_APPS: usize = 20;

/// Of the others, one with a name of its own or with data keeps its latest release, which still guards both.
pub(crate) fn collect(view: &State) -> Vec<Command> {
    let mut gone = Vec::new();
    for app in view.apps().into_iter().filter(|app| view.members(app).is_empty()) {
        if let Some(latest) = view.latest_release(&app.namespace, &app.name).filter(|latest| !latest.is_running()) {
            gone.push((app, latest));
        }
    }
    gone.sort_by_key(|(_, latest)| std::cmp::Reverse(latest.create_time));
    let mut commands = Vec::new();
    for (app, latest) in gone.into_iter().skip(KEPT_APPS) {
        let older = view.releases_of(&app.namespace, &app.name).filter(|release| release.number < latest.number);
        let steps: Vec<_> = older.map(|release| ReleaseStep::Remove(release.number)).collect();
        // An app without a row is from before its data was recorded.
        if app.create_index > 0 && !app.is_named && app.data.is_empty() {
            commands.push(Command::App(Box::new(AppChange::Delete { namespace: app.namespace, name: app.name, with_namespace: false })));
        } else if !steps.is_empty() {
            commands.push(ReleaseChange { namespace: app.namespace, app: app.name, check_index: latest.modify_index, steps }.into());
        }
    }
    commands
}
