//! Lists the images of a source, from Docker's `manifest.json` and the OCI `index.json`, and selects one.

use super::{ImageFiles, ReadImageError, Selection};
use crate::{
    archive::RawManifest,
    digest::Digest,
    manifest::{self, BadManifest, Blob, Document, Platform, WASM},
};
use serde::Deserialize;
use std::{
    collections::{BTreeSet, VecDeque},
    fmt,
};

/// Maximum number of manifests and indexes that are read from one source.
const MAX_MANIFESTS: usize = 1024;

/// An image in a source.
pub(super) struct Candidate {
    /// References or tags.
    pub(super) names: Vec<String>,
    pub(super) platform: ImagePlatform,
    pub(super) config: Vec<u8>,
    pub(super) layers: Vec<LayerFile>,
    /// The layer digests, if the layers are WebAssembly modules.
    pub(super) wasm_modules: Option<Vec<Digest>>,
}

/// A layer's file in the source.
pub(super) struct LayerFile {
    pub(super) path: String,
    /// The size that the manifest declares.
    pub(super) size: Option<u64>,
}

/// The platform fields of a configuration.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ImagePlatform {
    os: String,
    pub(super) architecture: String,
    variant: String,
}

fn invalid(reason: impl fmt::Display) -> ReadImageError {
    ReadImageError::Invalid(reason.to_string())
}

impl ImagePlatform {
    fn of(config: &[u8]) -> Result<Self, ReadImageError> {
        serde_json::from_slice(config).map_err(|e| invalid(format!("its configuration cannot be read: {e}")))
    }
}

impl Candidate {
    /// How well the platform suits, lowest first. `None` if no node can run the image.
    fn rank(&self, architectures: &[String]) -> Option<(usize, bool)> {
        let ImagePlatform { os, architecture, variant } = &self.platform;
        if self.wasm_modules.is_some() || architecture == WASM {
            return Some((architectures.len(), false));
        }
        let is_any = architectures.is_empty() || architecture.is_empty();
        let position = if is_any { 0 } else { architectures.iter().position(|wanted| wanted == architecture)? };
        // Other variants need instructions that a node may lack.
        let is_baseline = ["", "v1", "v8"].contains(&variant.as_str());
        (os.is_empty() || os == "linux").then_some((position, !is_baseline))
    }

    fn platform_name(&self) -> String {
        format!("{}/{}", self.platform.os, self.platform.architecture)
    }

    fn label(&self) -> String {
        format!("{} ({})", self.names.first().map_or("unnamed", String::as_str), self.platform_name())
    }
}

/// Returns the one image that matches `selection` best.
pub(super) fn select(files: &ImageFiles, selection: Selection<'_>) -> Result<Candidate, ReadImageError> {
    let (docker, index) = (files.document("manifest.json")?, files.document("index.json")?);
    if docker.is_none() && index.is_none() {
        return Err(invalid("it has neither manifest.json nor index.json, so it is truncated or not an image; create it with docker save"));
    }
    let mut all = docker.map_or(Ok(Vec::new()), |content| docker_images(files, &content))?;
    // Docker 25 and later write both files. `manifest.json` lists one platform of each image, and `index.json` may have more.
    let is_best = |image: &Candidate| image.rank(selection.architectures).is_some_and(|(position, _)| position == 0);
    if let Some(index) = index.filter(|_| all.is_empty() || !all.iter().all(is_best)) {
        all.extend(oci_images(files, index)?);
    }
    let labels = all.iter().map(Candidate::label).collect::<Vec<_>>().join(", ");
    if let Some(wanted) = selection.name {
        let matches = |name: &String| name.strip_suffix(wanted).is_some_and(|rest| rest.is_empty() || rest.ends_with([':', '/']));
        all.iter_mut().for_each(|image| image.names.retain(matches));
        all.retain(|image| !image.names.is_empty());
        if all.is_empty() {
            return Err(invalid(format!("it has no image {wanted:?}, only: {labels}")));
        }
    }
    let Some(best) = all.iter().filter_map(|image| image.rank(selection.architectures)).min() else {
        let platforms: BTreeSet<String> = all.iter().map(Candidate::platform_name).collect();
        return Err(if all.is_empty() { invalid("it holds no image") } else { ReadImageError::Platform(platforms.into_iter().collect()) });
    };
    let mut seen = BTreeSet::new();
    all.retain(|image| {
        image.rank(selection.architectures) == Some(best) && seen.insert((Digest::of(&image.config), image.wasm_modules.clone()))
    });
    match <[Candidate; 1]>::try_from(all) {
        Ok([only]) => Ok(only),
        Err(several) => Err(ReadImageError::Several(several.iter().map(Candidate::label).collect())),
    }
}

