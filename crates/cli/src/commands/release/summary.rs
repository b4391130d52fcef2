//! Describes a release before it runs: its target, and one line for each job.

use crate::{
    args::Global,
    commands::{
        connect::{EnvVars, selected_context},
        plan,
    },
    output::{self, View},
};
use floe_api::{ApiClient, releases::ReleaseResponse, types::JobPlanResponse};
use floe_model::{
    data_step::DataAction,
    diff::{DiffType, FieldDiff, ObjectDiff},
    ids::DEFAULT_NAMESPACE,
    release::{Release, ReleaseAction, ReleaseJob},
};
use std::collections::{BTreeMap, BTreeSet};

/// The cluster and namespace that `client` writes to.
pub(in crate::commands) fn target(global: &Global, client: &ApiClient) -> anyhow::Result<String> {
    let context = selected_context(global, EnvVars::FloeAndNomad)?;
    let cluster = context.map_or_else(|| client.address().to_owned(), |(name, _)| format!("context {name}"));
    let region = client.region().map(|region| format!(", region {region}")).unwrap_or_default();
    Ok(output::bold(&format!("{cluster}{region}, namespace {}", client.namespace().unwrap_or(DEFAULT_NAMESPACE))))
}

pub(super) fn of_commit(release: &Release) -> String {
    if release.commit.is_empty() { String::new() } else { format!(" (commit {})", super::origin::short(&release.commit)) }
}

pub(super) fn title(release: &Release) -> String {
    let restores = if release.restores == 0 { String::new() } else { format!(": rollback to release {}", release.restores) };
    output::bold(&format!("Release {} of app {:?}{restores}{}", release.number, release.app, of_commit(release)))
}

pub(in crate::commands) fn summarize(planned: &ReleaseResponse) -> View {
    let jobs = &planned.release.jobs;
    let width = jobs.iter().map(|job| job.id.as_str().chars().count()).max().unwrap_or(0);
    let action = |job: &ReleaseJob| match job.action {
        ReleaseAction::Migrate if planned.release.restores != 0 => "not run".to_owned(),
        ReleaseAction::Migrate if job.status.is_done() => "unchanged, and has run".to_owned(),
        ReleaseAction::Migrate => "run the migration".to_owned(),
        ReleaseAction::Stop => "stop".to_owned(),
        ReleaseAction::Keep => "left as it is".to_owned(),
        ReleaseAction::Run => planned.plans.get(job.id.as_str()).map_or_else(|| "submit".to_owned(), changes),
    };
    jobs.iter().map(|job| View::line(format!("  {:width$}  {}", job.id.as_str(), action(job)))).collect::<View>().then(data(planned))
}

/// Where the app's data is, and where its new volumes go.
fn data(planned: &ReleaseResponse) -> View {
    let mut by_node = BTreeMap::<&str, Vec<String>>::new();
    let new = planned.release.new_volumes.iter().filter(|new| planned.volumes.iter().all(|old| old.key() != new.key()));
    for (volume, remark) in planned.volumes.iter().map(|old| (old, "")).chain(new.map(|new| (new, " (new)"))) {
        by_node.entry(&volume.node_name).or_default().push(format!("{}{remark}", volume.name));
    }
    let places = by_node.iter().map(|(node, volumes)| View::line(format!("Data on node {node}: {}", volumes.join(", "))));
    let upgrade = planned.release.step(DataAction::StopWriters).zip(planned.release.step(DataAction::Fill));
    let stop = upgrade
        .map(|(old, new)| format!("The app is down while volume {:?} is dumped and loaded into {:?}.", old.volume.name, new.volume.name));
    places.chain(stop.map(View::line)).collect()
}

/// The new volumes that go to another node than the plan said, because another app was deployed since.
pub(in crate::commands) fn changed_places(planned: &Release, started: &Release) -> View {
    let moved =
        started.new_volumes.iter().filter(|new| planned.new_volumes.iter().any(|old| old.name == new.name && old.node_id != new.node_id));
    moved.map(|new| View::line(format!("Data on node {} instead: {} (new)", new.node_name, new.name))).collect()
}

/// As in `update Config, Env; replace 2`.
fn changes(plan: &JobPlanResponse) -> String {
    fn names<'a>(fields: &'a [FieldDiff], objects: &'a [ObjectDiff]) -> impl Iterator<Item = &'a str> {
        let all = fields.iter().map(|f| (f.diff_type, &f.name)).chain(objects.iter().map(|o| (o.diff_type, &o.name)));
        all.filter(|(kind, _)| *kind != DiffType::None).filter_map(|(_, name)| name.split('[').next())
    }
    let mut plan = plan.clone();
    plan::count_whole_rollouts(&mut plan);
    let mut text = match plan.diff.as_ref().filter(|diff| diff.diff_type != DiffType::None) {
        None => "unchanged".to_owned(),
        Some(diff) if diff.diff_type == DiffType::Added => "create".to_owned(),
        Some(diff) => {
            let mut changed: BTreeSet<&str> = names(&diff.fields, &diff.objects).collect();
            for group in &diff.task_groups {
                if matches!(group.diff_type, DiffType::Added | DiffType::Deleted) {
                    changed.insert("Groups");
                    continue;
                }
                changed.extend(names(&group.fields, &group.objects).chain(group.tasks.iter().flat_map(|t| names(&t.fields, &t.objects))));
            }
            format!("update {}", Vec::from_iter(changed).join(", "))
        }
    };
    let groups = || plan.annotations.iter().flat_map(|annotations| annotations.desired_tg_updates.values());
    let counts: [(&str, u64); 4] = [
        ("start", groups().map(|g| g.place).sum()),
        ("replace", groups().map(|g| g.destructive_update).sum()),
        ("stop", groups().map(|g| g.stop).sum()),
        ("preempt", groups().map(|g| g.preemptions).sum()),
    ];
    text.extend(counts.iter().filter(|(_, count)| *count > 0).map(|(verb, count)| format!("; {verb} {count}")));
    text
}
