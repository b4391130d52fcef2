//! Validates artifacts.

use super::template::{TASK_DIRECTORIES, escapes};
use floe_model::{
    artifact::{self, SourceError},
    report::{Report, labelled, quoted},
    task::TaskArtifact,
    task_path,
};

pub(super) fn artifacts(report: &mut Report, artifacts: &[TaskArtifact], driver: &str) {
    if !report.check_len("artifacts", artifacts.len()) {
        return;
    }
    for (i, a) in artifacts.iter().enumerate() {
        report.within(labelled("artifact", &a.getter_source, i), |r| artifact(r, a, driver));
    }
}

fn artifact(report: &mut Report, a: &TaskArtifact, driver: &str) {
    let TaskArtifact { getter_source, getter_options, getter_headers, getter_mode, getter_insecure: _, relative_dest, chown: _ } = a;
    // A source with variables is parsed on the node, after interpolation.
    let is_literal = !getter_source.contains("${") && !getter_options.values().any(|v| v.contains("${"));
    if let Err(SourceError::Invalid(reason)) = artifact::parse(getter_source, getter_options)
        && (is_literal || getter_source.is_empty())
    {
        report.error(reason);
    }
    report.one_of("mode", getter_mode, &["any", "file", "dir"]);
    for (name, value) in getter_headers {
        let is_name = !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
        if !is_name || value.chars().any(char::is_control) {
            report.error(format_args!("headers: {} must be a valid header name with a single-line value", quoted(name)));
        }
    }
    destination(report, relative_dest, driver);
}

/// The destination must be a directory or file that the task can see.
fn destination(report: &mut Report, path: &str, driver: &str) {
    let inner = TASK_DIRECTORIES.iter().find_map(|d| path.strip_prefix(d));
    if escapes(inner.unwrap_or(path)) {
        return report.error(format_args!("destination {} escapes the task's directory; remove the ..", quoted(path)));
    }
    let unmounted = task_path::unmounted_entry(path);
    let has_parent_ref = !path.starts_with("${") && path.split('/').any(|part| part == "..");
    let is_custom_entry =
        !has_parent_ref && unmounted.is_some_and(|entry| !entry.is_empty() && !task_path::RESERVED_ENTRIES.contains(&entry));
    // These drivers show the entries of the task directory in the task's root, except where the kernel's file systems are mounted.
    let is_in_root = ["exec", "nix", "java", "qemu"].contains(&driver) && !matches!(unmounted, Some("dev" | "proc" | "sys"));
    if is_custom_entry && super::runs_images(driver) {
        report.warn(task_path::mount_hint(path));
    } else if has_parent_ref || (unmounted.is_some() && !(is_custom_entry && (is_in_root || driver == "raw_exec"))) {
        let rest = path.trim_matches('/');
        report.error(format_args!(
            "destination {} is not in a directory visible to the task; write for example {}",
            quoted(path),
            quoted(&format!("local/{rest}"))
        ));
    }
}