fn docker_images(files: &ImageFiles, content: &[u8]) -> Result<Vec<Candidate>, ReadImageError> {
    if content.trim_ascii_start().starts_with(b"{") {
        return Err(invalid("it has the dir format of skopeo and Podman; save it as oci, oci-archive or docker-archive"));
    }
    let entries: Option<Vec<RawManifest>> =
        serde_json::from_slice(content).map_err(|e| invalid(format!("its manifest.json cannot be read: {e}")))?;
    let entries = entries.unwrap_or_default();
    if entries.len() > MAX_MANIFESTS {
        return Err(invalid(format!("it has more than {MAX_MANIFESTS} manifests")));
    }
    let read = |entry: RawManifest| {
        let missing = || invalid(format!("it is truncated or incomplete: its configuration {} is missing", entry.config));
        let config = files.document(&entry.config)?.ok_or_else(missing)?;
        let layers = entry.layers.into_iter().map(|path| LayerFile { path, size: None }).collect();
        let names = entry.repo_tags.unwrap_or_default();
        Ok(Candidate { names, platform: ImagePlatform::of(&config)?, config, layers, wasm_modules: None })
    };
    entries.into_iter().map(read).collect()
}

fn blob_path(blob: &Blob) -> String {
    format!("blobs/sha256/{}", blob.digest.hex())
}

/// Reads and verifies a manifest or a configuration.
fn read_blob(files: &ImageFiles, blob: &Blob) -> Result<Option<Vec<u8>>, ReadImageError> {
    match files.document(&blob_path(blob))? {
        Some(content) if Digest::of(&content) != blob.digest => Err(invalid(format!("its file {} is damaged", blob_path(blob)))),
        content => Ok(content),
    }
}

fn oci_images(files: &ImageFiles, index: Vec<u8>) -> Result<Vec<Candidate>, ReadImageError> {
    let missing = |blob: &Blob| invalid(format!("it is truncated or incomplete: its file {} is missing", blob_path(blob)));
    let (mut images, mut unusable, mut count) = (Vec::new(), None, 0);
    // Each document, the names that lead to it, and whether it is `index.json`.
    let mut documents = VecDeque::from([(index, Vec::new(), true)]);
    while let Some((content, names, is_root)) = documents.pop_front() {
        if let Some(entries) = manifest::index_entries(&content).map_err(invalid)? {
            count += entries.len();
            if count > MAX_MANIFESTS {
                return Err(invalid(format!("it has more than {MAX_MANIFESTS} manifests")));
            }
            for entry in entries {
                match read_blob(files, &entry.blob)? {
                    Some(content) => documents.push_back((content, if names.is_empty() { entry.names } else { names.clone() }, false)),
                    None if is_root => return Err(missing(&entry.blob)),
                    // An engine saves the whole index of a multi-platform image, but only the platforms that it has pulled.
                    None => {}
                }
            }
            continue;
        }
        let manifest = match manifest::parse(&content, &Platform::of("")) {
            Ok(Document::Image(manifest)) => manifest,
            Ok(Document::Index(_)) => continue,
            // Signatures and other artifacts may be stored beside an image.
            Err(error @ BadManifest::LayerType(..)) => {
                unusable = Some(error);
                continue;
            }
            Err(error) => return Err(invalid(error)),
        };
        let config = read_blob(files, &manifest.config)?.ok_or_else(|| missing(&manifest.config))?;
        let wasm_modules = manifest.wasm_modules();
        let platform = match wasm_modules {
            Some(_) => ImagePlatform { os: "wasi".to_owned(), architecture: WASM.to_owned(), variant: String::new() },
            None => ImagePlatform::of(&config)?,
        };
        let layers = manifest.layers.iter().map(|(blob, _)| LayerFile { path: blob_path(blob), size: Some(blob.size) }).collect();
        images.push(Candidate { names, platform, config, layers, wasm_modules });
    }
    match unusable {
        Some(error) if images.is_empty() => Err(invalid(error)),
        _ => Ok(images),
    }
}
