//! The search path of HCL file functions: the job file's directory, then the working directory.

use super::{SourceDir, io, read_bounded};
use floe_jobspec::{Files, FilesError};
use std::path::PathBuf;

/// Canonical directories, in search order. No path or symlink can lead outside them.
pub(crate) struct SearchPath(Vec<PathBuf>);

impl SearchPath {
    /// `job_directory` is `None` for a job read from standard input.
    pub(crate) fn new(job_directory: Option<&SourceDir>) -> Self {
        // Skip the working directory if it is /, as it is for system services, because that would expose every file.
        let working = std::env::current_dir().ok().filter(|directory| directory.parent().is_some());
        Self(job_directory.map(|dir| dir.root.clone()).into_iter().chain(working).collect())
    }

    fn resolve(&self, path: &str) -> Result<PathBuf, FilesError> {
        let mut error = FilesError::NotFound;
        for root in &self.0 {
            match root.join(path).canonicalize().map_err(io) {
                Ok(real) if self.0.iter().any(|root| real.starts_with(root)) => return Ok(real),
                Ok(_) => error = FilesError::Other("it is outside the job's directory and the working directory".to_owned()),
                Err(FilesError::NotFound) => {}
                Err(other) => error = other,
            }
        }
        Err(error)
    }
}

impl Files for SearchPath {
    fn read(&self, path: &str, max_bytes: usize) -> Result<Vec<u8>, FilesError> {
        read_bounded(&self.resolve(path)?, max_bytes)
    }

    fn exists(&self, path: &str) -> Result<bool, FilesError> {
        match self.resolve(path) {
            Err(FilesError::NotFound) => Ok(false),
            found => found.map(|_| true),
        }
    }

    fn list(&self, max: usize) -> Result<Vec<String>, FilesError> {
        self.list_below("", max)
    }

    fn list_below(&self, directory: &str, max: usize) -> Result<Vec<String>, FilesError> {
        match self.resolve(directory) {
            Err(FilesError::NotFound) => Ok(Vec::new()),
            root => SourceDir { root: root? }.list(max),
        }
    }

    fn resolve(&self, path: &str) -> Option<String> {
        match path.strip_prefix("~/") {
            Some(rest) => Some(format!("{}/{rest}", self.home_directory()?)),
            None => Some(path.to_owned()),
        }
    }

    fn working_directory(&self) -> Option<String> {
        std::env::current_dir().ok()?.into_os_string().into_string().ok()
    }

    fn home_directory(&self) -> Option<String> {
        std::env::home_dir()?.into_os_string().into_string().ok()
    }

    fn random(&self) -> Option<[u8; 16]> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).ok().map(|()| bytes)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn job_directory_wins_and_nothing_outside_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().canonicalize().unwrap().join(path);
        std::fs::create_dir_all(at("work/jobs")).unwrap();
        for file in ["secret", "work/a", "work/b", "work/jobs/a"] {
            std::fs::write(at(file), file).unwrap();
        }
        std::os::unix::fs::symlink(at("secret"), at("work/link")).unwrap();
        let files = SearchPath(vec![at("work/jobs"), at("work")]);
        for (path, found) in [("a", "work/jobs/a"), ("b", "work/b"), ("../a", "work/a"), (at("work/a").to_str().unwrap(), "work/a")] {
            assert_eq!(files.read(path, 99).unwrap(), found.as_bytes());
        }
        for path in ["link", "../secret", at("secret").to_str().unwrap()] {
            assert!(files.read(path, 99).unwrap_err().to_string().contains("outside"), "{path}");
        }
        assert_eq!(files.list_below("jobs", 9).unwrap(), ["a"]);
        assert!(files.list_below("../..", 9).is_err());
    }
}
