//! CPU architectures: of the cluster's nodes, of this machine, and of the programs in a closure.

use anyhow::{Context, bail};
use floe_api::{ApiClient, ApiError, route::endpoint};
use std::{
    env::consts,
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
};

/// Each architecture's name in node attributes, its name in Nix systems, and its ELF machine number.
const ARCHITECTURES: [(&str, &str, u16); 3] = [("amd64", "x86_64", 62), ("arm64", "aarch64", 183), ("riscv64", "riscv64", 243)];

/// The architectures of the nodes, commonest first. Empty if no agent responds, so that a job can be validated without a cluster.
pub(super) async fn of_nodes(client: &ApiClient) -> anyhow::Result<Vec<String>> {
    match client.call(endpoint::UploadArchitectures, &[], &()).await {
        Ok(response) => Ok(response.value),
        Err(ApiError::Unreachable { .. }) => Ok(Vec::new()),
        // The cluster is too old for uploads, which the uploader reports.
        Err(error) if error.is_not_found() => Ok(Vec::new()),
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

pub(super) fn local_nix_system() -> String {
    format!("{}-{}", consts::ARCH, if consts::OS == "macos" { "darwin" } else { consts::OS })
}

/// The architecture that a closure needs. It is read from the programs, because a job can name packages of any system.
///
/// A compiled `command` decides. Otherwise the programs in the `bin` directories do. If they differ, one that the nodes can run is chosen,
/// since the others may be data. The result is empty for a closure without programs, which runs anywhere.
pub(super) fn of_closure<'a>(command: Option<&Path>, paths: impl Iterator<Item = &'a String>, nodes: &[String]) -> anyhow::Result<String> {
    let read = |file: PathBuf| read_format(&file).map(|format| (format, file));
    let first_program = |path: &String| {
        let mut files: Vec<PathBuf> = fs::read_dir(Path::new(path).join("bin")).ok()?.flatten().map(|entry| entry.path()).collect();
        files.sort();
        files.into_iter().find_map(read)
    };
    let programs: Vec<(Format, PathBuf)> = match command.and_then(|file| read(file.to_owned())) {
        Some(program) => vec![program],
        None => paths.filter_map(first_program).collect(),
    };
    let runs_on = |node: &String| programs.iter().find(|(format, _)| matches!(format, Format::Elf(name) if name == node));
    match nodes.iter().find_map(runs_on).or(programs.first()) {
        Some((Format::Elf(name), _)) => Ok((*name).to_owned()),
        Some((Format::MachO, file)) => {
            bail!("{} is a macOS program; take packages from the job file's `pkgs`, or from self.packages.${{system}}", file.display())
        }
        None => Ok(String::new()),
    }
}

/// The format of a compiled program.
#[derive(Debug, PartialEq)]
enum Format {
    /// A Linux program for this architecture.
    Elf(&'static str),
    MachO,
}

fn read_format(file: &Path) -> Option<Format> {
    let mut header = [0; 20];
    File::open(file).ok()?.read_exact(&mut header).ok()?;
    match header {
        [0x7f, b'E', b'L', b'F', .., low, high] => {
            ARCHITECTURES.iter().find(|(.., machine)| *machine == u16::from_le_bytes([low, high])).map(|(name, ..)| Format::Elf(name))
        }
        [0xcf, 0xfa, 0xed, 0xfe, ..] => Some(Format::MachO),
        _ => None,
    }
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
            of_closure(Some(&Path::new(command).join("bin/run")), paths.iter().copied(), &["amd64".to_owned()])
        };
        assert_eq!(detect(&script, &[&script]).unwrap(), "");
        assert_eq!(detect(&script, &[&script, &arm]).unwrap(), "arm64");
        assert_eq!(detect(&script, &[&arm, &amd]).unwrap(), "amd64");
        assert_eq!(detect(&arm, &[&arm, &amd]).unwrap(), "arm64");
        assert!(detect(&script, &[&mac]).unwrap_err().to_string().contains("mac/bin/run is a macOS program"));
    }
}
