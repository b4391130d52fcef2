//! A workstation with its own network, home directory and /nix. Its only way to the cluster is SSH.

use crate::{
    command::{FLOE, Outcome, run},
    sshd::Sshd,
    world::World,
};
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

/// The repository's root.
pub(super) const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Runs a shell command (`$2`) in a new mount namespace, whose root is the machine's with `$1/nix` as /nix.
/// The mount point is beside `$1`: removing it would take `rm` away from an SSH connection that is still cleaning up.
const ENTER: &str = r#"
root=$1.root
mkdir -p "$root"
mount -t tmpfs workstation "$root"
mount --make-unbindable "$root"
for entry in /*; do
  if [ -L "$entry" ]; then
    cp -P "$entry" "$root"
  elif [ -d "$entry" ] && [ "$entry" != /nix ]; then
    mkdir "$root$entry"
    mount --rbind "$entry" "$root$entry"
  fi
done
mkdir "$root/nix"
mount --bind "$1/nix" "$root/nix"
exec chroot "$root" env -C "$1/app" sh -ec "$2"
"#;

/// The directory of Debian's Nix. Call it outside a world, which cannot reach Debian's mirrors.
pub(super) fn nix_programs() -> String {
    run(Command::new(format!("{REPOSITORY}/nix/get-nix"))).ok().trim().to_owned()
}

pub(super) struct Workstation<'a> {
    world: &'a World,
    sshd: Sshd<'a>,
    nix: &'a str,
    home: PathBuf,
}

impl<'a> Workstation<'a> {
    /// Creates the workstation with a copy of examples/app, whose nixpkgs is a stub. It knows the world's host as `n1.example.com`.
    pub(super) fn new(world: &'a World, nix: &'a str) -> Self {
        let home = world.dir().join("laptop");
        for dir in ["nix", "nixpkgs"] {
            fs::create_dir_all(home.join(dir)).unwrap();
        }
        for (source, target) in [("examples/app", "app"), ("nix/stub/lib", "nixpkgs/lib")] {
            run(world.program("cp", &["-r", &format!("{REPOSITORY}/{source}"), home.join(target).to_str().unwrap()])).ok();
        }
        fs::write(home.join("nixpkgs/flake.nix"), include_str!("nixpkgs.nix")).unwrap();
        let workstation = Self { world, sshd: Sshd::start(world, "n1.example.com"), nix, home };
        let flake = fs::read_to_string(workstation.file("flake.nix")).unwrap();
        let url = flake.split('"').find(|text| text.starts_with("github:")).unwrap();
        workstation.edit("flake.nix", url, &format!("path:{}/nixpkgs", workstation.home.display()));
        workstation
    }

    /// Starts the host `builder`, which has its own /nix and also builds for `system`.
    pub(super) fn start_builder(&self, system: &str) -> Sshd<'a> {
        let home = self.home.join("builder");
        for dir in ["nix", "app"] {
            fs::create_dir_all(home.join(dir)).unwrap();
        }
        let daemon = self.world.file("laptop/builder/bin/nix-daemon", "#!/bin/sh\nexec nix daemon \"$@\"\n");
        fs::set_permissions(daemon, fs::Permissions::from_mode(0o755)).unwrap();
        let exports = format!("export HOME=$1 PATH=$1/bin:{}:$PATH NIX_CONFIG='build-hook =\nextra-platforms = {system}'", self.nix);
        fs::write(home.join("enter"), exports + ENTER).unwrap();
        let settings = format!("ForceCommand unshare --mount sh -e {0}/enter {0} \"$SSH_ORIGINAL_COMMAND\"", home.display());
        Sshd::start_with(self.world, "builder", &settings)
    }

    /// The path of a file in the project.
    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.home.join("app").join(name)
    }

    /// Replaces text in a file of the project.
    pub(super) fn edit(&self, name: &str, old: &str, new: &str) {
        let text = fs::read_to_string(self.file(name)).unwrap();
        assert!(text.contains(old), "{old:?} is not in {text}");
        fs::write(self.file(name), text.replace(old, new)).unwrap();
    }

    /// Runs a shell command in the project's directory.
    pub(super) fn sh(&self, line: &str) -> Outcome {
        let script = format!("PATH={}:{}:$PATH\n{line}", Path::new(FLOE).parent().unwrap().display(), self.nix);
        let mut command = self.world.program("unshare", &["--mount", "sh", "-ec", ENTER, "sh", self.home.to_str().unwrap(), &script]);
        command.env("HOME", &self.home).env_remove("XDG_CACHE_HOME").env("NIX_CONFIG", "build-hook =");
        self.world.outside(|| run(self.sshd.on_workstation(command)))
    }
}

impl Drop for Workstation<'_> {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.home);
    }
}
