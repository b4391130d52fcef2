//! The evaluator's file access interface: normalised paths relative to the job's directory, and a trait that reads them. This module
//! performs no I/O.

use std::collections::BTreeMap;
use std::fmt;

/// Maximum path length, in bytes.
pub const MAX_PATH_BYTES: usize = 4_096;

/// Maximum number of entries in a directory that `builtins.readDir` lists.
pub const MAX_DIRECTORY_ENTRIES: usize = 10_000;

/// The type of a directory entry. Symlinks are not followed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileType {
    /// A regular file.
    Regular,
    /// A directory.
    Directory,
    /// A symbolic link.
    Symlink,
    /// A device, socket or pipe.
    Unknown,
}

impl FileType {
    /// The name that `builtins.readDir` gives the type.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Regular => "regular",
            Self::Directory => "directory",
            Self::Symlink => "symlink",
            Self::Unknown => "unknown",
        }
    }
}

/// The entries of one directory, by name.
pub type DirEntries = BTreeMap<String, FileType>;

/// A normalised path inside the job's directory, with no leading `/` and no `.`, `..` or empty components. The directory itself is the
/// empty path and displays as `.`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NixPath {
    text: String,
}

/// The reason that a path is rejected before any file is accessed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// The path starts with `/`.
    #[error("the absolute path '{0}' is refused: only files in the job file's directory can be used")]
    Absolute(String),
    /// The path starts with `~`.
    #[error("the path '{0}' in a home directory is refused: only files in the job file's directory can be used")]
    Home(String),
    /// The path's `..` components escape the job's directory.
    #[error("the path '{0}' leaves the job file's directory: move the file into it")]
    EscapesRoot(String),
    /// The path is longer than [`MAX_PATH_BYTES`].
    #[error("the path has {0} bytes, the most is {MAX_PATH_BYTES}")]
    TooLong(usize),
    /// The path contains a NUL byte.
    #[error("the path contains a zero byte")]
    ZeroByte,
}

impl NixPath {
    /// The job's directory itself.
    #[must_use]
    pub fn root() -> Self {
        Self { text: String::new() }
    }

    /// Normalises `text` as a path relative to the job's directory.
    ///
    /// # Errors
    /// If the path is absolute, escapes the directory or is otherwise invalid.
    pub fn new(text: &str) -> Result<Self, PathError> {
        Self::root().join(text)
    }

    /// Normalises `text` as a path relative to the directory `self`.
    ///
    /// # Errors
    /// As [`NixPath::new`].
    pub fn join(&self, text: &str) -> Result<Self, PathError> {
        if text.starts_with('/') {
            return Err(PathError::Absolute(text.to_owned()));
        }
        if text.starts_with('~') {
            return Err(PathError::Home(text.to_owned()));
        }
        self.append(text)
    }

    /// Implements `path + text`. Unlike in [`NixPath::join`], a leading `/` in `text` is just a separator, and without one `text` extends
    /// the last component.
    pub(crate) fn concat(&self, text: &str) -> Result<Self, PathError> {
        if self.text.is_empty() {
            return self.append(text);
        }
        Self::root().append(&format!("{}{text}", self.text))
    }

    fn append(&self, text: &str) -> Result<Self, PathError> {
        if text.contains('\0') {
            return Err(PathError::ZeroByte);
        }
        let bytes = self.text.len() + text.len();
        if bytes > MAX_PATH_BYTES {
            return Err(PathError::TooLong(bytes));
        }
        let mut parts: Vec<&str> = self.parts().collect();
        for part in text.split('/') {
            match part {
                "" | "." => {}
                ".." => {
                    if parts.pop().is_none() {
                        return Err(PathError::EscapesRoot(text.to_owned()));
                    }
                }
                name => parts.push(name),
            }
        }
        Ok(Self { text: parts.join("/") })
    }

    fn parts(&self) -> impl Iterator<Item = &str> {
        self.text.split('/').filter(|part| !part.is_empty())
    }

    /// The normalised path; empty for the job's directory.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The parent directory. The job's directory is its own parent.
    #[must_use]
    pub fn parent(&self) -> Self {
        let text = self.text.rsplit_once('/').map_or("", |(dir, _)| dir);
        Self { text: text.to_owned() }
    }

    /// The last component; empty for the job's directory.
    #[must_use]
    pub fn file_name(&self) -> &str {
        self.text.rsplit_once('/').map_or(self.text.as_str(), |(_, name)| name)
    }
}

impl fmt::Display for NixPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.text.is_empty() { "." } else { &self.text })
    }
}

