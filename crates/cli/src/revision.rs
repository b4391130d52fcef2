//! Computes the build identifier, for `build.rs`. It depends only on the names and contents of the compiled sources, so a Git checkout and
//! the source of the Nix package give the same one. nix/check fails if a file that is hashed here is missing from the latter.

use std::{fs, io, path::Path};
use twox_hash::XxHash3_128;

/// The sources outside the workspace's crates, as in nix/is-compiled.nix, and the web UI if it is built.
const SHARED: [&str; 8] = [
    "Cargo.toml",
    "Cargo.lock",
    "crates/consensus/base2histogram",
    "nix/lib/inventory.nix",
    "nix/lib/regions.nix",
    "nix/lib/jobs",
    "templates",
    "ui/dist/bundle.json",
];
const TEST_ONLY: [&str; 4] = ["crates/history", "crates/sim", "crates/api/src/route/reference", "crates/cli/src/reference"];
/// Endings of the files that editors and other tools leave among the sources.
const STRAY: [&str; 6] = ["~", "#", ".swp", ".orig", ".rej", ".DS_Store"];

/// The compiled files of the workspace at `root`, relative to it and sorted.
pub(crate) fn sources(root: &Path) -> io::Result<Vec<String>> {
    let mut pending = Vec::from(SHARED.map(str::to_owned));
    for package in entries(root, "crates")? {
        pending.extend(["Cargo.toml", "build.rs", "src"].map(|name| format!("{package}/{name}")));
    }
    let mut files = Vec::new();
    while let Some(name) = pending.pop() {
        let path = root.join(&name);
        if path.is_dir() {
            pending.extend(entries(root, &name)?);
        } else if path.is_file() && !STRAY.iter().any(|ending| name.ends_with(ending)) {
            files.push(name);
        }
    }
    files.sort();
    Ok(files)
}

/// The entries of a directory, without those that only tests use.
fn entries(root: &Path, dir: &str) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(root.join(dir))? {
        let name = format!("{dir}/{}", entry?.file_name().display());
        let module = name.trim_end_matches(".rs");
        if !module.ends_with("/tests") && !TEST_ONLY.contains(&module) {
            names.push(name);
        }
    }
    Ok(names)
}

/// Twelve hex digits. They tell builds apart, and do not authenticate them.
pub(crate) fn hash(root: &Path, sources: &[String]) -> io::Result<String> {
    let mut listing = Vec::new();
    for name in sources {
        listing.extend(name.bytes());
        listing.extend(XxHash3_128::oneshot(&fs::read(root.join(name))?).to_le_bytes());
    }
    Ok(format!("{:012x}", XxHash3_128::oneshot(&listing) >> 80))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn revision(name: &str, content: &str) -> String {
        let dir = tempfile::tempdir().unwrap();
        for (name, content) in [("crates/a/Cargo.toml", ""), (name, content)] {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        hash(dir.path(), &sources(dir.path()).unwrap()).unwrap()
    }

    #[test]
    fn only_compiled_files_change_the_revision() {
        for name in ["Cargo.lock", "crates/a/src/b/c.rs", "nix/lib/jobs/schema.json", "templates/a/flake.nix", "ui/dist/bundle.json"] {
            assert_ne!(revision(name, "1"), revision(name, "2"), "{name}");
        }
        assert_ne!(revision("crates/a/src/b.rs", ""), revision("crates/a/src/c.rs", ""));
        for name in [".git/HEAD", "crates/a/tests/b.rs", "crates/a/src/tests.rs", "crates/a/src/b.rs~", "crates/sim/src/lib.rs"] {
            assert_eq!(revision(name, "1"), revision("README.md", ""), "{name}");
        }
    }
}
