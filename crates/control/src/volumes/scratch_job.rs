//! Derives a [scratch job](floe_model::scratch) from the job that owns a volume.

use super::{
    facts::worked_on,
    presets::{self, Rigor},
};
use floe_model::{
    Job, Node, Task, TaskGroup, Value,
    app::mount_targets,
    backup_policy::{CUSTOM_DUMP, Database},
    bind_mount::BindMount,
    console::{self, CONSOLE_INFIX},
    container::requirements::has_owned_volumes,
    container::{blocks, compose::volume_option, config_strings, network_volume::is_network_volume, requirements::is_volume},
    data_volume::DataVolume,
    ids::short,
    network::NetworkResource,
    scratch::{SCRATCH_INFIX, SETUP_KEY, Scratch, ScratchVolume, check_task, volume_name},
    task::LifecycleHook,
    validate::runs_images,
    volume::HOST_VOLUME,
    volume_operation::{DataOperation, VolumeKind, VolumeRef},
};
use floe_state::State;

/// What a scratch job is for.
pub struct Purpose<'a> {
    /// Each volume as the job names it, with the name of the volume whose staging directory it gets. The first is the database's.
    pub volumes: Vec<(&'a VolumeRef, &'a str)>,
    /// The kind of dump that the first has; empty for files.
    pub dump: &'a str,
    /// Whether the data is only checked.
    pub is_drill: bool,
    /// What the load does about faults.
    pub rigor: Rigor,
    /// Whether a user has brought the dump, so that it may be another program's.
    pub is_imported: bool,
    /// Where the staging directories are.
    pub node: &'a Node,
}

/// The group that writes the volume, and the name of that instance. One with a `backup` block comes first.
pub fn writer<'j>(job: &'j Job, volume: &VolumeRef) -> Option<(&'j TaskGroup, String)> {
    let instances = job.task_groups.iter().flat_map(|group| (0..group.count().max(1)).map(move |index| (group, format!("[{index}]"))));
    let writers = instances.filter(|(group, name)| DataVolume::with_csi(group, name).iter().any(|data| volume.is_named_by(data)));
    writers.min_by_key(|(group, _)| group.backup.is_none())
}

/// Plans the scratch job.
///
/// # Errors
/// If the job lacks the volume, a task that can be copied, or a command.
pub fn plan(job: &Job, purpose: &Purpose<'_>) -> Result<Scratch, String> {
    let (first, _) = purpose.volumes.first().ok_or("there is no volume")?;
    let unused = || format!("no task of job {:?} writes volume {:?}", job.id, first.name);
    let (group, instance) = writer(job, first).ok_or_else(unused)?;
    let policy = group.backup.clone().unwrap_or_default();
    // Mounts are looked up by the names that the first instance has.
    let mut written = DataVolume::with_csi(group, "");
    let actual = DataVolume::with_csi(group, &instance);
    let main = written.iter().zip(&actual).find(|(_, own)| first.is_named_by(own)).ok_or_else(unused)?.0.clone();
    let users = || group.tasks.iter().filter(|task| !mount_targets(group, task, &main).is_empty());
    let task = users().min_by_key(|task| (task.name != policy.task, task.hook().is_some())).ok_or_else(unused)?;
    let path = mount_targets(group, task, &main).into_iter().next().ok_or_else(unused)?.path;
    let kind = if purpose.dump.is_empty() { policy.dump_kind().unwrap_or_default() } else { purpose.dump };
    let command = |action, own: &[String], options: &[&str]| {
        let found = if own.is_empty() { presets::command(kind, action, &path, options) } else { Some(own.to_vec()) };
        found.ok_or_else(|| format!("this backup needs a {action} command: add one to the backup block of job {:?}", job.id))
    };
    let mut scratch = Scratch::default();
    if !purpose.dump.is_empty() {
        if kind == CUSTOM_DUMP && purpose.rigor == Rigor::IgnoreErrors {
            return Err(format!("only a preset can ignore errors: change the load command of job {:?} instead", job.id));
        }
        let options: Vec<_> = purpose.rigor.option().into_iter().chain(purpose.is_imported.then_some("file")).collect();
        scratch.load = command("load", if kind == CUSTOM_DUMP { &policy.load } else { &[] }, &options)?;
    }
    if purpose.is_drill {
        scratch.check = command("check", &policy.check, &[])?;
    }
    scratch.timeout = policy.command_timeout();
    scratch.setup.task.clone_from(&task.name);
    // There is no server to start, and the app would create a database of its own.
    scratch.setup.is_idle = kind == Database::Sqlite.as_str();
    let prepares = |other: &&Task| other.hook() == Some(LifecycleHook::Prestart) && !other.is_sidecar() && !scratch.setup.is_idle;
    let tasks: Vec<_> = users().filter(prepares).filter(|other| other.name != task.name).chain([task]).collect();
    tasks.iter().try_for_each(|task| check_task(task))?;
    scratch.job = isolate(job, group, &tasks, purpose);
    scratch.job.task_groups.iter_mut().for_each(|copy| detach_volumes(copy, &mut written));
    for (position, data) in written.iter().enumerate() {
        let mut volume = ScratchVolume::default();
        let staged = purpose.volumes.iter().find(|(named, _)| actual.get(position).is_some_and(|own| named.is_named_by(own)));
        volume.staged = staged.map(|(_, name)| (*name).to_owned()).unwrap_or_default();
        volume.is_named = data.is_named;
        let paths = |task| mount_targets(group, task, data).into_iter().map(|target| target.path).collect();
        volume.destinations = tasks.iter().filter(|_| !data.is_named).map(|task| (task.name.clone(), paths(task))).collect();
        scratch.setup.volumes.push(volume);
    }
    Ok(scratch)
}

