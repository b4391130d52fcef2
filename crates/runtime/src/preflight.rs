//! Checks that the host can run tasks, before the first task fails.

use std::fs;
use std::path::Path;

use nix::mount::MsFlags;
use nix::sched::{CloneFlags, unshare};

use crate::cgroup::Layout;
use crate::error::{Context, SystemError};
use crate::mount::{mount_new, set_propagation};

/// First kernel with descriptor-based mount attributes, which both this crate and libcontainer use.
const MIN_KERNEL: (u32, u32) = (5, 12);

/// An unmet requirement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// What is missing.
    pub what: String,
    /// How to fix it.
    pub how_to_fix: String,
}

/// Returns all unmet requirements; empty if tasks can run.
pub fn preflight() -> Vec<Problem> {
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let user_namespaces = fs::read_to_string("/proc/sys/user/max_user_namespaces").unwrap_or_default();
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    [
        check_root(nix::unistd::geteuid().is_root()),
        check_kernel(&kernel),
        check_cgroups(),
        check_user_namespaces(&user_namespaces),
        check_seccomp(&status),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// First kernel whose overlayfs accepts ID-mapped layers.
const MIN_KERNEL_FOR_IMAGES: (u32, u32) = (5, 19);

/// Returns the unmet requirement for running images, if any, beyond those of [`preflight`].
pub fn image_preflight() -> Option<Problem> {
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    require_kernel(&kernel, MIN_KERNEL_FOR_IMAGES, "for images").or_else(check_overlay)
}

/// Mounts an overlay in a private namespace, which also loads the kernel module if needed.
fn check_overlay() -> Option<Problem> {
    // The path includes the PID, because another agent may be probing at the same time.
    let probe_dir = format!("/run/floe/probe-{}", std::process::id());
    let path = probe_dir.clone();
    let probe = move || -> Result<(), SystemError> {
        let dir = Path::new(&path);
        fs::create_dir_all(dir).context(|| format!("create {path}"))?;
        // The namespace belongs to this thread alone and is destroyed with it.
        unshare(CloneFlags::CLONE_NEWNS).context(|| "create a mount namespace")?;
        set_propagation(Path::new("/"), MsFlags::MS_PRIVATE)?;
        mount_new("tmpfs", dir, MsFlags::empty(), "mode=0700,size=64k")?;
        for name in ["lower", "upper", "work", "all"] {
            fs::create_dir(dir.join(name)).context(|| "create a directory in a new tmpfs")?;
        }
        let options = format!("lowerdir={path}/lower,upperdir={path}/upper,workdir={path}/work");
        mount_new("overlay", &dir.join("all"), MsFlags::empty(), &options)
    };
    let result = std::thread::spawn(probe).join();
    drop(fs::remove_dir(&probe_dir));
    match result {
        Ok(Ok(())) => None,
        Ok(Err(error)) => problem(crate::error::chain(&error), "boot a kernel with CONFIG_OVERLAY_FS (modprobe overlay)"),
        Err(_) => problem("overlayfs could not be tried", "start the agent again"),
    }
}

fn problem(what: impl Into<String>, how_to_fix: impl Into<String>) -> Option<Problem> {
    Some(Problem { what: what.into(), how_to_fix: how_to_fix.into() })
}

fn check_root(is_root: bool) -> Option<Problem> {
    if is_root {
        return None;
    }
    problem("the agent does not run as root", "run a client agent as root; its tasks do not (each gets a user namespace of its own)")
}

fn check_kernel(release: &str) -> Option<Problem> {
    require_kernel(release, MIN_KERNEL, "for the exec driver")
}

fn require_kernel(release: &str, min: (u32, u32), purpose: &str) -> Option<Problem> {
    let mut numbers = release.split(|character: char| !character.is_ascii_digit()).map(str::parse::<u32>);
    let version = match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) => (major, minor),
        _ => return problem(format!("the kernel's version {:?} cannot be read", release.trim()), "mount /proc"),
    };
    if version >= min {
        return None;
    }
    problem(format!("kernel {} is too old {purpose}", release.trim()), format!("boot Linux {}.{} or newer", min.0, min.1))
}

fn check_cgroups() -> Option<Problem> {
    const FIX: &str =
        "boot with cgroups version 2 (systemd.unified_cgroup_hierarchy=1), and remove cgroup_disable= from the kernel's command line";
    match Layout::detect() {
        Err(error) => problem(crate::error::chain(&error), FIX),
        Ok(layout) => match layout.missing_controllers().as_slice() {
            [] => None,
            missing => problem(format!("the cgroup controllers {} are missing", missing.join(", ")), FIX),
        },
    }
}

fn check_user_namespaces(limit: &str) -> Option<Problem> {
    match limit.trim().parse::<u64>() {
        Ok(limit) if limit > 0 => None,
        Ok(_) => problem("user namespaces are disabled", "set sysctl user.max_user_namespaces=65536"),
        Err(_) => problem("the kernel has no user namespaces", "boot a kernel with CONFIG_USER_NS"),
    }
}

fn check_seccomp(status: &str) -> Option<Problem> {
    if status.lines().any(|line| line.starts_with("Seccomp:")) {
        return None;
    }
    problem("the kernel cannot filter system calls", "boot a kernel with CONFIG_SECCOMP_FILTER")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_can_run_tasks() {
        assert_eq!(preflight(), [], "the tests of this crate need root and a machine that can run tasks");
    }

    #[test]
    fn this_machine_can_run_images() {
        assert_eq!(image_preflight(), None, "the tests of images need overlayfs");
        assert!(require_kernel("5.18.1", MIN_KERNEL_FOR_IMAGES, "for images").is_some_and(|p| p.what.contains("for images")));
        assert!(require_kernel("5.19.0", MIN_KERNEL_FOR_IMAGES, "for images").is_none());
    }

    #[test]
    fn each_problem_is_reported_with_its_fix() {
        assert!(check_root(false).is_some_and(|problem| problem.how_to_fix.contains("root")));
        assert!(
            check_kernel("5.11.22-generic\n").is_some() && check_kernel("5.12.0").is_none() && check_kernel("6.1.0-37-amd64").is_none()
        );
        assert!(check_kernel("").is_some());
        assert!(check_user_namespaces("0\n").is_some_and(|problem| problem.how_to_fix.contains("user.max_user_namespaces")));
        assert!(check_user_namespaces("").is_some() && check_user_namespaces("1").is_none());
        assert!(check_seccomp("Name:\tx\n").is_some() && check_seccomp("Seccomp:\t0\n").is_none());
    }
}
