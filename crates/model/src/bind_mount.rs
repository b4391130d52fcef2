//! Bind mounts of container tasks, and their short form in `config.volumes`: `source:destination[:options]`.

use crate::report::quoted;

/// Options that are accepted and ignored: they restate floe's behaviour, or apply only to SELinux labels or Docker Desktop.
const IGNORED_OPTIONS: [&str; 13] =
    ["rw", "private", "rprivate", "bind", "rbind", "exec", "nosuid", "nodev", "z", "Z", "cached", "delegated", "consistent"];

/// Whether a host path is the API socket of a container engine, or Docker's directory of container logs. floe provides neither.
pub fn is_engine_path(path: &str) -> bool {
    let path = path.trim_end_matches('/');
    path.starts_with('/')
        && (path == "/var/lib/docker/containers"
            || ["/docker.sock", "/podman.sock", "/containerd.sock"].iter().any(|name| path.ends_with(name)))
}

/// A file or directory that is mounted into a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BindMount {
    /// A host path, or a path relative to the task directory.
    pub source: String,
    /// The path in the container.
    pub destination: String,
    /// Whether the mount is read-only.
    pub read_only: bool,
    /// Whether executing files from the mount is forbidden.
    pub no_exec: bool,
    /// Whether later host mounts below the source appear in the container.
    pub propagate_from_host: bool,
}

impl BindMount {
    /// Whether an entry of `volumes` lets the container's own mounts propagate to the host.
    pub fn is_shared(text: &str) -> bool {
        text.splitn(3, ':').skip(2).flat_map(|options| options.split([',', ':'])).any(|option| matches!(option, "shared" | "rshared"))
    }

    /// Parses an entry of `volumes`.
    ///
    /// # Errors
    /// A message, if the entry is malformed or has an unsupported option.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut parts = text.splitn(3, ':');
        let (Some(source), Some(destination)) = (parts.next().filter(|source| !source.is_empty()), parts.next()) else {
            return Err(format!("{} must be source:destination or source:destination:options", quoted(text)));
        };
        let mut mount = Self { source: source.to_owned(), destination: destination.to_owned(), ..Self::default() };
        for option in parts.flat_map(|options| options.split([',', ':'])) {
            match option {
                "ro" => mount.read_only = true,
                "noexec" => mount.no_exec = true,
                "shared" | "rshared" if source.starts_with(['/', '$']) => mount.propagate_from_host = true,
                "slave" | "rslave" => mount.propagate_from_host = true,
                _ if IGNORED_OPTIONS.contains(&option) => {}
                _ => {
                    return Err(format!(
                        "option {} of {} is not supported; use ro, rw, noexec, rprivate, rslave or, for a host path, rshared",
                        quoted(option),
                        quoted(text)
                    ));
                }
            }
        }
        Ok(mount)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_separated_by_commas_or_colons() {
        assert_eq!(BindMount::parse("/a:/b:ro:rprivate").map(|mount| mount.read_only), Ok(true));
        assert!(BindMount::is_shared("/a:/b:rw:rshared"));
    }
}
