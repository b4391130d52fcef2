//! Uploads: container images and Nix closures that the servers store, and how tasks refer to them.
//!
//! An upload is a manifest and the blobs that it lists, all named by their SHA-256 digests. The state has only this description; each
//! server keeps the blobs in files. Uploads and blobs belong to one namespace.

mod store_paths;

pub use store_paths::find_store_paths;

use crate::{
    Job, Namespace, Task, Timestamp,
    container::compose::{volume_mounts, volume_option},
    group::Constraint,
};
use std::collections::{BTreeMap, BTreeSet};

/// The registry name of pushed images. It is never resolved by DNS.
pub const IMAGE_REGISTRY: &str = "images.floe";
/// The `config` key of a `nix` task that holds the digest of its closure.
pub const CLOSURE_KEY: &str = "closure";
/// The node attribute that an upload's architecture must match.
pub const ARCHITECTURE_ATTRIBUTE: &str = "cpu.arch";

/// Maximum total size of an upload's blobs.
pub const MAX_UPLOAD_BYTES: u64 = 32 << 30;
/// Maximum number of blobs in an upload.
pub const MAX_BLOBS: usize = 4_096;
/// Maximum size of a manifest.
pub const MAX_MANIFEST_BYTES: u64 = 4 << 20;
/// Maximum number of tags of one image.
pub const MAX_TAGS: usize = 100;
/// Maximum length of a name or tag.
const MAX_NAME_BYTES: usize = 400;

string_enum! {
    /// What an upload contains.
    pub enum UploadKind { Image = "image", Closure = "closure" }
}

wire! {
    /// A file that is named by its content.
    #[derive(Eq, PartialOrd, Ord)]
    pub struct Blob {
        /// `sha256:` and 64 hexadecimal digits.
        "Digest" digest: String,
        /// In bytes.
        "Size" size: u64,
    }

    /// An image or a closure.
    pub struct Upload {
        "Namespace" namespace: Namespace,
        "Kind" kind: UploadKind,
        /// The digest of the manifest.
        "Digest" digest: String,
        /// A label for lists.
        "Name" name: String,
        /// The references that currently resolve to an image, such as `web:v1`.
        "Tags" tags: Vec<String>,
        /// Such as `amd64`; empty if it runs on any.
        "Architecture" architecture: String,
        /// All blobs, including the manifest.
        "Blobs" blobs: Vec<Blob>,
        "PushTime" push_time: Timestamp,
        /// Null while a job uses the upload.
        "UnusedSince" unused_since: Option<Timestamp>,
        "ModifyIndex" modify_index: u64,
    }

    /// The manifest of a closure, as JSON.
    pub struct ClosureManifest {
        "Architecture" architecture: String,
        /// The uncompressed NAR of each store path.
        "Paths" paths: BTreeMap<String, Blob>,
    }
}

/// The hexadecimal part of a valid digest.
pub fn digest_hex(digest: &str) -> Option<&str> {
    digest.strip_prefix("sha256:").filter(|hex| hex.len() == 64 && hex.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f')))
}

/// Formats a SHA-256 hash as a digest.
pub fn format_digest(hash: &[u8]) -> String {
    format!("sha256:{}", hex::encode(hash))
}

/// Whether `tag` has the form `NAME:TAG` of an image reference without a registry.
pub fn is_valid_tag(tag: &str) -> bool {
    let is_word = |word: &str, is_allowed: fn(u8) -> bool| {
        word.bytes().next().is_some_and(|b| b.is_ascii_alphanumeric() || b == b'_')
            && word.bytes().all(|b| is_allowed(b) || b"._-".contains(&b))
    };
    let is_name = |name: &str| name.split('/').all(|part| is_word(part, |b| b.is_ascii_lowercase() || b.is_ascii_digit()));
    tag.len() <= MAX_NAME_BYTES
        && tag.split_once(':').is_some_and(|(name, tag)| is_name(name) && is_word(tag, |b| b.is_ascii_alphanumeric()))
}

impl Upload {
    /// The row's key.
    pub fn key(&self) -> (Namespace, String) {
        (self.namespace.clone(), self.digest.clone())
    }

    /// The total size of the blobs, in bytes.
    pub fn size(&self) -> u64 {
        self.blobs.iter().fold(0, |sum, blob| sum.saturating_add(blob.size))
    }

    /// Checks a submitted upload.
    ///
    /// # Errors
    /// The first invalid field or exceeded limit.
    pub fn validate(&self) -> Result<(), String> {
        let digests: BTreeSet<&str> = self.blobs.iter().map(|blob| blob.digest.as_str()).collect();
        let is_architecture = self.architecture.len() <= 32 && self.architecture.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
        Err(if self.blobs.len() > MAX_BLOBS {
            format!("the upload has {} layers or store paths, and at most {MAX_BLOBS} are allowed", self.blobs.len())
        } else if self.size() > MAX_UPLOAD_BYTES {
            format!("the upload has {} MiB, and at most {} MiB are allowed", self.size().div_ceil(1 << 20), MAX_UPLOAD_BYTES >> 20)
        } else if digests.iter().any(|digest| digest_hex(digest).is_none()) || digests.len() < self.blobs.len() {
            "each blob must be listed once, with a digest of the form sha256:HEX".to_owned()
        } else if !self.blobs.iter().any(|blob| blob.digest == self.digest && blob.size <= MAX_MANIFEST_BYTES) {
            format!("the manifest must be one of the blobs, with at most {MAX_MANIFEST_BYTES} bytes")
        } else if self.name.len() > MAX_NAME_BYTES || self.name.contains(char::is_control) {
            format!("the name must be one line of at most {MAX_NAME_BYTES} bytes")
        } else if !is_architecture {
            "the architecture must be a name such as amd64 or arm64".to_owned()
        } else if self.tags.len() > MAX_TAGS || (self.kind == UploadKind::Closure && !self.tags.is_empty()) {
            format!("an image may have {MAX_TAGS} tags, and a closure none")
        } else if !self.tags.iter().all(|tag| is_valid_tag(tag)) {
            "a tag must have the form NAME:TAG, with a lower-case name, such as web:v1".to_owned()
        } else {
            return Ok(());
        })
    }
}

/// A task's reference to an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadRef<'a> {
    /// The kind of upload.
    pub kind: UploadKind,
    /// An image's name, with its tag if it has one.
    pub name: &'a str,
    /// `None` for an image that is not pinned yet.
    pub digest: Option<&'a str>,
}

