//! Validates a task.

use super::{artifact, constraint, credentials, driver, names, policy, resources, service, template, volume};
use floe_model::{
    Nanos, Task, TaskGroup,
    report::{Report, labelled, quoted},
    task::{ChangeMode, LogConfig},
};

/// The directory that all tasks of an allocation share. No task may have this name.
pub(super) const SHARED_DIRECTORY: &str = "alloc";
/// Maximum number of rotated log files. Each one is inspected when logs are read.
pub(super) const MAX_LOG_FILES: i64 = 1_000;
/// Maximum size of an action's command and arguments, in bytes: they are sent in a URL.
const MAX_ACTION_BYTES: usize = 2_048;

pub(super) fn task(report: &mut Report, group: &TaskGroup, task: &Task) {
    let Task {
        name,
        driver,
        user,
        config,
        constraints,
        affinities,
        env,
        services,
        resources,
        restart_policy,
        meta,
        kill_timeout,
        log_config,
        templates,
        shutdown_delay,
        kill_signal,
        dispatch_payload,
        // Validated with the group.
        lifecycle: _,
        leader: _,
        // Validated together with the group's other tasks.
        after: _,
        artifacts,
        csi_plugin_config,
        // Checked by `credentials`.
        vault: _,
        secrets: _,
        identity: _,
        identities: _,
        // `volume_mounts` is checked by `volume`. The other ignored fields have no rules here, because `support` rejects them.
        consul: _,
        volume_mounts: _,
        kind: _,
        scaling_policies: _,
        actions,
        schedule: _,
    } = task;
    task_name(report, name);
    let is_invalid = |file: &str| file.contains('\0') || file.ends_with('/') || file == "." || file.split('/').any(|part| part == "..");
    if let Some(payload) = dispatch_payload.as_ref().filter(|payload| is_invalid(&payload.file)) {
        report.error(format_args!("dispatch_payload file {} must name a file under local/, without \"..\"", quoted(&payload.file)));
    }
    report.required("driver", driver, "set it to \"exec\", \"raw_exec\", \"nix\" or \"docker\"");
    if user.contains('\0') {
        report.error(format_args!("user {} must not contain NUL; remove it", quoted(user)));
    }
    driver::name(report, driver);
    driver::config(report, driver, config);
    driver::memory(report, task);
    super::compose::config(report, group, task);
    constraint::task_constraints(report, constraints);
    constraint::affinities(report, affinities);
    names::environment(report, "env", env);
    names::environment(report, "meta", meta);
    resources.iter().for_each(|r| report.within("resources", |report| resources::resources(report, r)));
    // A policy inherited unchanged from the group was already validated there.
    let own = restart_policy.iter().filter(|p| group.restart_policy.as_ref() != Some(*p));
    own.for_each(|p| report.within("restart", |r| policy::restart(r, p)));
    report.min_duration("shutdown_delay", Some(*shutdown_delay), Nanos::ZERO);
    names::signal(report, "kill_signal", kill_signal);
    check_kill_timeout(report, group, kill_timeout.unwrap_or_default());
    log_config.iter().for_each(|l| report.within("logs", |r| logs(r, group, l)));
    credentials::credentials(report, task);
    template::templates(report, templates);
    artifact::artifacts(report, artifacts, driver);
    service::services(report, group, Some(task), services);
    names::unique(report, "action", actions.iter().map(|a| a.name.as_str()));
    for (i, action) in actions.iter().enumerate() {
        report.within(labelled("action", &action.name, i), |r| {
            r.required("command", &action.command, "write for example \"/bin/sh\"");
            let bytes = action.command.len() + action.args.iter().map(String::len).sum::<usize>();
            if bytes > MAX_ACTION_BYTES {
                r.error(format_args!(
                    "command and args have {bytes} bytes; the limit is {MAX_ACTION_BYTES}; move them to a script in the task"
                ));
            }
        });
    }
    volume::mounts(report, group, task);
    csi_plugin_config.iter().for_each(|plugin| report.within("csi_plugin", |r| super::csi::plugin(r, plugin)));
}

/// Validates a task name, which is used as a directory name and in log file names.
fn task_name(report: &mut Report, name: &str) {
    names::name(report, "name", name);
    if name.contains(['/', '\\']) {
        report.error(format_args!("name {} must not contain / or \\: it names a directory; write - instead", quoted(name)));
    }
    if matches!(name, SHARED_DIRECTORY | "." | "..") {
        report.error(format_args!("name {name:?} is taken by a directory of the allocation; choose another"));
    }
}

fn check_kill_timeout(report: &mut Report, group: &TaskGroup, kill_timeout: Nanos) {
    report.min_duration("kill_timeout", Some(kill_timeout), Nanos::ZERO);
    let rolling = group.update.as_ref().filter(|u| u.max_parallel != Some(0));
    let deadline = rolling.and_then(|u| u.progress_deadline).unwrap_or_default();
    if deadline > Nanos::ZERO && kill_timeout > deadline {
        report.error(format_args!(
            "kill_timeout ({kill_timeout}) must be at most the progress_deadline of the group's update ({deadline}); raise that"
        ));
    }
}

fn logs(report: &mut Report, group: &TaskGroup, logs: &LogConfig) {
    let LogConfig { max_files, max_file_size_mb, enabled, disabled } = logs;
    report.between("max_files", max_files.unwrap_or(0), 1, MAX_LOG_FILES, "");
    report.between("max_file_size", max_file_size_mb.unwrap_or(0), 1, super::MAX_AMOUNT, " MB");
    if enabled.is_some() && enabled == disabled {
        report.error("enabled and disabled contradict each other; remove enabled");
    }
    let (used, disk) = (logs.total_mb(), group.disk_mb());
    if *disabled != Some(true) && used >= disk {
        report.error(format_args!(
            "max_files times max_file_size ({used} MB) must be less than the group's ephemeral_disk ({disk} MB); raise its size"
        ));
    }
}

/// Checks that a template's `change_mode` has the signal or script that it needs.
pub(super) fn change_action(report: &mut Report, mode: Option<ChangeMode>, signal: &str, has_script: bool) {
    names::signal(report, "change_signal", signal);
    match mode {
        Some(ChangeMode::Signal) => report.required("change_signal", signal, "name one, for example \"SIGHUP\""),
        Some(ChangeMode::Script) if !has_script => report.error("change_script is missing; add it, or choose another change_mode"),
        _ => {}
    }
}