/// Plans a scratch job that only lends its image's tools to a dump. Its program is not started, and it gets no staging directory.
///
/// # Errors
/// If the group makes no dumps, or as [`plan`].
pub fn plan_tools(job: &Job, group: &TaskGroup, node: &Node) -> Result<Scratch, String> {
    let data = group.backup.as_ref().and_then(|block| block.dumped(group, ""));
    let data = data.ok_or_else(|| format!("group {:?} of job {:?} has no backup block with database", group.name, job.id))?;
    let kind = match (data.is_named, data.is_csi) {
        (true, _) => VolumeKind::Named,
        (false, true) => VolumeKind::Csi,
        (false, false) => VolumeKind::Static,
    };
    let volume = VolumeRef { kind, name: data.name, ..VolumeRef::default() };
    let purpose = Purpose { volumes: vec![(&volume, "")], dump: "", is_drill: false, rigor: Rigor::Normal, is_imported: false, node };
    let mut scratch = plan(job, &purpose)?;
    scratch.setup.is_idle = true;
    scratch.job.task_groups.iter_mut().for_each(|group| group.tasks.retain(|task| task.name == scratch.setup.task));
    Ok(scratch)
}

/// A job of `tasks`, of which the last is the main one, on one node and without a network.
fn isolate(job: &Job, group: &TaskGroup, tasks: &[&Task], purpose: &Purpose<'_>) -> Job {
    let mut reduced = Job::default();
    let mut copies = Vec::new();
    for task in tasks {
        reduced = console::reduce(job, group, task);
        for mut copy in reduced.task_groups.iter_mut().flat_map(|group| group.tasks.drain(..)) {
            copy.lifecycle = task.lifecycle.clone().filter(|_| copies.len() + 1 < tasks.len());
            copy.constraints.clear();
            copy.config.retain(|key, _| !["network_mode", "ipc_mode", "pid_mode"].contains(&key.as_str()));
            if !purpose.is_drill {
                copy.kill_signal.clone_from(&task.kill_signal);
            }
            copies.push(copy);
        }
    }
    for own in &mut reduced.task_groups {
        own.tasks.append(&mut copies);
        own.volumes.clone_from(&group.volumes);
        own.services.clear();
        own.constraints.clear();
        // The ports stay, because the task may read their variables.
        own.networks = vec![NetworkResource { mode: "none".to_owned(), ..own.network().cloned().unwrap_or_default() }];
    }
    reduced.constraints = vec![console::equals("${node.unique.id}", purpose.node.id.as_str())];
    reduced.datacenters = vec![purpose.node.datacenter.clone()];
    reduced.node_pool.clone_from(&purpose.node.node_pool);
    reduced
}

