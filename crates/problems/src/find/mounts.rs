//! Tasks that have data outside their backed-up volumes, instances or jobs that see different files in one volume,
//! and instances that write one database.

use crate::{Finding, Kind, finding::Object, text::job_command};
use floe_control::releases::placement;
use floe_model::{
    Job, TaskGroup,
    alloc::TaskPhase,
    data_volume::{DataVolume, Mobility},
    host_volume::VolumeClaim,
    ids::short,
    image_files,
    phrase::Phrase,
    problem::Severity,
    service::requirements::group_services,
    single_writer::Writer,
};
use floe_state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) fn check(state: &State) -> Vec<Finding> {
    let bypassed = state.jobs_that_write_volumes().filter_map(|job| database_in_container(state, job).or_else(|| check_job(state, job)));
    let mut found: Vec<_> = bypassed.chain(state.jobs_that_write_volumes().filter_map(|job| split(state, job))).collect();
    found.extend(two_writers(state));
    for finding in split_between_jobs(state).into_iter().chain(unfinished_transfers(state)) {
        if found.iter().all(|other| other.problem.id != finding.problem.id) {
            found.push(finding);
        }
    }
    found
}

/// The jobs whose tasks run on a database's files beside another writer. An earlier agent has started both.
fn two_writers(state: &State) -> Vec<Finding> {
    let mut by_volume = BTreeMap::<_, Vec<(&Job, Writer)>>::new();
    for job in state.jobs_that_write_volumes() {
        for alloc in state.allocs_of_job(&job.key()).filter(|alloc| !alloc.is_terminal()) {
            let Some(node) = state.node(&alloc.node_id) else { continue };
            let runs = || alloc.task_states.unpack().values().any(|task| task.state == TaskPhase::Running);
            let databases = Writer::of_alloc(alloc, Some(node)).into_iter().filter(Writer::has_database);
            for writer in databases.filter(|writer| !writer.volume.name.contains("${") && runs()) {
                by_volume.entry((&job.namespace, &node.id, &node.name, writer.volume.to_string())).or_default().push((job, writer));
            }
        }
    }
    let mut found = BTreeMap::new();
    for ((_, _, node, volume), writers) in &by_volume {
        for (position, (job, own)) in writers.iter().enumerate() {
            let Some((other, _)) = writers.iter().take(position).find(|(_, other)| own.excludes(other)) else { continue };
            let summary = format!("Job {:?} is a second writer of the database in {volume}", job.id);
            let cause =
                format!("An instance of job {:?} writes it too, on node {node}. Two servers on one directory destroy the data.", other.id);
            let next = "Stop one of them. Then check the database, and restore a backup if it is damaged.";
            let finding = Finding::new(Object::job(job), Kind::TwoWriters, Severity::Critical, &summary).cause(cause);
            found.insert(job.key(), finding.next(next, job_command("job status", job)));
        }
    }
    found.into_values().collect()
}

/// The jobs of an app that declare one shared volume, and have separate copies of it.
fn split_between_jobs(state: &State) -> Vec<Finding> {
    let mut apps = BTreeMap::<_, Vec<&Job>>::new();
    for job in state.jobs_that_write_volumes() {
        let app = state.named_app(&job.namespace).map(|app| app.name.as_str()).or(job.app());
        app.into_iter().for_each(|app| apps.entry((&job.namespace, app)).or_default().push(job));
    }
    let splits = apps.values().flat_map(|jobs| placement::splits(state, jobs)).filter(|split| split.is_shared);
    let finding = |split: placement::Split| {
        let (job, placement::Split { first, other, .. }) = (state.job(&split.other.job_key())?, &split);
        let summary = format!("Jobs {:?} and {:?} have separate copies of volume {:?}", first.job_id, other.job_id, first.volume_name);
        let next = format!(
            "Copy the files of {:?} from node {} to node {}. The command then gives up its copy, and starts it beside the other job.",
            other.job_id, other.node_name, first.node_name
        );
        // Any claim that is left, even that of an instance that a lower count has removed, would bring the job back to its copy.
        let is_of_copy =
            |claim: &&Arc<VolumeClaim>| !claim.released && (&claim.volume_name, &claim.node_id) == (&other.volume_name, &other.node_id);
        let claims: Vec<_> = state.claims_of_job(&other.job_key()).filter(is_of_copy).collect();
        let deletions = claims.iter().map(|claim| format!("floe volume claim delete -namespace {} {}", job.namespace, short(&claim.id)));
        let running = claims.iter().filter_map(|claim| state.alloc(&claim.alloc_id)).filter(|alloc| !alloc.is_terminal());
        let stops = running.map(|alloc| format!("floe alloc stop -namespace {} {}", job.namespace, alloc.id.short()));
        let command = deletions.chain(stops).collect::<Vec<_>>().join(" && ");
        let cause = format!(
            "They are on the nodes {} and {}, so a file that one job stores is missing in the other.",
            first.node_name, other.node_name
        );
        Some(Finding::new(Object::job(job), Kind::VolumeSplit, Severity::Warning, &summary).cause(cause).next(&next, command))
    };
    splits.filter_map(finding).collect()
}

