//! Image references.
//!
//! | reference | meaning |
//! |---|---|
//! | `nginx`, `nginx:1.27` | `docker.io/library/nginx`, tag `latest` or `1.27` |
//! | `ghcr.io/a/b@sha256:...` | exactly this content |
//! | `oci:/srv/images/web:v1` | a tag in an image layout directory on the node |
//! | `docker-archive:/srv/web.tar` | a `docker save` archive on the node |

use crate::{digest::Digest, limits::MAX_REFERENCE_BYTES};
use std::{fmt, path::PathBuf, str::FromStr};

/// The registry of references that do not name one.
const DEFAULT_REGISTRY: &str = "docker.io";
const MAX_TAG_BYTES: usize = 128;
const MAX_REPOSITORY_BYTES: usize = 255;

/// The location of an image.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Source {
    /// A registry.
    Registry(Reference),
    /// An OCI image layout directory. Without a tag, it must contain a single image.
    Layout {
        /// The directory.
        dir: PathBuf,
        /// The tag.
        tag: Option<String>,
    },
    /// A `docker save` archive, optionally compressed.
    Archive {
        /// The file.
        file: PathBuf,
    },
}

/// A fully qualified reference to an image in a registry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Reference {
    /// The registry's host, with its port if it has one.
    pub registry: String,
    /// The repository path.
    pub repository: String,
    /// The tag or digest.
    pub version: Version,
}

/// Selects an image in a repository.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Version {
    /// The image that currently has this tag.
    Tag(String),
    /// The image with exactly this digest.
    Digest(Digest),
}

/// An invalid image reference.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid image reference: {reason}")]
pub struct BadReference {
    text: String,
    reason: &'static str,
}

fn bad(text: &str, reason: &'static str) -> BadReference {
    BadReference { text: text.chars().take(200).collect(), reason }
}

impl FromStr for Source {
    type Err = BadReference;

    fn from_str(text: &str) -> Result<Self, BadReference> {
        if text.is_empty() || text.len() > MAX_REFERENCE_BYTES || text.contains(['\0', '\n']) {
            return Err(bad(text, "it must have 1 to 4096 characters, on one line"));
        }
        if let Some(rest) = text.strip_prefix("oci:") {
            let (dir, tag) = match rest.rsplit_once(':') {
                Some((dir, tag)) if !tag.contains('/') => (dir, Some(tag)),
                _ => (rest, None),
            };
            if tag.is_some_and(|tag| !is_tag(tag)) {
                return Err(bad(text, "the last ':' must be followed by a tag of letters, digits, '_', '.' and '-'"));
            }
            return Ok(Source::Layout { dir: absolute_path(text, dir)?, tag: tag.map(str::to_owned) });
        }
        if let Some(file) = text.strip_prefix("docker-archive:") {
            return Ok(Source::Archive { file: absolute_path(text, file)? });
        }
        text.strip_prefix("docker://").unwrap_or(text).parse().map(Source::Registry)
    }
}

fn absolute_path(text: &str, path: &str) -> Result<PathBuf, BadReference> {
    let is_normal = path.starts_with('/') && path.split('/').all(|part| part != ".." && part != ".");
    if is_normal { Ok(PathBuf::from(path)) } else { Err(bad(text, "the path must be absolute, without '.' and '..'")) }
}

impl FromStr for Reference {
    type Err = BadReference;

    fn from_str(text: &str) -> Result<Self, BadReference> {
        let (name, digest) = match text.split_once('@') {
            Some((name, digest)) => {
                let digest =
                    digest.parse().map_err(|_| bad(text, "'@' must be followed by sha256: and 64 lower-case hexadecimal digits"))?;
                (name, Some(digest))
            }
            None => (text, None),
        };
        let (name, tag) = match name.rsplit_once(':') {
            Some((name, tag)) if !tag.contains('/') => (name, Some(tag)),
            _ => (name, None),
        };
        if tag.is_some_and(|tag| !is_tag(tag)) {
            return Err(bad(text, "a tag has at most 128 letters, digits, '_', '.' and '-', and must not start with '.' or '-'"));
        }
        let (registry, path) = match name.split_once('/') {
            Some((host, path)) if host.contains(['.', ':']) || host == "localhost" => (host, path),
            _ => (DEFAULT_REGISTRY, name),
        };
        if !is_host(registry) {
            return Err(bad(text, "the registry before the first '/' must be host or host:port"));
        }
        let registry = if registry == "index.docker.io" { DEFAULT_REGISTRY } else { registry };
        let official = registry == DEFAULT_REGISTRY && !path.contains('/');
        let repository = if official { format!("library/{path}") } else { path.to_owned() };
        if path.is_empty() || repository.len() > MAX_REPOSITORY_BYTES || !repository.split('/').all(is_component) {
            return Err(bad(text, "a repository has lower-case letters and digits, with '.', '_', '__' or '-' between them, and '/'"));
        }
        let version = digest.map_or_else(|| Version::Tag(tag.unwrap_or("latest").to_owned()), Version::Digest);
        Ok(Self { registry: registry.to_owned(), repository, version })
    }
}

