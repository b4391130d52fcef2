//! Plans the volumes that a release makes for its jobs: empty ones for a stage, or copies of another namespace's backups.

use crate::{
    releases::Deploy,
    volumes::{
        backup::{backup_of, dump_kind},
        presets::Rigor,
        restore::{
            self, Wish,
            source::{self, Goal, Occasion},
        },
        select::{PlanError, Selector},
        sets::whole,
    },
};
use floe_model::{
    Job, JobStatus, Namespace, Node, Timestamp,
    data_step::{DataAction, DataStep},
    data_volume::DataVolume,
    release::JobRelease,
    stage::{volume_prefix, written_volumes},
    volume_backup::{BackupState, SavedVolume, VolumeLabels},
    volume_operation::{DataOperation, VolumeKind, VolumeRef},
};
use floe_state::{State, known_volumes::KnownVolume};

/// What the caller has asked for, and may do.
#[derive(Clone, Debug, Default)]
pub struct Rights {
    /// What a load does about faults.
    pub rigor: Rigor,
    /// Whether it has a management token.
    pub is_privileged: bool,
    /// Which data the volumes of PostgreSQL get.
    pub goal: Goal,
    /// The cluster and the time of the request.
    pub occasion: Occasion,
}

/// Where a new volume gets its content.
#[derive(Clone, Debug)]
pub enum Content {
    /// It has none.
    Empty,
    /// From a backup in the repository.
    Backup(Box<SavedVolume>),
    /// From a backup that the release makes of this volume.
    Volume(Box<KnownVolume>),
}

fn own_copies(state: &State, namespace: &Namespace, volume: &DataVolume) -> Vec<KnownVolume> {
    // A static volume belongs to its node.
    let is_copy = |known: &KnownVolume| {
        known.volume.kind != VolumeKind::Static
            && known.volume.namespace == *namespace
            && known.volume.is_named_by(volume)
            && !known.is_stale()
    };
    state.known_volumes().into_iter().filter(|known| is_copy(known) && !state.is_secondary_copy(&known.volume)).collect()
}

/// Whether the namespace has the volume.
pub fn exists(state: &State, namespace: &Namespace, volume: &DataVolume) -> bool {
    !own_copies(state, namespace, volume).is_empty()
}

/// The job as a release would register it, so that a copy of it may read the app's secrets.
pub(super) fn with_mark(job: &Job, app: &str) -> Job {
    Job { release: Some(JobRelease { app: app.to_owned(), ..JobRelease::default() }), ..job.clone() }
}

/// The latest backup in `from` of the original of a stage's volume. `backups` are the restorable ones of that namespace, oldest first.
///
/// # Errors
/// If several volumes could be the original.
pub fn original_backup(
    state: &State,
    (stage, from): (&Namespace, &Namespace),
    volume: &DataVolume,
    backups: &[SavedVolume],
    now: Timestamp,
) -> Result<Option<SavedVolume>, PlanError> {
    let original = volume.name.strip_prefix(&volume_prefix(stage.as_str())).filter(|_| !volume.is_named).unwrap_or(&volume.name);
    let is_original = |labels: &VolumeLabels| {
        let has_name = labels.name == original || labels.name.strip_prefix(&volume_prefix(from.as_str())) == Some(original);
        has_name && (labels.is_named, labels.is_csi) == (volume.is_named, false)
    };
    let Some(first) = whole(backups).into_iter().find(|backup| backup.state == BackupState::Complete && is_original(&backup.labels)) else {
        return Ok(None);
    };
    let kind = if volume.is_named { VolumeKind::Named.as_str() } else { "host" }.to_owned();
    let wish = Wish { volume: Selector { name: first.labels.name, kind, node: String::new() }, only: true, ..Wish::default() };
    Ok(restore::choose_parts(state, from, vec![wish], backups, now)?.pop().map(|(_, backup)| backup))
}

/// The volume in `from` that an app brings along to its own namespace; `None` if there is none, or the app has run on its copy.
///
/// # Errors
/// If a job still writes the original, or an earlier attempt has left a copy.
pub fn original_volume(state: &State, namespace: &Namespace, from: &Namespace, volume: &DataVolume) -> Result<Option<KnownVolume>, String> {
    let Some(original) = own_copies(state, from, volume).into_iter().next() else { return Ok(None) };
    let name = &volume.name;
    match own_copies(state, namespace, volume).first() {
        Some(copy) if copy.users.is_empty() => {
            return Err(format!(
                "no job uses the app's copy of volume {name:?}, which may be out of date: if an earlier attempt left it, run floe volume delete \
                 -force -namespace {namespace} {name}"
            ));
        }
        // The review has judged a copy that the app has run on.
        Some(_) => return Ok(None),
        None => {}
    }
    // A periodic job has no task between its runs, and a service none before it is placed again.
    let may_start = |job: &&Job| !job.stop && job.status != JobStatus::Dead && written_volumes([*job]).contains(volume);
    let running = original.users.iter().find(|user| state.allocs_of_job(&user.job).any(|alloc| !alloc.client_status.is_terminal()));
    match running.map(|user| &user.job.id).or_else(|| state.jobs_in(from).find(may_start).map(|job| &job.id)) {
        Some(id) => Err(format!("job {id:?} still writes volume {name:?}: stop it with floe app remove -namespace {from}")),
        None => Ok(Some(original)),
    }
}

