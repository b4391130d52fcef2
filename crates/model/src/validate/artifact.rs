//! Rules of artifacts.

use super::template::{TASK_DIRECTORIES, escapes};
use crate::{
    artifact::{self, BadSource},
    report::{Report, labelled, quoted},
    task::TaskArtifact,
};

/// The folders of a task that it sees. Paths of a job may have a slash before them, as the task writes them.
pub(super) const SEEN: [&str; 4] = ["local", "secrets", "tmp", "alloc"];

pub(super) fn artifacts(report: &mut Report, artifacts: &[TaskArtifact]) {
    if !report.list("artifacts", artifacts.len()) {
        return;
    }
    for (i, a) in artifacts.iter().enumerate() {
        report.within(labelled("artifact", &a.getter_source, i), |r| artifact(r, a));
    }
}

fn artifact(report: &mut Report, a: &TaskArtifact) {
    let TaskArtifact { getter_source, getter_options, getter_headers, getter_mode, getter_insecure: _, relative_dest, chown: _ } = a;
    // What stands for something else is read on the node.
    let is_known = !getter_source.contains("${") && !getter_options.values().any(|v| v.contains("${"));
    if let Err(BadSource::Wrong(why)) = artifact::parse(getter_source, getter_options)
        && (is_known || getter_source.is_empty())
    {
        report.say(why);
    }
    report.word("mode", getter_mode, &["any", "file", "dir"]);
    for (name, value) in getter_headers {
        let is_name = !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
        if !is_name || value.chars().any(char::is_control) {
            report.say(format_args!("headers: {} must be a valid header name with a single-line value", quoted(name)));
        }
    }
    destination(report, relative_dest);
}

/// A destination is a folder or file that the task sees.
fn destination(report: &mut Report, path: &str) {
    let inner = TASK_DIRECTORIES.iter().find_map(|d| path.strip_prefix(d));
    if escapes(inner.unwrap_or(path)) {
        return report.say(format_args!("destination {} escapes the task's directory; remove the ..", quoted(path)));
    }
    let first = path.split('/').find(|part| !matches!(*part, "" | ".")).unwrap_or_default();
    if inner.is_none()
        && !first.contains("${")
        && (!SEEN.contains(&first) || path.starts_with("/tmp") || path.split('/').any(|part| part == ".."))
    {
        let rest = path.trim_matches('/');
        report.say(format_args!(
            "destination {} is not in a directory visible to the task; write for example {}",
            quoted(path),
            quoted(&format!("local/{rest}"))
        ));
    }
}
