//! Resolves, reads and writes paths in a task's directories.

use floe_node::files::{self, Attributes, ReadError, WriteError};
use floe_tasks::env::Paths;
use std::path::{Path, PathBuf};

/// A task's directories.
#[derive(Clone, Debug)]
pub(crate) struct Dirs {
    /// The allocation directory.
    pub(crate) root: PathBuf,
    /// The task directory.
    pub(crate) task_dir: PathBuf,
    /// The directories as the task sees them.
    pub(crate) task_view: Paths,
}

impl Dirs {
    /// Replaces a whole file, without following symlinks that the task may have created.
    pub(crate) fn write(&self, path: &str, content: &[u8], attributes: Attributes) -> Result<(), WriteError> {
        let (dir, relative) = self.resolve(path);
        files::write_beneath(&dir, &relative, content, attributes)
    }

    /// Reads a file of at most `max_bytes`; `None` if it does not exist.
    pub(crate) fn read(&self, path: &str, max_bytes: usize) -> Result<Option<String>, ReadError> {
        let (dir, relative) = self.resolve(path);
        files::read_beneath(&dir, &relative, max_bytes)
    }

    /// Whether a path is in the task's secrets directory.
    pub(crate) fn is_secret(&self, path: &str) -> bool {
        let (dir, relative) = self.resolve(path);
        dir.join(relative).starts_with(self.task_dir.join("secrets"))
    }

    /// Splits a path into a host directory and a relative path. The directory is the task's, or the shared one if the path starts with the
    /// task's view of it or with `alloc/`.
    pub(crate) fn resolve(&self, path: &str) -> (PathBuf, String) {
        let below = |prefix: &str| path.strip_prefix(prefix).and_then(|rest| rest.strip_prefix('/')).map(str::to_owned);
        let dir = |name: &str| Path::new(&self.task_dir).join(name);
        let Paths { alloc, local, secrets } = &self.task_view;
        let dirs = [(local, dir("local")), (secrets, dir("secrets")), (alloc, self.root.join("alloc"))];
        let found = dirs.into_iter().find_map(|(prefix, dir)| Some((dir, below(prefix)?)));
        // Any other absolute path is relative to the task directory.
        let path = path.trim_start_matches('/');
        let shared = || path.strip_prefix("alloc/").map(|shared| (self.root.join("alloc"), shared.to_owned()));
        found.or_else(shared).unwrap_or_else(|| (self.task_dir.clone(), path.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_resolve_in_each_task_directory() {
        let task_view = Paths { alloc: "/alloc".to_owned(), local: "/local".to_owned(), secrets: "/secrets".to_owned() };
        let dirs = Dirs { root: "/a".into(), task_dir: "/a/t".into(), task_view };
        let resolve = |d: &str| dirs.resolve(d);
        assert_eq!(resolve("local/x"), ("/a/t".into(), "local/x".to_owned()));
        assert_eq!(resolve("/local/www/x"), ("/a/t/local".into(), "www/x".to_owned()));
        assert_eq!(resolve("/secrets/x"), ("/a/t/secrets".into(), "x".to_owned()));
        assert_eq!(resolve("/alloc/data/x"), ("/a/alloc".into(), "data/x".to_owned()));
        assert_eq!(resolve("alloc/x"), ("/a/alloc".into(), "x".to_owned()));
        assert_eq!(resolve("/localx"), ("/a/t".into(), "localx".to_owned()));
        let task_view = Paths { alloc: "/a/alloc".to_owned(), local: "/a/t/local".to_owned(), secrets: "/a/t/secrets".to_owned() };
        let on_host = Dirs { task_view, ..dirs };
        assert_eq!(on_host.resolve("/a/t/local/x"), ("/a/t/local".into(), "x".to_owned()));
        assert_eq!(on_host.resolve("/local/x"), ("/a/t".into(), "local/x".to_owned()));
        assert_eq!(on_host.resolve("/alloc/x"), ("/a/alloc".into(), "x".to_owned()));
    }
}
