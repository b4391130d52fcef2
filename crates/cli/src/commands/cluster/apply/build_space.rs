//! Gives a build host swap while it compiles floe, and in the installer also a build directory on its new disk.

use super::{preflight::Inspected, report::Reporter};
use crate::{
    commands::cluster::remote::{Login, Remote},
    output,
};
use floe_inventory::machine::BuildResources;

/// Where a machine builds.
pub(super) struct BuildSpace<'a> {
    machine: &'a Inspected<'a>,
    login: Login<'a>,
    /// Where its disk is mounted; empty on a running host.
    root: &'static str,
}

impl<'a> BuildSpace<'a> {
    pub(super) fn on_host(machine: &'a Inspected<'a>) -> Self {
        Self { machine, login: Remote(machine.host).login(), root: "" }
    }

    pub(super) fn in_installer(machine: &'a Inspected<'a>) -> Self {
        Self { machine, login: Login { user: "root", ..Remote(machine.host).login() }, root: "/mnt" }
    }

    /// Runs a build that needs `package`, even if there is no room for swap: a binary cache may have the package.
    pub(super) fn during<T>(&self, package: &str, report: &Reporter, build: impl FnOnce() -> T) -> T {
        let resources = BuildResources::of(&self.machine.hardware, &self.machine.needs);
        let [swap, disk, cores] = [resources.swap_bytes, resources.disk_bytes, resources.max_cores].map(|number| number.to_string());
        match self.login.run(&["prepare_build", self.root, package, &swap, &disk, &cores, &resources.fits_in_memory.to_string()]) {
            Ok(added) if added.is_empty() => {}
            Ok(_) => report.preparing(self.login.name, &format!("using {} GiB of temporary swap", resources.swap_bytes >> 30)),
            Err(error) => output::warning(&format!("compiling floe may run out of memory or space: {error:#}")),
        }
        let result = build();
        if let Err(error) = self.remove() {
            output::warning(&format!("/nix/floe-build stays until the next build on that host: {error:#}"));
        }
        result
    }

    /// Also removes what an interrupted run has left.
    pub(super) fn remove(&self) -> anyhow::Result<()> {
        self.login.run(&["end_build", self.root]).map(drop)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    #![allow(clippy::unwrap_used)]

    #[test]
    fn only_a_large_machine_with_a_small_disk_builds_in_memory() {
        let too_much = (1_u64 << 55).to_string();
        for (disk, fits_in_memory, uses_disk) in
            [("0", "true", true), (too_much.as_str(), "false", true), (too_much.as_str(), "true", false)]
        {
            let root = tempfile::tempdir().unwrap();
            let mut shell = std::process::Command::new("sh");
            shell.env("HOME", root.path()).args(["-c", include_str!("../remote/host.sh"), "sh", "prepare_build"]).arg(root.path());
            let output = shell.args(["/nix/store/floe", "0", disk, "1", fits_in_memory]).output().unwrap();
            assert_eq!(output.status.success(), disk == "0", "{output:?}");
            let settings = std::fs::read_to_string(root.path().join("nix/floe-build/nix.conf")).unwrap();
            assert!(settings.contains("cores = 1\n"), "{settings}");
            assert_eq!(settings.contains("build-dir"), uses_disk, "{settings}");
        }
    }
}