/// The backup that `operation` will make, without its ID.
pub(super) fn future_backup(state: &State, operation: &DataOperation) -> SavedVolume {
    let volume = &operation.volume;
    let labels = VolumeLabels {
        namespace: volume.namespace.to_string(),
        is_named: volume.is_named(),
        is_dynamic: volume.kind == VolumeKind::Dynamic,
        name: volume.name.clone(),
        node_name: volume.node_name.clone(),
        node_id: volume.node_id.to_string(),
        job: operation.job_id.to_string(),
        release: crate::apps::migrations::release_of(state, &volume.namespace, &operation.job_id).unwrap_or_default(),
        migrations: crate::apps::migrations::of_backup(state, volume),
        dump: dump_kind(state, operation).unwrap_or_default(),
        ..VolumeLabels::default()
    };
    SavedVolume { id: String::new(), time: Timestamp::NEVER, state: BackupState::Complete, labels }
}

/// The step that restores `backup` into a new volume on `node`. `job` loads a dump.
pub(super) fn fill(
    state: &State,
    namespace: &Namespace,
    backup: &SavedVolume,
    volume: &DataVolume,
    node: &Node,
    job: Option<&Job>,
    rights: &Rights,
) -> Result<DataStep, PlanError> {
    let source =
        source::choose(state, if source::is_postgres_dump(backup) { rights.goal } else { Goal::Backup }, backup, &rights.occasion)?;
    let backup = &source.planned_as(backup);
    let wish = Wish { target_name: volume.name.clone(), target_node: node.id.to_string(), only: true, ..Wish::default() };
    let planned = restore::plan(state, namespace, &(wish, backup.clone()))?;
    if planned.operation.stops_users() {
        return Err(PlanError::Invalid(format!(
            "{} exists, and a release overwrites nothing: delete it, or choose another name",
            planned.target
        )));
    }
    let scratch = restore::loader(state, job, rights.rigor, backup, &planned.target)?;
    let mut operation = DataOperation { scratch, ..planned.operation };
    source.apply(state, &mut operation)?;
    let mut step = DataStep::new(DataAction::Fill, planned.target);
    (step.source, step.operation) = (Some(restore::origin(backup)), Some(operation));
    Ok(step)
}

/// The steps that make each volume on the node that `places` gives it.
///
/// # Errors
/// If a volume has no node, or no job could load its dump.
pub fn plan(
    state: &State,
    deploy: &Deploy,
    wanted: &[(DataVolume, Content)],
    places: &[VolumeRef],
    rights: &Rights,
) -> Result<Vec<DataStep>, PlanError> {
    let mut steps = Vec::new();
    for (volume, content) in wanted {
        let place = places.iter().find(|place| place.is_named_by(volume));
        let (place, node) = place.and_then(|place| Some((place, state.node(&place.node_id)?))).ok_or_else(|| {
            let task = if matches!(content, Content::Empty) { "create it" } else { "restore a backup" };
            PlanError::Invalid(format!("no node suits the jobs that write the {volume}, and can {task}: see floe node status"))
        })?;
        let backup = match content {
            Content::Empty => {
                steps.push(DataStep::new(DataAction::Create, place.clone()));
                continue;
            }
            Content::Backup(backup) => SavedVolume::clone(backup),
            Content::Volume(known) => {
                steps.push(DataStep::new(DataAction::BackUp, known.volume.clone()));
                future_backup(state, &backup_of(&known.volume, known.policy.as_ref()))
            }
        };
        let writers = deploy.jobs.iter().filter(|job| written_volumes([*job]).contains(volume));
        let job = writers.min_by_key(|job| (!job.uses_database_features(), job.job_type.is_batch())).map(|job| with_mark(job, &deploy.app));
        steps.push(fill(state, &deploy.namespace, &backup, volume, node, job.as_ref(), rights)?);
    }
    steps.sort_by_key(|step| step.action);
    steps.iter_mut().for_each(|step| step.is_privileged = rights.is_privileged);
    Ok(steps)
}

/// Whether a node can make a volume with this content.
pub fn can_make(state: &State, namespace: &Namespace, (volume, content): &(DataVolume, Content), node: &Node) -> bool {
    let place = crate::releases::placement::on_node(namespace, volume, node);
    let can_create = volume.is_named || floe_scheduler::volumes::choose_node(state, &super::errand::empty_volume(state, &place)).is_ok();
    can_create && (matches!(content, Content::Empty) || crate::volumes::select::capable_node(state, &place, true).is_ok())
}

/// For a deploy that names a time: a warning for each volume that gets its latest backup instead, such as the uploads beside a database.
///
/// # Errors
/// If the steps fill volumes, and the time applies to none of them.
pub fn without_archive(steps: &[DataStep]) -> Result<Vec<String>, String> {
    let fills = steps.iter().filter(|step| step.action == DataAction::Fill);
    let (archived, others): (Vec<_>, Vec<_>) = fills.partition(|step| step.operation.as_ref().is_some_and(|own| own.archive.is_some()));
    if archived.is_empty() && !others.is_empty() {
        return Err("none of these volumes is a PostgreSQL database with an archive; without -at, each gets its latest backup".to_owned());
    }
    Ok(others
        .iter()
        .map(|step| format!("{} gets its latest backup, because -at applies only to PostgreSQL's archives", step.volume))
        .collect())
}
