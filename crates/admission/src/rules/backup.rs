//! Validates a group's `backup` block. Admission parses its schedule.

use floe_model::{
    Job, Nanos, Task, TaskGroup,
    app::mount_targets,
    backup_policy::{BackupPolicy, Consistency, Database, parse_keep, selects},
    data_directory::{POSTGRES_18_PARENT, POSTGRES_DIRECTORY, entry_for, volume_at},
    data_volume::DataVolume,
    report::{Report, quoted},
    volume::VolumeRequest,
};

pub(super) fn policy(report: &mut Report, job: &Job, group: &TaskGroup, policy: &BackupPolicy) {
    if job.periodic.is_some() || job.parameterized_job.is_some() {
        report.error("the runs of a periodic or parameterized job claim no volumes; put the block into a job that keeps running");
    }
    if policy.periodic().is_none() && policy.drills().is_none() && !policy.time_zone.is_empty() {
        report.error("time_zone has no effect with schedule \"manual\"; remove it");
    }
    if let Some(problem) = parse_keep(&policy.keep).err().filter(|_| !policy.keep.is_empty()) {
        report.error(problem);
    }
    volumes(report, group, policy);
    commands(report, group, policy);
    dumps(report, group, policy);
}

fn dumps(report: &mut Report, group: &TaskGroup, policy: &BackupPolicy) {
    let has_dump = policy.dump_kind().is_some();
    let faults = [
        (policy.dump.is_empty() != policy.load.is_empty(), "dump and load need each other"),
        (policy.database.is_some() && !policy.dump.is_empty(), "database supplies dump and load; remove it, or them"),
        (has_dump && policy.consistency != Consistency::Live, "a dump is made while the task runs; remove consistency"),
        (!has_dump && !policy.dump_volume.is_empty(), "dump_volume needs database or dump"),
        (!policy.drill.is_empty() && policy.database.is_none() && policy.check.is_empty(), "drill needs database or check"),
    ];
    faults.into_iter().filter(|(applies, _)| *applies).for_each(|(_, text)| report.error(text));
    let Some(task) = group.task(&policy.task).filter(|_| policy.uses_scratch()) else { return };
    if let Err(reason) = floe_model::scratch::check_task(task) {
        return report.error(reason);
    }
    match policy.dumped(group, "") {
        None if has_dump => report.error(unclear_dump_volume(group, task, policy)),
        Some(volume) if mount_targets(group, task, &volume).iter().any(|target| target.is_part) => {
            report
                .error(format_args!("a dump would replace all of {volume}, but the task mounts a part; give the database its own volume"));
        }
        _ => {}
    }
}

/// Says which volumes a dump could stand for.
fn unclear_dump_volume(group: &TaskGroup, task: &Task, policy: &BackupPolicy) -> String {
    let describe = |volume: &DataVolume| {
        let target = mount_targets(group, task, volume).into_iter().next()?;
        Some(format!("{} at {}", quoted(&entry_for(group, volume)), quoted(&target.path)))
    };
    let mounts: Vec<_> = DataVolume::with_csi(group, "").iter().filter_map(describe).collect();
    let mounts = if mounts.is_empty() { "none".to_owned() } else { mounts.join(" and ") };
    let problem =
        format!("a dump stands for one volume that the block covers and the task mounts; name it in dump_volume. The task has {mounts}");
    // Changing only the tag to 18 leaves the volume at the old path, and Compose adds one for the image's new VOLUME.
    let [old, new] = [POSTGRES_DIRECTORY, POSTGRES_18_PARENT].map(|directory| volume_at(group, task, directory));
    match old.zip(new).filter(|(old, new)| old != new && policy.database == Some(Database::Postgres) && !task.env.contains_key("PGDATA")) {
        Some((old, _)) => format!(
            "{problem}. Up to version 17, that is {}. From version 18 on, PostgreSQL's image keeps its data below {POSTGRES_18_PARENT}, and not in {POSTGRES_DIRECTORY}: mount \
             the volume there. For a new major version, also give the volume a new name, and run floe deploy -upgrade {}",
            quoted(&entry_for(group, &old)),
            old.name
        ),
        None => problem,
    }
}

fn volumes(report: &mut Report, group: &TaskGroup, policy: &BackupPolicy) {
    if !report.check_len("volumes", policy.volumes.len()) {
        return;
    }
    let written = DataVolume::with_csi(group, "");
    if group.volumes.values().any(VolumeRequest::is_block_device) && written.is_empty() {
        return report.error("a block device has no files to back up; use attachment_mode \"file-system\", or remove the block");
    }
    if written.is_empty() {
        return report
            .error("the group writes no host volume, named volume or CSI volume, so there is nothing to back up; remove the block");
    }
    let covered = policy.covered(group, "");
    if let Some(twin) = covered.iter().find(|csi| csi.is_csi && covered.iter().any(|other| !other.is_csi && other.name == csi.name)) {
        report
            .error(format_args!("{twin} has the name of another volume that the block covers; rename one, or list one of them in volumes"));
    }
    for entry in policy.volumes.iter().filter(|entry| !written.iter().any(|volume| selects(entry, group, "", volume))) {
        report.error(format_args!(
            "volumes: the group does not write a volume {}; give the label of a writable volume block, or a named volume",
            quoted(entry)
        ));
    }
    for volume in policy.covered(group, "").iter().filter(|volume| volume.is_named && volume.name.contains("${")) {
        report.error(format_args!(
            "named volume {} has a runtime variable in its name; give it a fixed name, or list the other volumes in volumes",
            quoted(&volume.name)
        ));
    }
}

fn commands(report: &mut Report, group: &TaskGroup, policy: &BackupPolicy) {
    if !policy.has_commands() && !policy.uses_scratch() {
        if !policy.task.is_empty() || policy.timeout.is_some() {
            report.error("task and timeout only apply to the before and after commands; set one, or remove them");
        }
        return;
    }
    for (field, command) in
        [("before", &policy.before), ("after", &policy.after), ("dump", &policy.dump), ("load", &policy.load), ("check", &policy.check)]
    {
        if report.check_len(field, command.len()) && (command.first().is_some_and(String::is_empty) || command.concat().contains('\0')) {
            report.error(format_args!("{field} must be a program and its arguments, without NUL characters"));
        }
    }
    report.min_duration("timeout", policy.timeout, Nanos::from_secs(1));
    match group.task(&policy.task) {
        None if policy.task.is_empty() => report.error("task is missing; name the task in which the commands run"),
        None => report.error(format_args!("task {} is not in the group", quoted(&policy.task))),
        Some(task) if task.hook().is_some() && !task.is_sidecar() => {
            report.error(format_args!("task {} does not keep running; name a main task or a sidecar", quoted(&policy.task)));
        }
        Some(_) => {}
    }
}
