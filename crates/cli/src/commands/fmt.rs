//! `floe fmt`.

use super::source;
use crate::{args::authoring::FmtArgs, output};
use anyhow::{Context, anyhow};
use std::{
    fs,
    io::{self, Write},
    os::unix::fs::{MetadataExt, fchown},
    path::{Path, PathBuf},
    process::ExitCode,
};

pub(super) fn command(args: &FmtArgs) -> anyhow::Result<ExitCode> {
    let mut files = Vec::new();
    for path in &args.paths {
        if path.is_dir() {
            collect(path, args.recursive, &mut files).with_context(|| format!("list {}", path.display()))?;
        } else {
            files.push(path.clone());
        }
    }
    files.sort();
    let mut code = ExitCode::SUCCESS;
    for file in files {
        if format(&file, args).inspect_err(output::error).map_or(true, |differs| differs && args.check) {
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}

/// Collects the .hcl and .nomad files in `directory`. Skips symlinks, which may loop or lead out of the directory.
fn collect(directory: &Path, recursive: bool, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (path, kind) = (entry.path(), entry.file_type()?);
        if kind.is_dir() && recursive {
            collect(&path, recursive, files)?;
        } else if kind.is_file() && crate::files::has_extension(&path, &["hcl", "nomad"]) {
            files.push(path);
        }
    }
    Ok(())
}

/// Formats one file as `args` request. Returns whether the formatted text differs from the original.
fn format(path: &Path, args: &FmtArgs) -> anyhow::Result<bool> {
    let (name, is_stdin) = (path.strip_prefix(".").unwrap_or(path).to_string_lossy(), path == Path::new("-"));
    let text = if is_stdin { source::read_stdin_source()? } else { source::read_file(path)? };
    let formatted = floe_jobspec::format_hcl(&text, &name).map_err(|error| anyhow!("{error}"))?;
    let differs = formatted != text;
    if !args.check && (is_stdin || !(args.write || args.list)) {
        output::raw(formatted.as_bytes());
    } else if differs && !is_stdin {
        if args.write && !args.check {
            replace(path, &formatted).with_context(|| format!("write {name}"))?;
        }
        if args.list {
            output::line(name);
        }
    }
    Ok(differs)
}

/// Replaces a file atomically, keeping its mode.
pub(super) fn replace(path: &Path, text: &str) -> io::Result<()> {
    let path = path.canonicalize()?;
    let old = path.metadata()?;
    let mut new = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(&path))?;
    new.write_all(text.as_bytes())?;
    // Ignore errors: only root can give the new file to another user.
    let _ = fchown(new.as_file(), Some(old.uid()), Some(old.gid()));
    new.as_file().set_permissions(old.permissions())?;
    new.as_file().sync_all()?;
    new.persist(&path).map(drop).map_err(|failure| failure.error)
}