/// A site of a named app that writes one named volume on several nodes.
fn split(state: &State, job: &Job) -> Option<Finding> {
    state.named_app(&job.namespace)?;
    let mut copies: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for alloc in state.allocs_of_job(&job.key()).filter(|alloc| !alloc.is_terminal()) {
        let Some(group) = job.group(&alloc.task_group) else { continue };
        if group_services(group).all(|service| service.hostnames.is_empty()) {
            continue;
        }
        for volume in DataVolume::all(job, group, &alloc.name) {
            if volume.is_named && !volume.name.contains("${") && volume.mobility(group) == Mobility::Pinned {
                copies.entry(volume.name).or_default().insert(&alloc.node_name);
            }
        }
    }
    let (name, nodes) = copies.into_iter().find(|(_, nodes)| nodes.len() > 1)?;
    let summary = format!("The instances of job {:?} have separate copies of volume {name:?}", job.id);
    let next = "Merge the copies, and set access_mode = \"single-node-multi-writer\" in the mount's volume_options. For a cache, set \
                disconnect.lost_after = \"0s\".";
    let finding = Finding::new(Object::job(job), Kind::VolumeSplit, Severity::Warning, &summary).cause(format!(
        "They are on the nodes {}, so a file that one instance stores is missing on another.",
        Vec::from_iter(nodes).join(", ")
    ));
    Some(finding.next(next, job_command("job status", job)))
}

/// The task event with this phrase, of a live allocation in a group that `is_watched`.
fn reported(state: &State, job: &Job, phrase: Phrase, is_watched: impl Fn(&TaskGroup) -> bool) -> Option<String> {
    let live = state.allocs_of_job(&job.key()).filter(|alloc| !alloc.is_terminal());
    live.filter(|alloc| job.group(&alloc.task_group).is_some_and(&is_watched)).find_map(|alloc| image_files::reported(alloc, phrase))
}

fn database_in_container(state: &State, job: &Job) -> Option<Finding> {
    let cause = reported(state, job, Phrase::DatabaseInContainer, |_| true)?;
    let summary = format!("Job {:?} has a database outside its volumes", job.id);
    let finding = Finding::new(Object::job(job), Kind::VolumeBypassed, Severity::Critical, &summary).cause(cause);
    Some(finding.next(
        "Dump the database with floe exec. Then correct the mount's path, deploy, and load the dump.",
        job_command("job status", job),
    ))
}

fn check_job(state: &State, job: &Job) -> Option<Finding> {
    let cause = reported(state, job, Phrase::VolumeBypassed, |group| group.backup.is_some())?;
    let summary = format!("Job {:?} has data outside the volume that is backed up", job.id);
    let finding = Finding::new(Object::job(job), Kind::VolumeBypassed, Severity::Warning, &summary).cause(cause);
    let next =
        "Mount a volume with a new name at that path, and deploy: floe copies the files into it. If they may go, mount a tmpfs there.";
    Some(finding.next(next, job_command("job status", job)))
}

/// The jobs whose files a deploy has copied into a new volume, and which no release has given that volume. The command and its server have
/// both ended during the copy.
fn unfinished_transfers(state: &State) -> impl Iterator<Item = Finding> {
    let is_at_rest = |job: &Job, app: &str| state.latest_release(&job.namespace, app).is_none_or(|release| !release.is_running());
    state.jobs().filter(move |job| !job.job_type.is_batch() && job.app().is_some_and(|app| is_at_rest(job, app))).filter_map(|job| {
        let cause = reported(state, job, Phrase::ImageFilesKept, |_| true)?;
        let summary = format!("Job {:?} has data in a volume that is not backed up, because a deploy has not ended", job.id);
        let finding = Finding::new(Object::job(job), Kind::VolumeBypassed, Severity::Warning, &summary).cause(cause);
        Some(finding.next("Repeat the deploy that adds the volume.", job_command("job status", job)))
    })
}