impl<'a> UploadRef<'a> {
    /// The upload that a task refers to, if any.
    pub fn of(task: &'a Task) -> Option<Self> {
        let setting = |key: &str| task.config.get(key)?.as_str();
        if task.driver == "nix" {
            let digest = setting(CLOSURE_KEY).filter(|digest| !digest.is_empty())?;
            return Some(Self { kind: UploadKind::Closure, name: "", digest: Some(digest) });
        }
        Self::image(setting("image").filter(|_| task.needs_fetch() || task.driver == "wasm")?)
    }

    /// The upload that an image's reference names, if it is a pushed image.
    pub fn image(image: &'a str) -> Option<Self> {
        let rest = image.strip_prefix("docker://").unwrap_or(image).strip_prefix(IMAGE_REGISTRY)?.strip_prefix('/')?;
        let (name, digest) = rest.split_once('@').map_or((rest, None), |(name, digest)| (name, Some(digest)));
        Some(Self { kind: UploadKind::Image, name, digest })
    }

    /// An image's `NAME:TAG`.
    pub fn tag(&self) -> String {
        if self.name.contains(':') { self.name.to_owned() } else { format!("{}:latest", self.name) }
    }
}

/// The references of all of a job's tasks.
pub fn references(job: &Job) -> impl Iterator<Item = UploadRef<'_>> {
    let files = |task| volume_mounts(task).filter_map(|mount| UploadRef::image(volume_option(mount, "files")?));
    job.task_groups.iter().flat_map(|group| &group.tasks).flat_map(move |task| UploadRef::of(task).into_iter().chain(files(task)))
}

/// Keeps a task on nodes of an upload's architecture, unless that is empty.
pub fn require_architecture(task: &mut Task, architecture: &str) {
    let (l_target, operand) = (format!("${{attr.{ARCHITECTURE_ATTRIBUTE}}}"), "=".to_owned());
    let constraint = Constraint { l_target, r_target: architecture.to_owned(), operand };
    if !architecture.is_empty() && !task.constraints.contains(&constraint) {
        task.constraints.push(constraint);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn upload(blobs: usize, size: u64) -> Upload {
        let blob = |n: usize| Blob { digest: format!("sha256:{n:064x}"), size: if n == 1 { size } else { 0 } };
        Upload { digest: blob(0).digest, blobs: (0..blobs).map(blob).collect(), ..Upload::default() }
    }

    #[test]
    fn uploads_are_limited_and_name_only_digests() {
        assert_eq!(upload(MAX_BLOBS, MAX_UPLOAD_BYTES).validate(), Ok(()));
        let with_tag = |tag: &str| Upload { tags: vec![tag.to_owned()], ..upload(1, 0) };
        assert_eq!(with_tag("team/web-1:V1.0_a").validate(), Ok(()));
        let path = Blob { digest: format!("sha256:../{}", "a".repeat(61)), size: 1 };
        for (invalid, message) in [
            (upload(MAX_BLOBS + 1, 0), "at most 4096"),
            (upload(2, MAX_UPLOAD_BYTES + 1), "at most 32768 MiB"),
            (upload(0, 0), "the manifest must be"),
            (Upload { blobs: vec![path], ..upload(1, 0) }, "sha256:HEX"),
            (Upload { name: "a\n".to_owned(), ..upload(1, 0) }, "one line"),
            (Upload { architecture: "${a}".to_owned(), ..upload(1, 0) }, "architecture"),
            (with_tag("Web:v1"), "NAME:TAG"),
            (with_tag("web"), "NAME:TAG"),
            (with_tag("web:v1@x"), "NAME:TAG"),
        ] {
            assert!(invalid.validate().is_err_and(|error| error.contains(message)), "{message}");
        }
    }
}
