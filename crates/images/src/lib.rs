//! Container images: resolved by reference, pulled from registries, directories, archives and the cluster's servers, unpacked once, and
//! cached while in use. [`PortableImage`] reads an image for a push.
//!
//! The decision logic is pure and does no I/O: reference parsing ([`reference`]), platform selection ([`manifest`]), container defaults
//! ([`config`]), layer entry semantics ([`layer`]), authentication challenges ([`challenge`]) and garbage collection ([`gc`]). These tasks
//! do the I/O:
//!
//! | task | input | output |
//! |---|---|---|
//! | a pull, shared by all callers that wait for the same image ([`Images::acquire`]) | a reference, credentials | the image's configuration and layers |
//! | a writer per download, on a blocking thread | chunks of a layer | a file with the expected digest |
//! | an unpacker per pull, on a blocking thread | an archive | a directory usable as an overlayfs lower layer |
//! | [`Images::collect_garbage`], called by the owner | time | removal of images that have been unused for a while |
//!
//! Pulled data is untrusted: sizes are bounded, digests are computed while reading, and no path in a layer can escape its directory. A
//! layer only becomes visible once it is complete and on disk.
#![forbid(unsafe_code)]
#![cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "other systems only push images"))]

mod archive;
mod blob;
mod challenge;
mod config;
mod decompress;
mod digest;
#[cfg(target_os = "linux")]
mod dir_archive;
mod docker_auth;
mod error;
mod fetch;
mod gc;
mod layer;
#[cfg(target_os = "linux")]
mod layer_dir;
mod layout;
mod limits;
mod local_image;
mod manifest;
mod origin;
#[cfg(target_os = "linux")]
mod pull;
#[cfg(target_os = "linux")]
mod pull_task;
#[cfg(target_os = "linux")]
mod read_ahead;
mod reference;
mod registry;
mod settings;
mod store;
mod tar_reader;
mod tarball;
#[cfg(target_os = "linux")]
mod unpack;
mod uploads;

pub use config::{Command, ImageConfig, Overrides};
pub use digest::{BadDigest, Digest};
#[cfg(target_os = "linux")]
pub use dir_archive::{DirArchiveError, pack_dirs, unpack_dirs};
pub use docker_auth::DockerAuth;
pub use error::ImageError;
pub use gc::Retention;
pub use limits::*;
pub use local_image::{ImageFiles, PortableImage, PortableLayer, ReadImageError, Selection, decompress_archive};
pub use manifest::Platform;
#[cfg(target_os = "linux")]
pub use pull::{Image, Images, Progress, PullRequest};
pub use reference::{BadReference, Reference, Source, Version};
pub use settings::{Credentials, RegistrySettings, Settings};
pub use tar_reader::{ArchiveEntry, EntryKind, gunzip, read_tar, unzstd};
#[cfg(target_os = "linux")]
pub use unpack::WASM_MODULE_FILE;
pub use uploads::{BlobChunks, BlobError, BlobReader, Uploads};