impl Reference {
    /// Whether the tag is, by convention, moved to new content over time.
    pub(crate) fn is_mutable(&self) -> bool {
        matches!(&self.version, Version::Tag(tag) if tag == "latest")
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { registry, repository, version } = self;
        match version {
            Version::Tag(tag) => write!(f, "{registry}/{repository}:{tag}"),
            Version::Digest(digest) => write!(f, "{registry}/{repository}@{digest}"),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Registry(reference) => reference.fmt(f),
            Source::Layout { dir, tag: Some(tag) } => write!(f, "oci:{}:{tag}", dir.display()),
            Source::Layout { dir, tag: None } => write!(f, "oci:{}", dir.display()),
            Source::Archive { file } => write!(f, "docker-archive:{}", file.display()),
        }
    }
}

fn is_tag(tag: &str) -> bool {
    let first = tag.bytes().next().is_some_and(|b| b.is_ascii_alphanumeric() || b == b'_');
    first && tag.len() <= MAX_TAG_BYTES && tag.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-'))
}

/// Whether `part` consists of runs of lower-case letters and digits, separated by one dot, one or two underscores, or hyphens.
fn is_component(part: &str) -> bool {
    let is_alphanumeric = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let valid_ends = part.bytes().next().is_some_and(is_alphanumeric) && part.bytes().last().is_some_and(is_alphanumeric);
    let separators = part.split(|c: char| c.is_ascii_lowercase() || c.is_ascii_digit()).filter(|s| !s.is_empty());
    valid_ends && separators.into_iter().all(|s| matches!(s, "." | "_" | "__") || s.bytes().all(|b| b == b'-'))
}

/// Whether `text` is a host with an optional port, and has no characters with another meaning in a URL.
pub(crate) fn is_host(text: &str) -> bool {
    let (host, port) = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, rest)) => {
            let port = rest.strip_prefix(':');
            return host.parse::<std::net::Ipv6Addr>().is_ok() && (rest.is_empty() || port.is_some_and(is_port));
        }
        None => text.split_once(':').map_or((text, None), |(host, port)| (host, Some(port))),
    };
    let label = |l: &str| !l.is_empty() && l.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_');
    host.len() <= 253 && host.split('.').all(label) && port.is_none_or(is_port)
}

fn is_port(text: &str) -> bool {
    text.parse::<u16>().is_ok_and(|port| port > 0) && text.bytes().all(|b| b.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn short_names_are_expanded() {
        let hex = "0".repeat(64);
        let pinned = format!("localhost/x:v1@sha256:{hex}");
        let table = [
            ("nginx", "docker.io/library/nginx:latest"),
            ("nginx:1.27", "docker.io/library/nginx:1.27"),
            ("a/b", "docker.io/a/b:latest"),
            ("docker.io/nginx", "docker.io/library/nginx:latest"),
            ("index.docker.io/a/b", "docker.io/a/b:latest"),
            ("docker://ghcr.io/a/b/c:x", "ghcr.io/a/b/c:x"),
            ("localhost/x", "localhost/x:latest"),
            ("127.0.0.1:5000/x", "127.0.0.1:5000/x:latest"),
            ("host:5000/x:y", "host:5000/x:y"),
            ("[::1]:5000/x:y", "[::1]:5000/x:y"),
            (&pinned, &format!("localhost/x@sha256:{hex}")),
            ("oci:/srv/web:v1", "oci:/srv/web:v1"),
            ("oci:/srv/web", "oci:/srv/web"),
            ("oci:/srv/a:b/web", "oci:/srv/a:b/web"),
            ("docker-archive:/srv/web.tar", "docker-archive:/srv/web.tar"),
        ];
        for (input, expected) in table {
            assert_eq!(input.parse::<Source>().unwrap().to_string(), expected);
        }
    }

    #[test]
    fn invalid_references_are_refused() {
        let long = format!("x/{}", "a".repeat(MAX_REPOSITORY_BYTES));
        let table = [
            "",
            "Nginx",
            "a//b",
            "/a",
            "a/",
            "a:",
            "a:-x",
            "a@sha256:12",
            "a@",
            "-a",
            "a.",
            "a___b",
            "a..b",
            "ex ample.com/a",
            "h:0/a",
            "h:99999/a",
            "h:+1/a",
            "user@host/a",
            "a/../b",
            "a/.",
            "http://host/a",
            "a\nb",
            "oci:rel",
            "oci:/a/../b",
            "oci:/a:b:?",
            "docker-archive:",
            "host.name/",
            &long,
            "example.com/a?x=1",
            "example.com/a#b",
            "[::1/a",
            "[x]:1/a",
        ];
        for text in table {
            assert!(text.parse::<Source>().is_err(), "{text:?} is {:?}", text.parse::<Source>());
        }
    }

    proptest! {
        #[test]
        fn references_round_trip(text in "[a-z0-9./:@_\\[\\]A-Z-]{0,40}") {
            if let Ok(source) = text.parse::<Source>() {
                prop_assert_eq!(source.to_string().parse::<Source>().unwrap(), source);
            }
        }

        #[test]
        fn references_are_url_safe(text in "\\PC{0,40}") {
            if let Ok(Source::Registry(r)) = text.parse::<Source>() {
                let safe = |s: &str| s.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-/:[]".contains(&b));
                prop_assert!(safe(&r.registry) && safe(&r.repository) && !r.repository.contains(".."));
            }
        }
    }
}
