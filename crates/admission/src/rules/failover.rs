//! Validates role checks, a group's `failover` block and `backup.archive`.

use floe_model::{
    Job, JobType, TaskGroup,
    app::mount_targets,
    backup_policy::Database,
    container_network::cni_networks,
    data_volume::{Mobility, shared_volumes},
    failover::{Failover, MAX_MEMBERS, MIN_MEMBERS, PATRONI_PORT},
    report::{Report, quoted},
    role::CheckRole,
    service::requirements::group_services,
};

pub(super) fn group(report: &mut Report, job: &Job, group: &TaskGroup) {
    roles(report, job, group);
    group.failover.iter().for_each(|block| report.within("failover", |r| failover(r, group, block)));
    if group.has_archive() {
        report.within("backup", |r| archive(r, job, group));
    }
}

fn errors<const N: usize>(report: &mut Report, faults: [(bool, &str); N]) {
    faults.into_iter().filter(|(applies, _)| *applies).for_each(|(_, text)| report.error(text));
}

fn roles(report: &mut Report, job: &Job, group: &TaskGroup) {
    let checks = || group_services(group).flat_map(|service| &service.checks).filter(|check| check.role.is_some());
    let has_standby_check = checks().any(|check| check.role == Some(CheckRole::Standby));
    let is_rolled = group.update.as_ref().and_then(|update| update.max_parallel).is_some_and(|parallel| parallel > 0);
    errors(
        report,
        [
            (has_standby_check && !group.has_roles(), "a check with role \"standby\" needs one with role \"primary\" in its group"),
            (checks().any(|check| check.check_restart.is_some()), "a check with a role fails in the other role; remove its check_restart"),
            (group.has_roles() && job.job_type != JobType::Service, "only the instances of a service job can have roles"),
            (group.has_roles() && group.canaries() > 0, "a canary would be a further member with the same index; remove update.canary"),
            (
                group.has_roles() && job.job_type == JobType::Service && !is_rolled,
                "instances with roles are replaced one at a time; remove update.max_parallel = 0",
            ),
        ],
    );
}

fn failover(report: &mut Report, group: &TaskGroup, block: &Failover) {
    match group.task(&block.task) {
        None if block.task.is_empty() => return report.error("task is missing; name the task that has the server"),
        None => return report.error(format_args!("task {} is not in the group", quoted(&block.task))),
        Some(task) if task.hook().is_some() => return report.error(format_args!("task {} is not a main task", quoted(&block.task))),
        Some(_) => {}
    }
    match block.database {
        Some(Database::Postgres) => preset(report, group, block),
        Some(other) => report.error(format_args!("database {:?} has no failover; use \"postgres\", or checks with a role", other.as_str())),
        None => errors(
            report,
            [
                (block.handover.first().is_none_or(String::is_empty), "set database, or handover to a program and its arguments"),
                (block.handover.concat().contains('\0'), "handover must not have NUL characters"),
                (!block.slots.is_empty(), "a slot needs database = \"postgres\""),
                (!group.has_roles(), "handover needs a check with role \"primary\" in the group"),
            ],
        ),
    }
}

fn preset(report: &mut Report, group: &TaskGroup, block: &Failover) {
    if !(MIN_MEMBERS..=MAX_MEMBERS).contains(&group.count()) {
        report.error(format_args!(
            "a replicated database has {MIN_MEMBERS} to {MAX_MEMBERS} members, not {}; set count = 3, or remove the block",
            group.count()
        ));
    }
    let has_service = group.network().is_some_and(|network| network.ports().any(|port| port.label == PATRONI_PORT));
    let is_local = group.database_port().is_some_and(|port| port.host_network == "loopback");
    let other_backup = group.backup.as_ref().filter(|backup| backup.database.is_some_and(|own| own != Database::Postgres));
    errors(
        report,
        [
            (!block.handover.is_empty(), "database supplies the handover; remove one of the two"),
            (!has_service, "apps find the primary by a service; add a port with to = 5432, and a service with that port"),
            (is_local, "the members must reach each other's port; remove its host_network"),
            (group.scaling.is_some(), "the members cannot be scaled; remove the scaling block"),
            (other_backup.is_some(), "the backup block is for another kind of database"),
            (group_services(group).any(|service| service.connect.is_some()), "not supported yet: connect in a group with failover"),
            (!cni_networks(group).is_empty(), "not supported yet: a CNI network in a group with failover"),
        ],
    );
    for (position, slot) in block.slots.iter().enumerate() {
        let is_name = slot.name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_');
        let faults = [
            (!is_name || !(1..=63).contains(&slot.name.len()), "its name must have 1 to 63 lower-case letters, digits and _"),
            (slot.name.starts_with("member_"), "the members' own slots start with member_; choose another name"),
            (block.slots.iter().take(position).any(|other| other.name == slot.name), "it is declared twice"),
            (slot.database.is_empty(), "database is missing; name the database whose changes it has"),
            ([&slot.database, &slot.plugin].iter().any(|name| name.len() > 63), "database and plugin have at most 63 bytes"),
        ];
        report.within(format!("slot {}", quoted(&slot.name)), |r| errors(r, faults));
    }
    data(report, group);
}

fn archive(report: &mut Report, job: &Job, group: &TaskGroup) {
    let is_postgres = group.backup.as_ref().is_some_and(|block| block.database == Some(Database::Postgres));
    let is_isolated = group.network().is_some_and(|network| network.mode == "none");
    errors(
        report,
        [
            (!is_postgres, "archive needs database = \"postgres\""),
            (job.job_type != JobType::Service, "archive needs a service job"),
            (group.count() > 1 && !group.is_replicated_database(), "several instances would write one archive; add a failover block"),
            (is_isolated, "archive needs a network to reach its store; use mode \"bridge\""),
        ],
    );
    if is_postgres && !group.is_replicated_database() {
        data(report, group);
    }
}

/// Each member needs a directory of its own on its node, under one name.
fn data(report: &mut Report, group: &TaskGroup) {
    let Some(task) = group.database_task() else { return };
    if let Err(reason) = floe_model::scratch::check_task(task) {
        return report.error(reason);
    }
    let Some(volume) = group.database_volume() else {
        return report.error(format_args!("task {} needs one volume for its data directory; mount one at PGDATA", quoted(&task.name)));
    };
    let is_per_alloc = volume.name.contains("${") || group.volumes.values().any(|own| own.per_alloc && volume.is_requested_by(own, ""));
    errors(
        report,
        [
            (volume.is_csi, "not supported yet: a CSI volume with failover or an archive; use a named volume or a host volume"),
            (is_per_alloc, "the volume must have the same name on each node; remove per_alloc, and variables from its name"),
            (
                group.is_replicated_database() && shared_volumes(group).contains(volume.name.as_str()),
                "each member needs its own copy of the volume; remove its access_mode",
            ),
            (
                group.is_replicated_database() && volume.mobility(group) != Mobility::Pinned,
                "Patroni replaces a lost primary; remove the disconnect block",
            ),
            (
                mount_targets(group, task, &volume).iter().any(|target| target.is_part),
                "the task mounts a part of the volume; give the database its own",
            ),
            (task.env.contains_key("POSTGRES_INITDB_WALDIR"), "not supported yet: POSTGRES_INITDB_WALDIR with failover or an archive"),
        ],
    );
}
