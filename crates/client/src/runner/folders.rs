//! Resolves, reads and writes paths in a task's directories.

use crate::files::{self, Attributes, ReadError, WriteError};
use floe_tasks::env::Paths;
use std::path::{Path, PathBuf};

/// A task's directories.
#[derive(Clone, Debug)]
pub(super) struct Folders {
    /// The allocation directory.
    pub(super) root: PathBuf,
    /// The task directory.
    pub(super) own: PathBuf,
    /// The directories as the task sees them.
    pub(super) seen: Paths,
}

impl Folders {
    /// Replaces a whole file, without following symlinks that the task may have created.
    pub(super) fn write(&self, path: &str, content: &[u8], attributes: Attributes) -> Result<(), WriteError> {
        let (folder, relative) = self.place(path);
        files::write_below(&folder, &relative, content, attributes)
    }

    /// Reads a file of at most `max_bytes`; `None` if it does not exist.
    pub(super) fn read(&self, path: &str, most: usize) -> Result<Option<String>, ReadError> {
        let (folder, relative) = self.place(path);
        files::read_below(&folder, &relative, most)
    }

    /// Whether a path is in the task's secrets directory.
    pub(super) fn is_secret(&self, path: &str) -> bool {
        let (folder, relative) = self.place(path);
        folder.join(relative).starts_with(self.own.join("secrets"))
    }

    /// Splits a path into a host directory and a relative path. The directory is the task's, or the shared one if the path starts with the
    /// task's view of it or with `alloc/`.
    pub(super) fn place(&self, path: &str) -> (PathBuf, String) {
        let below = |prefix: &str| path.strip_prefix(prefix).and_then(|rest| rest.strip_prefix('/')).map(str::to_owned);
        let folder = |name: &str| Path::new(&self.own).join(name);
        let Paths { alloc, local, secrets } = &self.seen;
        let folders = [(local, folder("local")), (secrets, folder("secrets")), (alloc, self.root.join("alloc"))];
        let found = folders.into_iter().find_map(|(prefix, folder)| Some((folder, below(prefix)?)));
        // Any other absolute path is relative to the task directory.
        let path = path.trim_start_matches('/');
        let shared = || path.strip_prefix("alloc/").map(|shared| (self.root.join("alloc"), shared.to_owned()));
        found.or_else(shared).unwrap_or_else(|| (self.own.clone(), path.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_found_in_each_of_the_tasks_folders() {
        let seen = Paths { alloc: "/alloc".to_owned(), local: "/local".to_owned(), secrets: "/secrets".to_owned() };
        let folders = Folders { root: "/a".into(), own: "/a/t".into(), seen };
        let at = |d: &str| folders.place(d);
        assert_eq!(at("local/x"), ("/a/t".into(), "local/x".to_owned()));
        assert_eq!(at("/local/www/x"), ("/a/t/local".into(), "www/x".to_owned()));
        assert_eq!(at("/secrets/x"), ("/a/t/secrets".into(), "x".to_owned()));
        assert_eq!(at("/alloc/data/x"), ("/a/alloc".into(), "data/x".to_owned()));
        assert_eq!(at("alloc/x"), ("/a/alloc".into(), "x".to_owned()));
        assert_eq!(at("/localx"), ("/a/t".into(), "localx".to_owned()));
        let seen = Paths { alloc: "/a/alloc".to_owned(), local: "/a/t/local".to_owned(), secrets: "/a/t/secrets".to_owned() };
        let of_host = Folders { seen, ..folders };
        assert_eq!(of_host.place("/a/t/local/x"), ("/a/t/local".into(), "x".to_owned()));
        assert_eq!(of_host.place("/local/x"), ("/a/t".into(), "local/x".to_owned()));
        assert_eq!(of_host.place("/alloc/x"), ("/a/alloc".into(), "x".to_owned()));
    }
}
