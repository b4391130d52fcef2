//! File access for Nix job files, confined to their project.

use super::{SourceDir, io};
use floe_jobspec::{DirEntries, FileType, Files, FilesError};
use std::path::{Path, PathBuf};

/// The entries that mark the root of a project.
const ROOT_MARKERS: [&str; 2] = ["flake.nix", ".git"];

/// The nearest directory above `file` that has `flake.nix` or `.git`, or else the file's own directory. The result is canonical.
fn project_root(file: &Path) -> std::io::Result<PathBuf> {
    let directory = SourceDir::containing(file)?.root;
    // A marker in / does not count, because that would expose every file.
    let is_root = |dir: &&Path| dir.parent().is_some() && ROOT_MARKERS.iter().any(|marker| dir.join(marker).exists());
    Ok(directory.ancestors().find(is_root).unwrap_or(&directory).to_owned())
}

/// The project of a job file. Paths are relative to its root, and cannot escape it.
pub(crate) struct ProjectDir {
    root: SourceDir,
    job_directory: String,
}

impl ProjectDir {
    pub(crate) fn containing(file: &Path) -> std::io::Result<Self> {
        let (directory, root) = (SourceDir::containing(file)?, project_root(file)?);
        // Nix paths are text here, so a directory whose name is not UTF-8 cannot be reached from the root.
        let relative = directory.root.strip_prefix(&root).ok().and_then(Path::to_str).map(str::to_owned);
        Ok(match relative {
            Some(job_directory) => Self { root: SourceDir { root }, job_directory },
            None => Self { root: directory, job_directory: String::new() },
        })
    }

    fn entries(&self, path: &str, max: usize) -> Result<DirEntries, FilesError> {
        let mut entries = DirEntries::new();
        for entry in std::fs::read_dir(self.root.resolve(path)?).map_err(io)? {
            if entries.len() >= max {
                return Err(FilesError::Other(format!("it has more than {max} entries, the limit")));
            }
            let entry = entry.map_err(io)?;
            let kind = match entry.file_type().map_err(io)? {
                kind if kind.is_file() => FileType::Regular,
                kind if kind.is_dir() => FileType::Directory,
                kind if kind.is_symlink() => FileType::Symlink,
                _ => FileType::Unknown,
            };
            entries.insert(entry.file_name().to_string_lossy().into_owned(), kind);
        }
        Ok(entries)
    }
}

impl Files for ProjectDir {
    fn read(&self, path: &str, max_bytes: usize) -> Result<Vec<u8>, FilesError> {
        self.root.read(path, max_bytes)
    }

    fn exists(&self, path: &str) -> Result<bool, FilesError> {
        self.root.exists(path)
    }

    fn list(&self, max: usize) -> Result<Vec<String>, FilesError> {
        self.root.list(max)
    }

    fn job_directory(&self) -> Option<&str> {
        Some(&self.job_directory)
    }

    fn read_dir(&self, path: &str, max: usize) -> Option<Result<DirEntries, FilesError>> {
        Some(self.entries(path, max))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::fs;

    #[test]
    fn nearest_marker_is_the_root_and_listings_are_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().canonicalize().unwrap().join(path);
        fs::create_dir_all(at("app/jobs")).unwrap();
        fs::create_dir(at(".git")).unwrap();
        assert_eq!(project_root(&at("app/jobs/web.nix")).unwrap(), at(""));
        fs::write(at("app/flake.nix"), "").unwrap();
        std::os::unix::fs::symlink(at(".git"), at("app/link")).unwrap();
        let project = ProjectDir::containing(&at("app/jobs/web.nix")).unwrap();
        assert_eq!(project.job_directory(), Some("jobs"));
        let kinds: Vec<FileType> = project.entries("", 3).unwrap().into_values().collect();
        assert_eq!(kinds, [FileType::Regular, FileType::Directory, FileType::Symlink]);
        assert!(project.entries("", 2).unwrap_err().to_string().contains("more than 2 entries"));
        assert!(project.entries("link", 9).unwrap_err().to_string().contains("outside"));
    }
}
