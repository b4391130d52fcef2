//! Validates a group's `backup` block. Admission parses its schedule.

use floe_model::{
    Job, Nanos, TaskGroup,
    app::mount_targets,
    backup_policy::{BackupPolicy, Consistency, parse_keep, selects},
    data_volume::DataVolume,
    report::{Report, quoted},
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
        None if has_dump => report.error("a dump stands for one volume that the block covers and the task mounts; name it in dump_volume"),
        Some(volume) if mount_targets(group, task, &volume).iter().any(|target| target.is_part) => {
            report
                .error(format_args!("a dump would replace all of {volume}, but the task mounts a part; give the database its own volume"));
        }
        _ => {}
    }
}

fn volumes(report: &mut Report, group: &TaskGroup, policy: &BackupPolicy) {
    if !report.check_len("volumes", policy.volumes.len()) {
        return;
    }
    let written = DataVolume::of_group(group, "");
    if written.is_empty() {
        return report.error("the group writes no host volume or named volume, so there is nothing to back up; remove the block");
    }
    for entry in policy.volumes.iter().filter(|entry| !written.iter().any(|volume| selects(entry, group, "", volume))) {
        report.error(format_args!(
            "volumes: the group does not write a volume {}; give the label of a writable host volume block, or a named volume",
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
