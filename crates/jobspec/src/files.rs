//! The file access interface for functions, with paths relative to the job's directory. This module performs no I/O.

use std::collections::BTreeMap;

/// Why a file could not be read. The parser adds path and position.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FilesError {
    /// The path does not exist.
    #[error("no such file")]
    NotFound,
    /// The path is a directory.
    #[error("it is a directory")]
    IsDir,
    /// The file exceeds the requested size limit.
    #[error("it has more than {0} bytes")]
    TooLarge(usize),
    /// File access is disabled for this parse.
    #[error("file functions are not allowed here: put the file's text into the job, or parse the job with the command line")]
    Refused,
    /// Any other failure, such as denied permission, a symlink that escapes the directory, or an I/O error.
    #[error("{0}")]
    Other(String),
}

/// Read access to the job's directory. Paths are relative, `/`-separated and free of `.` and `..`. An implementation backed by a real file
/// system must itself reject symlinks that escape the directory.
pub trait Files: Sync {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// If the file cannot be read. A file longer than `max_bytes` gives [`FilesError::TooLarge`].
    fn read(&self, path: &str, max_bytes: usize) -> Result<Vec<u8>, FilesError>;

    /// Whether a file or directory exists at `path`.
    ///
    /// # Errors
    /// If access is not allowed.
    fn exists(&self, path: &str) -> Result<bool, FilesError>;

    /// Lists the paths of all files in the directory.
    ///
    /// # Errors
    /// If listing fails or there are more than `max` files.
    fn list(&self, max: usize) -> Result<Vec<String>, FilesError>;

    /// Lists the files under `directory`, with paths relative to it.
    ///
    /// # Errors
    /// As [`Files::list`].
    fn list_below(&self, directory: &str, max: usize) -> Result<Vec<String>, FilesError> {
        let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
        Ok(self.list(max)?.iter().filter_map(|file| file.strip_prefix(&prefix).map(str::to_owned)).collect())
    }

    /// For Nix: the job file's directory, if paths are relative to the root of its project.
    fn job_directory(&self) -> Option<&str> {
        None
    }

    /// For Nix's `readDir`: lists one directory, and fails if it has more than `max` entries. `None` if that is not supported.
    fn read_dir(&self, _path: &str, _max: usize) -> Option<Result<crate::DirEntries, FilesError>> {
        None
    }

    /// Resolves a path from an HCL function to the form that the other methods take. Returns `None` if the path is not allowed.
    fn resolve(&self, path: &str) -> Option<String> {
        normalise(path)
    }

    /// The working directory, for `abspath`.
    fn working_directory(&self) -> Option<String> {
        None
    }

    /// The home directory, for `pathexpand`.
    fn home_directory(&self) -> Option<String> {
        None
    }

    /// Fresh random bytes, for `uuidv4` and `bcrypt`.
    fn random(&self) -> Option<[u8; 16]> {
        None
    }
}

/// Like [`NoFiles`], with a source of random bytes.
#[derive(Clone, Copy, Debug)]
pub struct RandomOnly(pub fn() -> [u8; 16]);

impl Files for RandomOnly {
    fn read(&self, path: &str, max_bytes: usize) -> Result<Vec<u8>, FilesError> {
        NoFiles.read(path, max_bytes)
    }
    fn exists(&self, path: &str) -> Result<bool, FilesError> {
        NoFiles.exists(path)
    }
    fn list(&self, max: usize) -> Result<Vec<String>, FilesError> {
        NoFiles.list(max)
    }
    fn random(&self) -> Option<[u8; 16]> {
        Some(self.0())
    }
}

/// Denies all file access. Used for job files received over the network.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoFiles;

impl Files for NoFiles {
    fn read(&self, _: &str, _: usize) -> Result<Vec<u8>, FilesError> {
        Err(FilesError::Refused)
    }
    fn exists(&self, _: &str) -> Result<bool, FilesError> {
        Err(FilesError::Refused)
    }
    fn list(&self, _: usize) -> Result<Vec<String>, FilesError> {
        Err(FilesError::Refused)
    }
}

/// An in-memory directory, for tests and for files included in a request.
#[derive(Clone, Debug, Default)]
pub struct MemoryFiles(pub BTreeMap<String, Vec<u8>>);

impl MemoryFiles {
    fn is_dir(&self, path: &str) -> bool {
        path.is_empty() || self.0.keys().any(|file| file.strip_prefix(path).is_some_and(|tail| tail.starts_with('/')))
    }
}

impl Files for MemoryFiles {
    fn read(&self, path: &str, max_bytes: usize) -> Result<Vec<u8>, FilesError> {
        match self.0.get(path) {
            Some(bytes) if bytes.len() > max_bytes => Err(FilesError::TooLarge(max_bytes)),
            Some(bytes) => Ok(bytes.clone()),
            None if self.is_dir(path) => Err(FilesError::IsDir),
            None => Err(FilesError::NotFound),
        }
    }
    fn exists(&self, path: &str) -> Result<bool, FilesError> {
        Ok(self.0.contains_key(path) || self.is_dir(path))
    }
    fn list(&self, max: usize) -> Result<Vec<String>, FilesError> {
        if self.0.len() > max {
            return Err(FilesError::Other(format!("the directory has more than {max} files")));
        }
        Ok(self.0.keys().cloned().collect())
    }
}

/// Normalises a relative path. Returns `None` if it is absolute or escapes the directory.
pub(crate) fn normalise(path: &str) -> Option<String> {
    if path.starts_with(['/', '~']) || path.contains('\0') || path.len() > 4_096 {
        return None;
    }
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop()?;
            }
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_cannot_escape_the_directory() {
        assert_eq!(normalise("./a//b/../c").as_deref(), Some("a/c"));
        assert_eq!(normalise(".").as_deref(), Some(""));
        for path in ["/etc/passwd", "~/x", "..", "a/../../b", "a\0"] {
            assert_eq!(normalise(path), None, "{path}");
        }
    }
}
