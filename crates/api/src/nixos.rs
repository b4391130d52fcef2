//! Node and server attributes that describe this machine's NixOS generation.

use floe_model::{StringMap, Timestamp};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// The common prefix of the NixOS attributes.
pub const PREFIX: &str = "os.nixos.";
/// The number of the running generation. Absent if the running system is not in the system profile, as after `nixos-rebuild test`.
pub const GENERATION: &str = "os.nixos.generation";
/// The NixOS version of the running system.
pub const VERSION: &str = "os.nixos.version";
/// `true` if the kernel, initrd, kernel modules or kernel parameters of the running system, or of the next boot's system, differ from the
/// booted ones.
pub const REBOOT_REQUIRED: &str = floe_model::node::REBOOT_REQUIRED;
/// The store path of the running system.
pub const SYSTEM: &str = "os.nixos.system";
/// The symlinks of a system that only a reboot replaces.
pub const BOOT_PARTS: [&str; 3] = ["kernel", "initrd", "kernel-modules"];

/// The file with a system's kernel command line.
const KERNEL_PARAMS: &str = "kernel-params";
const PROFILES: &str = "nix/var/nix/profiles";

/// The store paths of a NixOS machine's running, booted and default (next boot) systems.
#[derive(Clone, Debug)]
pub struct Systems {
    current: PathBuf,
    booted: Option<PathBuf>,
    default: Option<PathBuf>,
    profiles: PathBuf,
}

impl Systems {
    /// Reads the systems of the machine whose file system is at `root`. Returns `None` if it does not run NixOS.
    pub fn read(root: &Path) -> Option<Self> {
        let resolve = |path: &str| root.join(path).canonicalize().ok();
        let current = resolve("run/current-system").filter(|system| system.join("nixos-version").exists())?;
        let profiles = root.join(PROFILES);
        Some(Self { current, booted: resolve("run/booted-system"), default: profiles.join("system").canonicalize().ok(), profiles })
    }

    /// The node attributes.
    pub fn attributes(&self) -> StringMap {
        let version = fs::read_to_string(self.current.join("nixos-version")).unwrap_or_default();
        let values = [
            (GENERATION, self.generation().map(|number| number.to_string())),
            (VERSION, Some(version.trim().to_owned())),
            (REBOOT_REQUIRED, Some(self.is_reboot_required().to_string())),
            (SYSTEM, Some(self.current.display().to_string())),
        ];
        values.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }

    /// Whether the running system was activated after boot and is the newest generation, which indicates an upgrade rather than a rollback.
    pub fn is_newly_switched(&self) -> bool {
        let newest = self.generations().max();
        self.booted.as_ref() != Some(&self.current) && newest.is_some_and(|number| self.is_running(number))
    }

    /// When the running generation was deployed; `None` if the running system is no generation. A boot or a rollback does not change it.
    pub fn deploy_time(&self) -> Option<Timestamp> {
        let generation = self.generation()?;
        // Deploying the newest generation's system again makes no new generation, and only selects it.
        let is_selected_again =
            self.is_newly_switched() && self.generations().max() == Some(generation) && self.default.as_ref() == Some(&self.current);
        let link = if is_selected_again { "system".to_owned() } else { format!("system-{generation}-link") };
        let modified = self.profiles.join(link).symlink_metadata().ok()?.modified().ok()?;
        Some(Timestamp(modified.duration_since(std::time::UNIX_EPOCH).ok()?.as_nanos().try_into().ok()?))
    }

    /// The systems as they will be once `system` is activated.
    #[must_use]
    pub fn after_switch_to(self, system: PathBuf) -> Self {
        Self { current: system, ..self }
    }

    fn generation(&self) -> Option<u64> {
        let selected = fs::read_link(self.profiles.join("system")).ok().and_then(|link| generation_of(&link));
        selected.filter(|number| self.is_running(*number)).or_else(|| self.generations().filter(|number| self.is_running(*number)).max())
    }

    fn generations(&self) -> impl Iterator<Item = u64> {
        fs::read_dir(&self.profiles).into_iter().flatten().flatten().filter_map(|entry| generation_of(&entry.path()))
    }

    fn is_running(&self, generation: u64) -> bool {
        self.profiles.join(format!("system-{generation}-link")).canonicalize().is_ok_and(|system| system == self.current)
    }

    fn is_reboot_required(&self) -> bool {
        let parts =
            |system: &PathBuf| (BOOT_PARTS.map(|part| fs::read_link(system.join(part)).ok()), fs::read(system.join(KERNEL_PARAMS)).ok());
        let Some(booted) = self.booted.as_ref().map(parts) else { return false };
        self.default.iter().chain([&self.current]).any(|system| parts(system) != booted)
    }
}

fn generation_of(link: &Path) -> Option<u64> {
    link.file_name()?.to_str()?.strip_prefix("system-")?.strip_suffix("-link")?.parse().ok()
}

/// This machine's attributes; none if it does not run NixOS.
pub fn attributes() -> StringMap {
    Systems::read(Path::new("/")).map(|systems| systems.attributes()).unwrap_or_default()
}
