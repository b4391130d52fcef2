//! The names of pushed images.

use anyhow::bail;
use floe_images::{Reference, Version};
use floe_model::upload::IMAGE_REGISTRY;
use std::fmt;

/// The name and tag of a pushed image. It is displayed as `NAME:TAG`.
#[derive(Clone, Debug)]
pub(super) struct ImageName {
    pub(super) repository: String,
    tag: String,
}

impl ImageName {
    /// Parses `[images.floe/]NAME[:TAG]`.
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let name = text.strip_prefix(IMAGE_REGISTRY).and_then(|rest| rest.strip_prefix('/')).unwrap_or(text);
        let Reference { repository, version, .. } = format!("{IMAGE_REGISTRY}/{name}").parse::<Reference>()?;
        match version {
            Version::Tag(tag) => Ok(Self { repository, tag }),
            Version::Digest(_) => bail!("{text:?} has a digest; write NAME or NAME:TAG"),
        }
    }

    /// Derives a name from a reference in an engine or an archive, by dropping its registry.
    pub(super) fn from_reference(text: &str) -> Option<Self> {
        let Reference { registry, repository, version: Version::Tag(tag) } = text.parse::<Reference>().ok()? else { return None };
        let short = repository.strip_prefix("library/").filter(|_| registry == "docker.io");
        Some(Self { repository: short.unwrap_or(&repository).to_owned(), tag })
    }

    /// The name of an image that has none.
    pub(super) fn fallback() -> Self {
        Self { repository: "image".to_owned(), tag: "latest".to_owned() }
    }

    /// The value for a task's `image`.
    pub(super) fn reference(&self) -> String {
        format!("{IMAGE_REGISTRY}/{self}")
    }
}

impl fmt::Display for ImageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.repository, self.tag)
    }
}
