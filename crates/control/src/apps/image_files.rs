//! Decides what a release does about the files that running tasks have in their images' own volumes, which end with their allocations.
//!
//! | the job's new version has at that path | result |
//! |---|---|
//! | a tmpfs, or a directory of the allocation | The files may go. |
//! | a new named volume | The task's node first copies the files into it. |
//! | anything else, or nothing | The release is refused. |
//!
//! A drain, a changed secret, a lower count and a removal bring no new version, so only the first and the last row apply to them.

use floe_model::{
    AllocClientStatus, Allocation, Job, JobId, JobType, Namespace, Task, TaskGroup,
    app::{LEAVE_KEY, Mount, mount_targets, mounts},
    change::needs_replacement,
    container::is_valid_name,
    data_step::DataAction,
    data_volume::{DataVolume, shared_volumes},
    declared::owner_of,
    disconnect::group_of,
    image_files::{ImageFiles, is_disposable},
    release::Release,
    rollout::UpdateOrder,
    validate::runs_images,
    volume_operation::{VolumeKind, VolumeRef},
};
use floe_state::{State, apps::App};
use std::{collections::BTreeSet, path::Path};

/// Files that a release takes along.
#[derive(Clone, Debug)]
pub struct Transfer {
    /// The files. They are in the volume once `kept_in` names it.
    pub files: ImageFiles,
    /// The new volume, on the node of their task.
    pub volume: VolumeRef,
}

/// The running allocations with images that the release would replace or stop. A batch job's files end with its run in any case.
pub fn ending_allocs<'s>(state: &'s State, release: &Release) -> Vec<&'s Allocation> {
    let running = |id: &JobId| state.allocs_of_job(&release.job_key(id)).map(|alloc| &**alloc).filter(|alloc| serves_from_image(alloc));
    // An upgrade stops all of the app, also the jobs that are not in its file.
    if release.step(DataAction::StopWriters).is_some() {
        let app = state.app_or_new(&release.namespace, &release.app);
        return state.members(&app).into_iter().flat_map(|job| running(&job.id)).collect();
    }
    let mut found = Vec::new();
    for own in release.jobs.iter().filter(|own| !own.status.is_done()) {
        found.extend(running(&own.id).filter(|alloc| own.spec.as_ref().is_none_or(|new| ends(state, alloc, new))));
    }
    found
}

/// An allocation that the servers have stopped still counts, because it runs on while its replacement cannot fetch its image.
fn serves_from_image(alloc: &Allocation) -> bool {
    alloc.client_status == AllocClientStatus::Running
        && alloc.job.as_ref().is_some_and(|job| !job.job_type.is_batch())
        && group_of(alloc).is_some_and(|group| group.tasks.iter().any(|task| runs_images(&task.driver)))
}

fn ends(state: &State, alloc: &Allocation, new: &Job) -> bool {
    let Some((old, group)) = alloc.job.as_deref().zip(new.group(&alloc.task_group)) else { return true };
    new.stop
        || alloc.is_server_terminal()
        || alloc.index() >= Some(group.count())
        || needs_replacement(old, new, &group.name).is_some()
        || state.node(&alloc.node_id).is_some_and(|node| !floe_scheduler::feasibility_filter(new, group)(node))
}

/// What the release takes along of the `found` files. `leave` are the paths whose files the caller gives up.
///
/// # Errors
/// The files that it would lose, and how to keep them.
pub fn review(state: &State, release: &Release, found: &[ImageFiles], leave: &[String]) -> Result<Vec<Transfer>, String> {
    let left: Vec<&str> = leave.iter().map(String::as_str).chain(release.specs().flat_map(given_up)).collect();
    let (mut transfers, mut refusals, mut paths) = (Vec::<Transfer>::new(), String::new(), BTreeSet::new());
    for files in found {
        let Some(alloc) = state.alloc(&files.alloc) else { continue };
        let successor = Successor::of(release, alloc, files);
        if successor.is_some_and(|new| is_disposable(new.task, &files.path)) {
            continue;
        }
        let volume = successor.and_then(|new| new.volume_at(alloc, &files.path));
        let obstacle = successor.zip(volume.as_ref()).and_then(|(new, volume)| new.obstacle(state, release, files, volume, &transfers));
        match (volume, obstacle) {
            (Some(volume), None) => transfers.push(Transfer { files: files.clone(), volume }),
            _ if left.iter().any(|path| covers(path, files)) => {}
            (_, obstacle) => {
                refusals.push_str(&refusal(alloc, files, obstacle));
                paths.insert(files.path.as_str());
            }
        }
    }
    if paths.is_empty() {
        return Ok(transfers);
    }
    let paths = Vec::from_iter(paths);
    // A rollback is a command, also for a declared app.
    let way = match release.restores == 0 && release.specs().any(|job| owner_of(&job.meta).is_some()) {
        true => format!("meta.{LEAVE_KEY:?} = {:?} to a job", paths.join(" ")),
        false => format!("-leave {}", paths.join(" -leave ")),
    };
    Err(format!(
        "app {:?} was not changed:{refusals}\nIf the files may go with each deploy, mount a tmpfs or local/ there. To give them up once, add {way}",
        release.app
    ))
}

