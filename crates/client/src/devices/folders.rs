//! Reads CDI specification directories. The files define hooks that run as root, so they are trusted only if no other user can write them.

use floe_cdi::{Folder, Format, MAX_FILE_BYTES, Registry, Specification};
use std::{
    fs::{self, File, Metadata},
    io::{self, Read},
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

/// Maximum number of files per directory. The excess is skipped and reported as a problem.
pub(super) const MAX_FILES: usize = 128;

/// Loads all directories. Later ones take precedence.
pub(super) fn read(folders: &[PathBuf]) -> Registry {
    let mut problems = Vec::new();
    let folders: Vec<Folder> = folders.iter().map(|folder| read_folder(folder, &mut problems)).collect();
    let mut registry = Registry::of(&folders);
    registry.problems.extend(problems);
    registry
}

fn read_folder(folder: &Path, problems: &mut Vec<String>) -> Folder {
    let files = match files_of(folder) {
        Ok(files) => files,
        // Most machines have no devices, and therefore no such directory.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Vec::new(),
        Err(error) => {
            problems.push(format!("{} cannot be read: {error}", folder.display()));
            return Vec::new();
        }
    };
    if files.len() > MAX_FILES {
        problems.push(format!("{} has {} files; only the first {MAX_FILES} are read", folder.display(), files.len()));
    }
    files.into_iter().take(MAX_FILES).map(|path| (path.display().to_string(), read_file(&path))).collect()
}

/// Lists the specification files, sorted by name.
fn files_of(folder: &Path) -> io::Result<Vec<PathBuf>> {
    of_root(&fs::metadata(folder)?).map_err(io::Error::other)?;
    let entries = fs::read_dir(folder)?.collect::<io::Result<Vec<_>>>()?;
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
    of_root(&metadata)?;
    let mut text = String::new();
    // Read one byte past the limit to detect an oversized file.
    let most = MAX_FILE_BYTES as u64 + 1;
    File::open(path).and_then(|file| file.take(most).read_to_string(&mut text)).map_err(unreadable)?;
    floe_cdi::read(text.trim_start_matches('\u{feff}'), format_of(path).unwrap_or(Format::Json))
}

/// Rejects anything that another user could have written, because that would let them run commands as root.
fn of_root(metadata: &Metadata) -> Result<(), String> {
    let own = nix::unistd::geteuid().as_raw();
    if ![0, own].contains(&metadata.uid()) {
        return Err(format!("belongs to user {}: it must be owned by root, because hooks run as root", metadata.uid()));
    }
    if metadata.permissions().mode() & 0o022 != 0 {
        return Err("is writable by non-root users: chmod go-w".to_owned());
    }
    Ok(())
}
