//! The limits of a job, and the checks that the types themselves need. floe-admission has the rest of a job's rules.

mod bounds;
#[doc(hidden)]
pub mod constraint;
#[doc(hidden)]
pub mod driver;
#[doc(hidden)]
pub mod names;

pub use driver::{BUILTIN_DRIVERS, has_named_volumes, port_number, runs_images};
pub use names::SIGNALS;

use crate::{group::Constraint, report::Report};
use std::path::{Component, Path, PathBuf};

/// Maximum length of a job ID or name, in bytes.
pub const MAX_JOB_ID_BYTES: usize = 256;
/// Maximum length of the name of a group, task, port, volume or the like, in bytes. Log file names are built from such names.
pub const MAX_NAME_BYTES: usize = 128;
/// Maximum size of a job as JSON, in bytes.
pub const MAX_JOB_BYTES: usize = 4 << 20;
/// Maximum number of groups per job.
pub const MAX_GROUPS: usize = 1_000;
/// Maximum number of tasks per group.
pub const MAX_TASKS: usize = 100;
/// Maximum length of any other list: constraints, services, templates, ports, tags, links, ...
pub const MAX_LIST: usize = 1_000;
/// Maximum total count of a job, over all its groups.
pub const MAX_JOB_COUNT: i64 = 50_000;
/// Maximum length of an argument or `KEY=value` environment entry, in bytes. The kernel allows 128 KiB including the final NUL.
pub const MAX_ARGUMENT_BYTES: usize = (128 << 10) - 1;
/// Maximum length of a UI description, in characters.
pub const MAX_UI_DESCRIPTION_CHARS: usize = 1_000;
/// Maximum resource amount in MHz or MiB (2 PiB of memory), so that sums over a job never overflow.
pub const MAX_AMOUNT: i64 = i32::MAX as i64;

/// Maximum number of regular expressions per job. Each is compiled for validation, and again for placement.
pub const MAX_PATTERNS: usize = 100;
/// Maximum size of a compiled regular expression, in bytes.
pub const MAX_PATTERN_BYTES: usize = 1 << 18;
/// Maximum number of `device` blocks per task.
pub const MAX_DEVICES: usize = 16;
/// Maximum `count` of a `device` block; more than any machine has.
pub const MAX_DEVICE_COUNT: u64 = 128;

/// Validates constraints outside a job, which may only refer to nodes. Returns the problems.
pub(crate) fn node_constraints(list: &[Constraint]) -> Vec<String> {
    let mut report = Report::default();
    constraint::constraints(&mut report, list);
    for c in list.iter().filter(|c| c.operand.starts_with("distinct_")) {
        report.push_line(format!("constraint {:?} only applies to task groups; remove it", c.operand));
    }
    report.into_lines()
}

/// Directories that every task already has.
const RESERVED_DIRS: &[&str] = &["/", "/alloc", "/local", "/secrets"];

/// Kernel file systems.
const KERNEL_DIRS: &[&str] = &["/dev", "/proc", "/sys"];

/// Resolves a mount destination to an absolute path inside the task. A relative destination starts at the task's root.
///
/// # Errors
/// The problem and its fix, worded to follow the destination in a sentence.
pub fn mount_path(destination: &str) -> Result<PathBuf, &'static str> {
    let mut mount_path = PathBuf::from("/");
    for part in Path::new(destination).components() {
        match part {
            Component::Normal(name) => mount_path.push(name),
            Component::RootDir | Component::CurDir => {}
            Component::ParentDir | Component::Prefix(_) => return Err("must not contain \"..\"; use the resolved path"),
        }
    }
    let path = || mount_path.as_path();
    if destination.contains('\0') {
        Err("must not contain NUL; remove it")
    } else if RESERVED_DIRS.iter().any(|reserved| path() == Path::new(reserved)) {
        Err("is a directory that every task has; choose another, or one below it")
    } else if KERNEL_DIRS.iter().any(|kernel| path().starts_with(kernel)) {
        Err("is a kernel file system; choose another")
    } else {
        Ok(mount_path)
    }
}