/// The paths whose files the job gives up.
fn given_up(job: &Job) -> impl Iterator<Item = &str> {
    job.meta.get(LEAVE_KEY).into_iter().flat_map(|list| list.split_whitespace())
}

fn covers(path: &str, files: &ImageFiles) -> bool {
    path == "*" || Path::new(path) == Path::new(&files.path)
}

/// Whether a replacement of the allocation outside a release must keep its files. A job of no app behaves as in Nomad.
pub fn is_guarded(alloc: &Allocation) -> bool {
    serves_from_image(alloc) && !alloc.is_server_terminal() && alloc.job.as_ref().is_some_and(|job| job.app().is_some())
}

/// Checks that allocations may be replaced although they have the `found` files. `leave` are the paths whose files the caller gives up,
/// and `may_read` tells whose names it may see.
///
/// # Errors
/// The files that would be lost, and how to keep them.
pub fn review_replacement(
    state: &State,
    found: &[ImageFiles],
    leave: &[&str],
    may_read: impl Fn(&Namespace) -> bool,
) -> Result<(), String> {
    let describe = |files: &ImageFiles| {
        let alloc = state.alloc(&files.alloc)?;
        let job = state.job(&alloc.job_key())?;
        let is_temporary = job.group(&alloc.task_group)?.task(&files.task).is_some_and(|task| is_disposable(task, &files.path));
        if is_temporary || given_up(job).chain(leave.iter().copied()).any(|path| covers(path, files)) {
            return None;
        }
        Some(match may_read(&alloc.namespace) {
            true => refusal(alloc, files, None),
            false => "\n  * a task of a job that you may not read has written files into its image's VOLUME.".to_owned(),
        })
    };
    let refusals: String = found.iter().filter_map(describe).collect();
    if refusals.is_empty() {
        return Ok(());
    }
    Err(format!("{refusals}\nIf the files may go, mount a tmpfs or local/ there, and deploy"))
}

/// A task in its job's new version.
#[derive(Clone, Copy)]
struct Successor<'r> {
    job: &'r Job,
    group: &'r TaskGroup,
    task: &'r Task,
}

impl<'r> Successor<'r> {
    fn of(release: &'r Release, alloc: &Allocation, files: &ImageFiles) -> Option<Self> {
        let job = release.job(alloc.job_id.as_str())?.spec.as_ref()?;
        let group = job.group(&alloc.task_group)?;
        Some(Self { job, group, task: group.task(&files.task)? })
    }

    /// The named volume that the task writes at exactly this path, on the node of `alloc`.
    fn volume_at(self, alloc: &Allocation, path: &str) -> Option<VolumeRef> {
        let is_there = |volume: &DataVolume| {
            let mut targets = mount_targets(self.group, self.task, volume).into_iter();
            targets.any(|target| Path::new(&target.path) == Path::new(path) && !target.is_part && !target.has_files)
        };
        let mut written = DataVolume::written(self.group, &alloc.name).into_iter().map(|(volume, _)| volume);
        let name = written.find(|volume| volume.is_named && is_valid_name(&volume.name) && is_there(volume))?.name;
        let (namespace, node_id, node_name) = (alloc.namespace.clone(), alloc.node_id.clone(), alloc.node_name.clone());
        Some(VolumeRef { namespace, kind: VolumeKind::Named, name, node_id, node_name, ..VolumeRef::default() })
    }

