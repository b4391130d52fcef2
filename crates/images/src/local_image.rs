//! Reads an image from an archive or a layout directory, and converts it to the form that is pushed to a cluster.
//!
//! That form is an OCI manifest of the unchanged configuration and the uncompressed layers. Its digest therefore does not depend on the
//! archive's format or compression, and a layer has the same digest in every image that contains it.

mod candidates;
mod files;
mod pack;
#[cfg(test)]
mod tests;

use crate::{
    archive::Span,
    config,
    decompress::{Decompressor, HashingReader},
    digest::Digest,
    limits::MAX_LAYER_BYTES,
    manifest::{LayerFormat, Platform, WASM},
};
use candidates::{Candidate, LayerFile};
pub use files::{ImageFiles, decompress_archive};
use serde::Serialize;
use std::io::{self, Read};

const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar";
const WASM_CONFIG_TYPE: &str = "application/vnd.wasm.config.v0+json";
const WASM_LAYER_TYPE: &str = "application/wasm";

/// Failure to read an image. The messages follow the name of the source.
#[derive(Debug, thiserror::Error)]
pub enum ReadImageError {
    /// The source is damaged, or is not an image.
    #[error("{0}")]
    Invalid(String),
    /// The image exists only for other platforms, which are listed like `linux/arm64`.
    #[error("it is built for {}", .0.join(", "))]
    Platform(Vec<String>),
    /// The source holds several images, with these names.
    #[error("it holds several images: {}", .0.join(", "))]
    Several(Vec<String>),
    /// A file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Chooses among the images of a source.
#[derive(Clone, Copy, Debug, Default)]
pub struct Selection<'a> {
    /// The image's name or tag in the source.
    pub name: Option<&'a str>,
    /// The acceptable architectures, best first. Empty accepts any.
    pub architectures: &'a [String],
}

/// An image that is ready to be pushed.
#[derive(Debug)]
pub struct PortableImage {
    /// The reference that the source records for it, or only its tag.
    pub name: Option<String>,
    /// `amd64`, `arm64` and so on, or `wasm`.
    pub architecture: String,
    /// The OCI manifest.
    pub manifest: Vec<u8>,
    /// The configuration.
    pub config: Vec<u8>,
    /// The layers, lowest first.
    pub layers: Vec<PortableLayer>,
}

/// An uncompressed layer.
#[derive(Clone, Debug)]
pub struct PortableLayer {
    /// The digest that the image declares. The recipient must verify it.
    pub digest: Digest,
    /// The size in bytes.
    pub size: u64,
    span: Span,
    format: LayerFormat,
}

impl PortableLayer {
    /// Whether `accepts` holds for the first `N` bytes of any executable file.
    ///
    /// # Errors
    /// If the layer cannot be read.
    pub fn has_executable<const N: usize>(&self, mut accepts: impl FnMut([u8; N]) -> bool) -> io::Result<bool> {
        for entry in tar::Archive::new(self.open()).entries()? {
            let mut entry = entry?;
            if entry.size() >= N as u64 && entry.header().mode()? & 0o111 != 0 {
                let mut start = [0; N];
                entry.read_exact(&mut start)?;
                if accepts(start) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Reads the layer from its start.
    pub fn open(&self) -> Box<dyn Read + Send> {
        Box::new(Decompressor::new(self.span.clone(), self.format))
    }

    /// Finds a layer and its size. A plain layer is not read, so that an unchanged one costs nothing.
    fn find(files: &ImageFiles, file: &LayerFile, digest: Digest) -> Result<Self, ReadImageError> {
        let invalid = |reason: String| ReadImageError::Invalid(format!("its layer {} {reason}", file.path));
        let span = files.get(&file.path)?.ok_or_else(|| invalid("is missing; save or build the image again".to_owned()))?;
        if let Some(size) = file.size.filter(|size| *size != span.size()) {
            return Err(invalid(format!("is truncated or damaged: it has {} bytes instead of {size}", span.size())));
        }
        let mut layer = Self { digest, size: span.size(), format: span.detect_format()?, span };
        let mut found = digest;
        if layer.format != LayerFormat::Plain {
            let mut content = HashingReader::new(layer.open().take(MAX_LAYER_BYTES + 1));
            layer.size = io::copy(&mut content, &mut io::sink()).map_err(|e| invalid(format!("is truncated or damaged: {e}")))?;
            found = content.digest();
        }
        if layer.size > MAX_LAYER_BYTES {
            return Err(invalid(format!("has more than the {MAX_LAYER_BYTES} bytes that are allowed")));
        }
        if found == digest { Ok(layer) } else { Err(invalid(format!("is damaged: it has the digest {found} instead of {digest}"))) }
    }
}

// The order of these fields is part of every pushed image's digest.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OciManifest {
    schema_version: u8,
    media_type: &'static str,
    config: Descriptor,
    layers: Vec<Descriptor>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    media_type: &'static str,
    digest: Digest,
    size: u64,
}

impl PortableImage {
    /// Reads the selected image. Blocks on disk I/O.
    ///
    /// # Errors
    /// If the source is damaged, or the selection does not match exactly one image.
    pub fn read(files: &ImageFiles, selection: Selection<'_>) -> Result<Self, ReadImageError> {
        let Candidate { names, platform, config, layers, wasm_modules } = candidates::select(files, selection)?;
        let (architecture, (config_type, layer_type)) = match (&wasm_modules, platform.architecture) {
            (Some(_), _) => (WASM.to_owned(), (WASM_CONFIG_TYPE, WASM_LAYER_TYPE)),
            (None, named) if !named.is_empty() => (named, (CONFIG_TYPE, LAYER_TYPE)),
            // Nodes run an image that names no architecture.
            (None, _) => (selection.architectures.first().map_or("amd64", String::as_str).to_owned(), (CONFIG_TYPE, LAYER_TYPE)),
        };
        let ids = match wasm_modules {
            Some(ids) => ids,
            None => {
                let parsed = config::parse(&config, &Platform { architecture: architecture.clone() }, layers.len());
                parsed.map_err(|e| ReadImageError::Invalid(e.to_string()))?.1
            }
        };
        let layers = layers.iter().zip(ids).map(|(file, id)| PortableLayer::find(files, file, id)).collect::<Result<Vec<_>, _>>()?;
        let manifest = manifest_of(&config, &layers, (config_type, layer_type))?;
        Ok(Self { name: names.into_iter().next(), architecture, manifest, config, layers })
    }
}

fn manifest_of(config: &[u8], layers: &[PortableLayer], (config_type, layer_type): (&'static str, &'static str)) -> io::Result<Vec<u8>> {
    Ok(serde_json::to_vec(&OciManifest {
        schema_version: 2,
        media_type: MANIFEST_TYPE,
        config: Descriptor { media_type: config_type, digest: Digest::of(config), size: config.len() as u64 },
        layers: layers.iter().map(|layer| Descriptor { media_type: layer_type, digest: layer.digest, size: layer.size }).collect(),
    })?)
}
