//! File access for job files, confined to the directory that contains the job file or, for Nix, to its project.

mod project;
mod search_path;

use anyhow::Context;
use floe_files::read_error as io;
pub(crate) use floe_files::{create_private_dir, has_extension, read_bounded, read_text, write_atomic};
use floe_jobspec::{Files, FilesError};
pub(crate) use project::ProjectDir;
pub(crate) use search_path::SearchPath;
use std::{
    fs,
    io::Read,
    path::{Path, PathBuf},
};

/// Maximum depth of a directory listing.
const MAX_DEPTH: usize = 16;

/// Reads standard input as text, with the same size limit and decoding as [`read_text`].
pub(crate) fn read_stdin(max_bytes: usize) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    std::io::stdin().take(max_bytes as u64 + 1).read_to_end(&mut bytes).context("read standard input")?;
    anyhow::ensure!(bytes.len() <= max_bytes, "standard input has more than {max_bytes} bytes");
    floe_jobspec::decode_text(bytes).context("read standard input")
}

/// The directory of a job file or inventory. Paths cannot escape it.
pub(crate) struct SourceDir {
    root: PathBuf,
}

impl SourceDir {
    /// The directory that contains `file`; the current directory if the path has no parent.
    pub(crate) fn containing(file: &Path) -> std::io::Result<Self> {
        let parent = file.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
        Ok(Self { root: parent.canonicalize()? })
    }

    /// Resolves `path`, following symlinks, and refuses a result outside the directory.
    fn resolve(&self, path: &str) -> Result<PathBuf, FilesError> {
        let real = self.root.join(path).canonicalize().map_err(io)?;
        if real.starts_with(&self.root) {
            Ok(real)
        } else {
            Err(FilesError::Other("it is a symlink that points outside the job's directory".to_owned()))
        }
    }

    fn list_into(&self, dir: &Path, depth: usize, max: usize, found: &mut Vec<String>) -> Result<(), FilesError> {
        if depth > MAX_DEPTH {
            return Err(FilesError::Other(format!("the directory is deeper than {MAX_DEPTH} levels")));
        }
        let mut entries: Vec<_> = fs::read_dir(dir).map_err(io)?.collect::<Result<_, _>>().map_err(io)?;
        entries.sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            let kind = entry.file_type().map_err(io)?;
            if kind.is_dir() {
                self.list_into(&entry.path(), depth + 1, max, found)?;
            } else if kind.is_file()
                && let Ok(relative) = entry.path().strip_prefix(&self.root)
            {
                if found.len() >= max {
                    return Err(FilesError::Other(format!("the directory has more than {max} files")));
                }
                found.push(relative.to_string_lossy().into_owned());
            }
        }
        Ok(())
    }
}

impl Files for SourceDir {
    fn read(&self, path: &str, max_bytes: usize) -> Result<Vec<u8>, FilesError> {
        let real = self.resolve(path)?;
        if real.is_dir() {
            return Err(FilesError::IsDir);
        }
        read_bounded(&real, max_bytes)
    }

    fn exists(&self, path: &str) -> Result<bool, FilesError> {
        match self.resolve(path) {
            Ok(_) => Ok(true),
            Err(FilesError::NotFound) => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn list(&self, max: usize) -> Result<Vec<String>, FilesError> {
        let mut found = Vec::new();
        self.list_into(&self.root, 0, max, &mut found)?;
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn reads_only_files_inside_directory() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::write(outside.path().join("secret"), "x").unwrap();
        fs::create_dir(dir.path().join("sub")).unwrap();
        fs::write(dir.path().join("sub/a"), "12345").unwrap();
        std::os::unix::fs::symlink(outside.path().join("secret"), dir.path().join("link")).unwrap();
        let source_dir = SourceDir::containing(&dir.path().join("job.hcl")).unwrap();
        assert_eq!(source_dir.read("sub/a", 5), Ok(b"12345".to_vec()));
        assert_eq!(source_dir.read("sub/a", 4), Err(FilesError::TooLarge(4)));
        assert_eq!(source_dir.read("sub", 4), Err(FilesError::IsDir));
        assert_eq!((source_dir.exists("sub/a"), source_dir.exists("no")), (Ok(true), Ok(false)));
        assert!(matches!(source_dir.read("link", 9), Err(FilesError::Other(_))));
        assert_eq!(source_dir.list(9), Ok(vec!["sub/a".to_owned()]));
        assert!(source_dir.list(0).is_err());
    }
}