    /// Why the new version would not find the files in `volume`. The release has `others` already.
    fn obstacle(self, state: &State, release: &Release, files: &ImageFiles, volume: &VolumeRef, others: &[Transfer]) -> Option<String> {
        let (name, is_kept) = (&volume.name, files.kept_in == volume.name);
        let mut claims = state.volume_claims().filter(|claim| claim.named_volume && claim.namespace == volume.namespace);
        let is_taken = claims.any(|claim| claim.volume_name == *name && !(is_kept && claim.node_id == volume.node_id))
            || release.steps.iter().any(|step| step.volume.is_named() && step.volume.name == *name);
        let has_copies = self.job.job_type.is_system() || (self.group.count() > 1 && !shared_volumes(self.group).contains(name.as_str()));
        let fits = state.node(&volume.node_id).is_some_and(|node| floe_scheduler::feasibility_filter(self.job, self.group)(node));
        Some(match () {
            () if !is_kept && !files.kept_in.is_empty() => format!("they are in volume {:?} already", files.kept_in),
            () if is_taken => "that volume is in use; choose a new name".to_owned(),
            () if others.iter().any(|other| other.volume.name == *name) => "the files of another task go there".to_owned(),
            () if has_copies => "each instance would get its own copy of that volume".to_owned(),
            () if !fits => format!("the new version cannot run on node {}", volume.node_name),
            () if !is_kept && !files.obstacle.is_empty() => files.obstacle.clone(),
            () => return None,
        })
        .map(|reason| format!("They cannot be copied into volume {name:?}, because {reason}."))
    }
}

fn refusal(alloc: &Allocation, files: &ImageFiles, obstacle: Option<String>) -> String {
    let ImageFiles { task, path, .. } = files;
    let (name, way) = match files.kept_in.is_empty() {
        true => (volume_name(path), "To keep them, mount a new named volume at that path, and deploy: floe copies them into it."),
        false => (files.kept_in.clone(), "An earlier release has copied them into a volume. Mount that volume at that path, and deploy."),
    };
    let (subject, obstacle) = match files.is_in_container {
        true => ("the container's directory", Some("They are a database: dump it, mount a volume there, and load the dump.".to_owned())),
        false => ("its image's VOLUME", obstacle),
    };
    let advice = obstacle.unwrap_or_else(|| {
        format!(
            "{way}\n      \
             short form:  volumes.{name} = {path:?};\n      \
             job's config:  mount = [ {{ type = \"volume\"; source = {name:?}; target = {path:?}; }} ];"
        )
    });
    let quoted = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
    format!(
        "\n  * task {task:?} of {} has written files into {subject} {path}, which end with it.\n    {advice}\n    \
         To save them by hand: floe alloc exec -namespace {} -task {} {} tar -cC {} . >files.tar",
        alloc.name,
        alloc.namespace,
        quoted(task),
        alloc.id.short(),
        quoted(path)
    )
}

/// A name that the short form accepts, such as `data` for `/var/lib/wiki/data`.
fn volume_name(path: &str) -> String {
    let last = path.rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
    let name: String = last.chars().skip_while(|c| !c.is_ascii_lowercase()).filter(char::is_ascii_alphanumeric).take(32).collect();
    if name.is_empty() { "data".to_owned() } else { name }
}

/// The release with each transfer's volume on the node that has the files.
///
/// The old task writes that volume from now on, although its job does not say so. Its groups therefore stop first: an app that locks its
/// data would fail beside it, and no backup would stop it meanwhile.
pub fn placed(mut release: Release, transfers: &[Transfer]) -> Release {
    for Transfer { volume, .. } in transfers {
        release.new_volumes.retain(|new| !(new.is_named() && new.name == volume.name));
        release.new_volumes.push(volume.clone());
        let services = release.jobs.iter_mut().filter_map(|own| own.spec.as_mut()).filter(|job| job.job_type == JobType::Service);
        for group in services.flat_map(|job| &mut job.task_groups) {
            if DataVolume::written(group, "").iter().any(|(data, _)| volume.is_named_by(data))
                && let Some(update) = &mut group.update
            {
                update.order = Some(UpdateOrder::StopFirst);
            }
        }
    }
    release
}

/// The app with the transfers' volumes as data that it has had before, so that no rollback of the release goes on without them.
pub fn recorded(mut app: App, release: &Release, transfers: &[Transfer]) -> App {
    let is_kept = |mount: &Mount| mount.is_named && transfers.iter().any(|transfer| transfer.volume.name == mount.volume);
    release.specs().flat_map(mounts).filter(is_kept).for_each(|mount| app.record_earlier_data(mount));
    app
}
