//! Validates templates.

use super::{names, task::change_action};
use floe_model::{
    Nanos,
    report::{Report, labelled, quoted},
    task::{ChangeMode, Template, WaitConfig},
};

/// The directory variables that a path may start with. The client interpolates them.
pub(super) const TASK_DIRECTORIES: &[&str] = &["${NOMAD_TASK_DIR}", "${NOMAD_SECRETS_DIR}", "${NOMAD_ALLOC_DIR}"];
/// The highest valid file mode.
const MAX_PERMS: u32 = 0o7777;
/// The highest user or group ID: the next value means "none" to the kernel.
const MAX_OWNER_ID: i64 = u32::MAX as i64 - 1;

pub(super) fn templates(report: &mut Report, templates: &[Template]) {
    if !report.check_len("templates", templates.len()) {
        return;
    }
    let normalized: Vec<String> = templates.iter().map(|t| normalize(&t.dest_path)).collect();
    names::unique(report, "template destination", normalized.iter().map(String::as_str));
    for (i, t) in templates.iter().enumerate() {
        report.within(labelled("template", &t.dest_path, i), |r| template(r, t));
    }
}

fn template(report: &mut Report, t: &Template) {
    let Template {
        source_path,
        dest_path,
        embedded_tmpl,
        change_mode,
        change_script,
        change_signal,
        once: _,
        splay,
        perms,
        uid,
        gid,
        left_delim,
        right_delim,
        envvars,
        vault_grace: _,
        wait,
        err_missing_key: _,
    } = t;
    match (source_path.is_empty(), embedded_tmpl.is_empty()) {
        (true, true) => report.error("the text is missing; set data or source"),
        (false, false) => report.error("source and data are both set; keep one of them"),
        _ => {}
    }
    source(report, source_path);
    destination(report, dest_path);
    change_action(report, *change_mode, change_signal, change_script.is_some());
    if let Some(script) = change_script {
        report.required("change_script command", &script.command, "name a program that the task has");
        report.min_duration("change_script timeout", script.timeout, Nanos::ZERO);
        if *change_mode != Some(ChangeMode::Script) {
            report.error("change_script requires change_mode \"script\"; set that, or remove the block");
        }
    }
    if *envvars == Some(true) && matches!(change_mode, Some(ChangeMode::Signal | ChangeMode::Script)) {
        report.error(
            "env = true with change_mode \"signal\" or \"script\" cannot work: a running task keeps its environment; use \"restart\"",
        );
    }
    report.min_duration("splay", *splay, Nanos::ZERO);
    if !u32::from_str_radix(perms, 8).is_ok_and(|p| p <= MAX_PERMS) {
        report.error(format_args!("perms {} is not octal permissions; write for example \"0644\"", quoted(perms)));
    }
    report.between("uid", uid.unwrap_or(0), 0, MAX_OWNER_ID, "");
    report.between("gid", gid.unwrap_or(0), 0, MAX_OWNER_ID, "");
    report.required("left_delimiter", left_delim, "write for example \"{{\"");
    report.required("right_delimiter", right_delim, "write for example \"}}\"");
    if let Some(WaitConfig { min, max }) = wait {
        report.min_duration("wait min", *min, Nanos::ZERO);
        report.min_duration("wait max", *max, Nanos::ZERO);
        if let (Some(min), Some(max)) = (min, max)
            && min > max
        {
            report.error(format_args!("wait min ({min}) must be at most wait max ({max}); raise max"));
        }
    }
}

/// Like a destination, a source must be a file inside the task's directory.
fn source(report: &mut Report, path: &str) {
    let inner = TASK_DIRECTORIES.iter().find_map(|d| path.strip_prefix(d));
    if inner.is_none() && path.starts_with('/') && !is_visible(path) {
        let advice = "must be relative to the task's directory; a task that runs before this one can write it to alloc/";
        report.error(format_args!("source {} {advice}", quoted(path)));
    }
    if escapes(inner.unwrap_or(path)) {
        report.error(format_args!("source {} escapes the task's directory; remove the ..", quoted(path)));
    }
}

/// Whether the path is in a directory that the task can see.
fn is_visible(path: &str) -> bool {
    floe_model::task_path::unmounted_entry(path).is_none()
}

/// A destination must be a file inside the task's directory, or under one of [`TASK_DIRECTORIES`].
fn destination(report: &mut Report, path: &str) {
    report.required("destination", path, "write for example \"local/app.conf\"");
    let inner = TASK_DIRECTORIES.iter().find_map(|d| path.strip_prefix(d));
    if inner.is_none() && path.starts_with('/') && !is_visible(path) {
        report.warn(floe_model::task_path::mount_hint(path));
    }
    if escapes(inner.unwrap_or(path)) {
        report.error(format_args!("destination {} escapes the task's directory; remove the ..", quoted(path)));
    }
    if inner == Some("")
        || path.contains('\0')
        || path.ends_with('/')
        || path.ends_with("/.")
        || matches!(path, "." | "local" | "secrets" | "tmp")
    {
        report.error(format_args!("destination {} is not a file; add the file's name", quoted(path)));
    }
}

/// True when `..` climbs above the start at any point.
pub(super) fn escapes(path: &str) -> bool {
    let mut depth = 0i64;
    path.split('/').any(|part| {
        depth += match part {
            "" | "." => 0,
            ".." => -1,
            _ => 1,
        };
        depth < 0
    })
}

/// Resolves `.`, `..` and repeated slashes, so that equivalent paths compare equal.
fn normalize(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop(),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaping_paths_are_detected() {
        for bad in ["..", "../x", "a/../../x", "./../x", "/../x", "a/b/../../.."] {
            assert!(escapes(bad), "{bad}");
        }
        for good in ["a", "a/..", "a/../b", "./a", "..a", "a..", "a/...", ""] {
            assert!(!escapes(good), "{good}");
        }
        assert_eq!(normalize("./local//a/../b"), "local/b");
    }
}