/// Removes each mount through which the group could change live data. Adds the volumes of a Compose project's files to `written`.
fn detach_volumes(group: &mut TaskGroup, written: &mut Vec<DataVolume>) {
    let is_written = |source: String| written.iter().any(|data| !data.is_named && !data.is_csi && data.name == source);
    group.volumes.retain(|_, request| request.volume_type == HOST_VOLUME && !is_written(request.source_of(None)));
    for task in &mut group.tasks {
        task.volume_mounts.retain(|mount| group.volumes.contains_key(&mount.volume));
        if runs_images(&task.driver) || has_owned_volumes(task) {
            detach_mounts(task, written);
        }
    }
    group.volumes.retain(|label, _| group.tasks.iter().flat_map(|task| &task.volume_mounts).any(|mount| mount.volume == *label));
}

fn detach_mounts(task: &mut Task, written: &mut Vec<DataVolume>) {
    let stand_in = |written: &[DataVolume], source: &str| {
        let names = [source.to_owned(), source.replace("${NOMAD_ALLOC_INDEX}", "0")];
        Some(volume_name("${NOMAD_ALLOC_ID}", written.iter().position(|data| data.is_named && names.contains(&data.name))?))
    };
    let is_private = |source: &str| !source.starts_with(['/', '$']);
    let short = |text: &str| {
        let mount = BindMount::parse(text).ok()?;
        let renamed = stand_in(written, &mount.source).map(|name| text.replacen(&mount.source, &name, 1));
        renamed.or_else(|| (mount.read_only || is_private(&mount.source)).then(|| text.to_owned()))
    };
    let volumes: Vec<_> = config_strings(task, "volumes").into_iter().filter_map(short).collect();
    if runs_images(&task.driver) {
        task.config.insert("volumes".to_owned(), volumes.into());
    }
    let mut kept = Vec::new();
    for mut mount in ["mount", "mounts"].map(|key| task.config.remove(key)).iter().flatten().flat_map(blocks).cloned() {
        let source = mount.get("source").and_then(Value::as_str).unwrap_or_default().to_owned();
        if volume_option(&mount, "files").is_some() && stand_in(written, &source).is_none() {
            written.push(DataVolume { name: source.clone(), is_named: true, is_sticky: false, is_csi: false });
        }
        let is_shared = is_network_volume(&mount) || !is_private(&source);
        if let Some(name) = stand_in(written, &source).filter(|_| is_volume(&mount) && !is_network_volume(&mount)) {
            mount.get_mut("source").into_iter().for_each(|source| *source = name.as_str().into());
        } else if is_shared && mount.get("readonly") != Some(&Value::Bool(true)) {
            continue;
        }
        kept.push(mount);
    }
    task.config.insert("mount".to_owned(), kept.into());
}

/// The end of the ID of an operation's scratch job.
pub(super) fn suffix(operation: &DataOperation) -> String {
    format!("{CONSOLE_INFIX}{SCRATCH_INFIX}{}", short(&operation.id))
}

/// The job to register, now that the operations have IDs.
pub fn child(state: &State, operation: &DataOperation) -> Option<Job> {
    let Scratch { job, mut setup, .. } = operation.scratch.clone()?;
    for member in state.rest_of_set(operation).map(|other| &**other).chain([operation]) {
        let staged = worked_on(member);
        for volume in setup.volumes.iter_mut().filter(|volume| volume.staged == staged.name && volume.is_named == staged.is_named()) {
            volume.operation.clone_from(&member.id);
        }
    }
    let mut child = job.child(&suffix(operation));
    child.meta.insert(SETUP_KEY.to_owned(), setup.to_json());
    Some(child)
}
