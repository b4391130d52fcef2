//! Checks a WebAssembly file before wasmtime starts, so that the usual mistakes become task events. wasmtime does the full validation.

use floe_runtime::TaskSpec;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
};

/// How many sections are checked for completeness.
const MAX_SECTIONS: usize = 10_000;

/// Checks `module`, a path as the task sees it. Only files in the task's own directories and in its image are read.
///
/// # Errors
/// If wasmtime could not run the module or, with `serves_http`, serve it.
pub(super) fn check(spec: &TaskSpec, module: &str, serves_http: bool) -> Result<(), String> {
    let Some((root, path)) = locate(spec, &Path::new("/").join(module)) else { return Ok(()) };
    // The task controls the path: do not follow symlinks or block on a FIFO.
    let how = OpenHow::new().flags(OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC);
    let how = how.resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS);
    let problem = match File::open(root).and_then(|root| Ok(File::from(openat2(&root, &path, how)?))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Some("does not exist: check the artifact's destination"),
        Ok(file) if file.metadata().is_ok_and(|found| found.is_file()) => problem(file, serves_http).ok().flatten(),
        _ => None,
    };
    problem.map_or(Ok(()), |problem| Err(format!("module {module:?} {problem}")))
}

/// Maps a path inside the task to a host directory and the path relative to it.
fn locate(spec: &TaskSpec, task_path: &Path) -> Option<(PathBuf, PathBuf)> {
    if spec.volumes.iter().any(|volume| task_path.starts_with(&volume.destination)) {
        return None;
    }
    let dirs = spec.visible_dirs();
    let binds = spec.binds.iter().map(|bind| (&bind.source, &bind.destination));
    let mut mounts = binds.chain([(&spec.dirs.local, &dirs.local), (&spec.dirs.alloc, &dirs.alloc)]);
    mounts.find_map(|(host, inside)| Some((host.clone(), task_path.strip_prefix(inside).ok()?.to_owned())))
}

fn problem(mut file: impl Read + Seek, serves_http: bool) -> io::Result<Option<&'static str>> {
    let mut head = Vec::new();
    file.by_ref().take(8).read_to_end(&mut head)?;
    Ok(match head.as_slice() {
        [] => Some("is empty"),
        b"\0asm\x01\0\0\0" if serves_http => {
            Some("is a core module, but http_port needs a wasi:http component: build it for wasm32-wasip2")
        }
        [0, b'a', b's', b'm', ..] => (head.len() < 8 || !is_complete(&mut file)?).then_some("is truncated or corrupt"),
        // Accept precompiled modules and the text format without further checks.
        [0x7f, b'E', b'L', b'F', ..] => None,
        _ if matches!(head.trim_ascii_start(), [] | [b'(' | b';', ..]) => None,
        _ => Some("is not WebAssembly: check what the artifact downloaded"),
    })
}

/// Whether the last section ends where the file does. A section has an ID byte, a LEB128 size and the content.
fn is_complete(file: &mut (impl Read + Seek)) -> io::Result<bool> {
    let (end, mut offset) = (file.seek(SeekFrom::End(0))?, 8);
    for _ in 0..MAX_SECTIONS {
        if offset >= end {
            return Ok(offset == end);
        }
        let mut head = Vec::new();
        file.seek(SeekFrom::Start(offset + 1))?;
        file.by_ref().take(5).read_to_end(&mut head)?;
        let Some(last) = head.iter().position(|byte| *byte < 0x80) else { return Ok(false) };
        let size = head.iter().take(last + 1).rev().fold(0_u64, |size, byte| (size << 7) | u64::from(byte & 0x7f));
        offset += 2 + last as u64 + size;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn common_mistakes_are_reported() {
        let problem = |bytes: &[u8], serves_http| problem(io::Cursor::new(bytes), serves_http).unwrap().unwrap_or("valid");
        let component = [b"\0asm\x0d\0\x01\0\0\x81\x01".as_slice(), &[0; 129]].concat();
        assert_eq!(problem(&component, true), "valid");
        for cut in (4..component.len()).filter(|cut| *cut != 8) {
            assert_eq!(problem(component.get(..cut).unwrap(), true), "is truncated or corrupt", "{cut}");
        }
        assert_eq!(problem(b"\0asm\x01\0\0\0", false), "valid");
        assert!(problem(b"\0asm\x01\0\0\0", true).starts_with("is a core module"));
        assert!(problem(b"<html>Not Found", false).starts_with("is not WebAssembly"));
        assert_eq!([problem(b"\n(component)", true), problem(b"\x7fELF\x02", true), problem(b"", true)], ["valid", "valid", "is empty"]);
    }
}
