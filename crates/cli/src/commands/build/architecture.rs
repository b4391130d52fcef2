//! CPU architectures: of the cluster's nodes, of this machine, and of the programs in a closure.

use super::{
    closure::{MAX_ARGUMENTS, Store},
    host::BuildHost,
    nix,
};
use crate::commands::program_format::{ARCHITECTURES, Format, parse_format};
use anyhow::{Context, bail};
use floe_api::{ApiClient, ApiError, route::endpoint};
use std::{
    env::consts,
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
};

/// The architectures of the nodes, commonest first. Empty if no agent responds, so that a job can be validated without a cluster.
pub(super) async fn of_nodes(client: &ApiClient) -> anyhow::Result<Vec<String>> {
    match client.call(endpoint::UploadArchitectures, &[], &()).await {
        Ok(response) => Ok(response.value),
        Err(ApiError::Unreachable { .. }) => Ok(Vec::new()),
        Err(error) => Err(error).context("read the architectures of the cluster's nodes"),
    }
}

/// The architecture of most nodes, or of this machine if there are none.
pub(super) fn preferred(nodes: &[String]) -> &str {
    let local = ARCHITECTURES.iter().find(|(_, cpu, _)| *cpu == consts::ARCH).map_or(consts::ARCH, |(name, ..)| name);
    nodes.first().map_or(local, String::as_str)
}

/// The Nix system of a node with this architecture.
pub(super) fn nix_system(architecture: &str) -> String {
    format!("{}-linux", ARCHITECTURES.iter().find(|(name, ..)| *name == architecture).map_or(architecture, |(_, cpu, _)| cpu))
}

pub(in crate::commands) fn local_nix_system() -> String {
    format!("{}-{}", consts::ARCH, if consts::OS == "macos" { "darwin" } else { consts::OS })
}

/// The architecture that a closure needs. It is read from the programs, because a job can name packages of any system.
///
/// A compiled `command` decides. Otherwise the programs in the `bin` directories do. If they differ, one that the nodes can run is chosen,
/// since the others may be data. The result is empty for a closure without programs, which runs anywhere.
pub(super) fn of_closure<'a>(
    store: &Store,
    command: Option<&str>,
    paths: impl Iterator<Item = &'a String>,
    nodes: &[String],
) -> anyhow::Result<String> {
    let mut programs = first_programs(store, command.as_slice())?;
    if programs.is_empty() {
        let dirs: Vec<String> = paths.map(|path| format!("{path}/bin/")).collect();
        for dirs in dirs.iter().map(String::as_str).collect::<Vec<_>>().chunks(MAX_ARGUMENTS) {
            programs.extend(first_programs(store, dirs)?);
        }
    }
    let runs_on = |node: &String| programs.iter().find(|(format, _)| matches!(format, Format::Elf(name) if name == node));
    match nodes.iter().find_map(runs_on).or(programs.first()) {
        Some((Format::Elf(name), _)) => Ok((*name).to_owned()),
        Some((Format::MachO, file)) => {
            bail!("{} is a macOS program; take packages from the job file's `pkgs`, or from self.packages.${{system}}", file.display())
        }
        None => Ok(String::new()),
    }
}

/// The first compiled program, by name, at each of `places`: files, or directories that end in a slash.
fn first_programs(store: &Store, places: &[&str]) -> anyhow::Result<Vec<(Format, PathBuf)>> {
    if let Some(host) = store.host() {
        return first_programs_on(host, places).with_context(|| format!("read the programs on {}", host.name));
    }
    let first = |place: &&str| {
        let mut files: Vec<PathBuf> = if place.ends_with('/') {
            fs::read_dir(place).ok()?.flatten().map(|entry| entry.path()).collect()
        } else {
            vec![PathBuf::from(place)]
        };
        files.sort();
        files.into_iter().find_map(|file| Some((read_format(&file)?, file)))
    };
    Ok(places.iter().filter_map(first).collect())
}

fn first_programs_on(host: &BuildHost, places: &[&str]) -> anyhow::Result<Vec<(Format, PathBuf)>> {
    /// Prints each file's first bytes in decimal, a colon, its path and a NUL.
    const PRINT_HEADERS: &str = r#"show() { for f; do if [ -f "$f" ]; then od -An -v -tu1 -N20 "$f"; printf ":%s\0" "$f"; fi; done; }
        for p; do case $p in */) show "$p".* "$p"*;; *) show "$p";; esac; done"#;
    let parse = |record: &str| {
        let (bytes, file) = record.split_once(':')?;
        let header: Vec<u8> = bytes.split_whitespace().map(|byte| byte.parse().ok()).collect::<Option<_>>()?;
        Some((parse_format(header.try_into().ok()?)?, PathBuf::from(file)))
    };
    let mut programs: Vec<_> = nix::run(&mut host.script(PRINT_HEADERS, places.iter().copied()))?.split('\0').filter_map(parse).collect();
    programs.sort_by(|a, b| a.1.cmp(&b.1));
    programs.dedup_by(|a, b| a.1.parent() == b.1.parent());
    Ok(programs)
}

fn read_format(file: &Path) -> Option<Format> {
    let mut header = [0; 20];
    File::open(file).ok()?.read_exact(&mut header).ok()?;
    parse_format(header)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn closure_has_the_architecture_of_its_programs() {
        let store = tempfile::tempdir().unwrap();
        let package = |name: &str, content: &[u8]| {
            let bin = store.path().join(name).join("bin");
            fs::create_dir_all(&bin).unwrap();
            fs::write(bin.join("run"), content).unwrap();
            store.path().join(name).to_str().unwrap().to_owned()
        };
        let elf = |machine: u8| [b"\x7fELF".as_slice(), &[0; 14], &[machine, 0]].concat();
        let (script, amd, arm) = (package("script", &[b'#'; 30]), package("amd", &elf(62)), package("arm", &elf(183)));
        let mac = package("mac", &[[0xcf, 0xfa, 0xed, 0xfe]; 5].concat());
        let detect = |command: &str, paths: &[&String]| {
            of_closure(&Store::Local, Some(&format!("{command}/bin/run")), paths.iter().copied(), &["amd64".to_owned()])
        };
        assert_eq!(detect(&script, &[&script]).unwrap(), "");
        assert_eq!(detect(&script, &[&script, &arm]).unwrap(), "arm64");
        assert_eq!(detect(&script, &[&arm, &amd]).unwrap(), "amd64");
        assert_eq!(detect(&arm, &[&arm, &amd]).unwrap(), "arm64");
        assert!(detect(&script, &[&mac]).unwrap_err().to_string().contains("mac/bin/run is a macOS program"));
    }
}