/// Why a file could not be read. The evaluator adds path and position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilesError {
    /// The path does not exist.
    #[error("no such file")]
    NotFound,
    /// The path is a directory. `import` then tries its `default.nix`.
    #[error("it is a directory")]
    IsDir,
    /// The file exceeds the requested size limit.
    #[error("it has more than {0} bytes")]
    TooLarge(usize),
    /// The file is not UTF-8.
    #[error("it is not UTF-8 text")]
    NotText,
    /// Any other failure, such as denied permission, a symlink that escapes the directory, or an I/O error.
    #[error("{0}")]
    Other(String),
}

/// Read access to the job's directory. Paths are normalised and stay inside it by construction. An implementation backed by a real file
/// system must itself reject symlinks that escape the directory.
pub trait Files: Sync {
    /// Reads the text file at `path`.
    ///
    /// # Errors
    /// See [`FilesError`]. A file longer than `max_bytes` gives [`FilesError::TooLarge`].
    fn read(&self, path: &NixPath, max_bytes: usize) -> Result<String, FilesError>;

    /// Whether a file or directory exists at `path`.
    fn exists(&self, path: &NixPath) -> bool;

    /// Lists the directory at `path`, and fails if it has more than `max_entries`. `None` if this implementation cannot list directories.
    fn read_dir(&self, _path: &NixPath, _max_entries: usize) -> Option<Result<DirEntries, FilesError>> {
        None
    }
}

/// An in-memory directory, for tests and for files included in a request.
#[derive(Debug, Clone, Default)]
pub struct MemoryFiles {
    files: BTreeMap<NixPath, String>,
}

impl MemoryFiles {
    /// Creates a directory from `(path, text)` pairs.
    ///
    /// # Errors
    /// If a path is invalid or outside the directory.
    pub fn new<'a>(files: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self, PathError> {
        let mut dir = Self::default();
        for (path, text) in files {
            dir.files.insert(NixPath::new(path)?, text.to_owned());
        }
        Ok(dir)
    }

    fn is_dir(&self, path: &NixPath) -> bool {
        if path.as_str().is_empty() {
            return true;
        }
        let prefix = format!("{}/", path.as_str());
        self.files.keys().any(|file| file.as_str().starts_with(&prefix))
    }
}

impl Files for MemoryFiles {
    fn read(&self, path: &NixPath, max_bytes: usize) -> Result<String, FilesError> {
        match self.files.get(path) {
            Some(text) if text.len() > max_bytes => Err(FilesError::TooLarge(max_bytes)),
            Some(text) => Ok(text.clone()),
            None if self.is_dir(path) => Err(FilesError::IsDir),
            None => Err(FilesError::NotFound),
        }
    }

    fn exists(&self, path: &NixPath) -> bool {
        self.files.contains_key(path) || self.is_dir(path)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]
    use super::*;

    #[test]
    fn paths_are_normalised() {
        for (given, want) in [("./a//b/../c.nix", "a/c.nix"), (".", ""), ("a/..", ""), ("a/", "a")] {
            assert_eq!(NixPath::new(given).unwrap().as_str(), want, "{given}");
        }
        assert_eq!(NixPath::root().to_string(), ".");
    }

    #[test]
    fn escaping_paths_are_rejected() {
        assert_eq!(NixPath::new("a/../../b"), Err(PathError::EscapesRoot("a/../../b".into())));
        assert_eq!(NixPath::new("/etc"), Err(PathError::Absolute("/etc".into())));
        assert_eq!(NixPath::new("~/x"), Err(PathError::Home("~/x".into())));
        assert_eq!(NixPath::new("a\0"), Err(PathError::ZeroByte));
        let sub = NixPath::new("sub/deep").unwrap();
        assert_eq!(sub.join("../x").unwrap().as_str(), "sub/x");
        assert!(sub.join("../../../x").is_err());
    }

    #[test]
    fn path_length_is_bounded() {
        assert!(NixPath::new(&"a".repeat(MAX_PATH_BYTES)).is_ok());
        let longer = NixPath::new(&"a".repeat(MAX_PATH_BYTES + 1));
        assert_eq!(longer, Err(PathError::TooLong(MAX_PATH_BYTES + 1)));
    }

    #[test]
    fn memory_files_handle_directories_and_size_limits() {
        let files = MemoryFiles::new([("a/default.nix", "12345")]).unwrap();
        let file = NixPath::new("a/default.nix").unwrap();
        assert_eq!(files.read(&file, 5), Ok("12345".into()));
        assert_eq!(files.read(&file, 4), Err(FilesError::TooLarge(4)));
        let dir = NixPath::new("a").unwrap();
        assert_eq!(files.read(&dir, 5), Err(FilesError::IsDir));
        assert!(files.exists(&dir) && files.exists(&file));
        assert_eq!(files.read(&NixPath::new("b").unwrap(), 5), Err(FilesError::NotFound));
        assert!(!files.exists(&NixPath::new("b").unwrap()));
    }
}
