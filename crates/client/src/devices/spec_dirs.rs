//! Reads CDI specification directories. The files define hooks that run as root, so they are trusted only if no other user can write them.

use floe_cdi::{Format, MAX_FILE_BYTES, Registry, SpecDir, Specification};
use std::{
    fs::{self, File, Metadata},
    io::{self, Read},
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

/// Maximum number of files per directory. The excess is skipped and reported as a problem.
pub(super) const MAX_FILES: usize = 128;

/// Loads all directories. Later ones take precedence.
pub(super) fn load(dirs: &[PathBuf]) -> Registry {
    let mut problems = Vec::new();
    let dirs: Vec<SpecDir> = dirs.iter().map(|dir| read_spec_dir(dir, &mut problems)).collect();
    let mut registry = Registry::new(&dirs);
    registry.problems.extend(problems);
    registry
}

fn read_spec_dir(dir: &Path, problems: &mut Vec<String>) -> SpecDir {
    let files = match list_files(dir) {
        Ok(files) => files,
        // Most machines have no devices, and therefore no such directory.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Vec::new(),
        Err(error) => {
            problems.push(format!("{} cannot be read: {error}", dir.display()));
            return Vec::new();
        }
    };
    if files.len() > MAX_FILES {
        problems.push(format!("{} has {} files; only the first {MAX_FILES} are read", dir.display(), files.len()));
    }
    files.into_iter().take(MAX_FILES).map(|path| (path.display().to_string(), read_file(&path))).collect()
}

/// Lists the specification files, sorted by name.
fn list_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    check_ownership(&fs::metadata(dir)?).map_err(io::Error::other)?;
    let entries = fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()?;
    let mut files: Vec<PathBuf> = entries.into_iter().map(|e| e.path()).filter(|path| format_of(path).is_some()).collect();
    files.sort();
    Ok(files)
}

/// Returns `None` if the extension is not that of a CDI specification.
fn format_of(path: &Path) -> Option<Format> {
    match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
        "json" => Some(Format::Json),
        "yaml" | "yml" => Some(Format::Yaml),
        _ => None,
    }
}

fn read_file(path: &Path) -> Result<Specification, String> {
    let unreadable = |error: io::Error| format!("cannot be read: {error}");
    let metadata = fs::metadata(path).map_err(unreadable)?;
    if !metadata.is_file() {
        return Err("is not a file".to_owned());
    }
    check_ownership(&metadata)?;
    let mut text = String::new();
    // Read one byte past the limit to detect an oversized file.
    let limit = MAX_FILE_BYTES as u64 + 1;
    File::open(path).and_then(|file| file.take(limit).read_to_string(&mut text)).map_err(unreadable)?;
    floe_cdi::parse(text.trim_start_matches('\u{feff}'), format_of(path).unwrap_or(Format::Json))
}

/// Rejects anything that another user could have written, because that would let them run commands as root.
fn check_ownership(metadata: &Metadata) -> Result<(), String> {
    let euid = nix::unistd::geteuid().as_raw();
    if ![0, euid].contains(&metadata.uid()) {
        return Err(format!("belongs to user {}: it must be owned by root, because hooks run as root", metadata.uid()));
    }
    if metadata.permissions().mode() & 0o022 != 0 {
        return Err("is writable by non-root users: chmod go-w".to_owned());
    }
    Ok(())
}
