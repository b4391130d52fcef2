//! Parses image manifests and indexes, and selects the manifest for this node's platform.

use crate::{
    digest::Digest,
    limits::{MAX_LAYER_BYTES, MAX_LAYERS},
};
use serde::Deserialize;
use std::fmt;

/// The architecture name of WebAssembly modules.
pub(crate) const WASM: &str = "wasm";

/// The `Accept` header of manifest requests.
pub(crate) const ACCEPT: &str = "application/vnd.oci.image.index.v1+json, application/vnd.docker.distribution.manifest.list.v2+json, \
     application/vnd.oci.image.manifest.v1+json, application/vnd.docker.distribution.manifest.v2+json";

/// The annotation with an image's tag or, from some tools, its full reference.
const REF_NAME: &str = "org.opencontainers.image.ref.name";
/// The annotation in which Docker and containerd record an image's full reference.
const IMAGE_NAME: &str = "io.containerd.image.name";

/// A target platform, named as in OCI images.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Platform {
    /// `amd64`, `arm64` and so on.
    pub architecture: String,
}

impl Platform {
    /// Converts a kernel or compiler architecture name.
    pub fn of(machine: &str) -> Self {
        let architecture = match machine {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            "x86" | "i686" => "386",
            "powerpc64" | "ppc64le" => "ppc64le",
            other => other,
        };
        Self { architecture: architecture.to_owned() }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "linux/{}", self.architecture)
    }
}

/// A content descriptor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Blob {
    pub(crate) digest: Digest,
    /// Size in bytes.
    pub(crate) size: u64,
}

/// The encoding of a layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LayerFormat {
    Plain,
    Gzip,
    Zstd,
    /// A WebAssembly module instead of a tar archive.
    Wasm,
}

/// An image's configuration and layers, lowest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manifest {
    pub(crate) config: Blob,
    pub(crate) layers: Vec<(Blob, LayerFormat)>,
}

impl Manifest {
    /// The layer digests, if all layers are WebAssembly modules.
    pub(crate) fn wasm_modules(&self) -> Option<Vec<Digest>> {
        let are_modules = !self.layers.is_empty() && self.layers.iter().all(|(_, format)| *format == LayerFormat::Wasm);
        are_modules.then(|| self.layers.iter().map(|(blob, _)| blob.digest).collect())
    }
}

/// The document that an image reference resolves to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Document {
    Image(Manifest),
    /// An index, reduced to the descriptor of the manifest for this platform.
    Index(Blob),
}

/// A document that floe cannot use.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadManifest {
    #[error("its manifest cannot be read: {0}")]
    Unreadable(String),
    #[error("it uses an obsolete manifest format (schema 1): push it again with a newer tool")]
    Schema1,
    #[error("its manifest is an index and an image at once")]
    Ambiguous,
    #[error(
        "it is available for {found}, but this node needs {required}: build it for that platform, or add a constraint on \
         ${{attr.kernel.arch}}"
    )]
    NoPlatform { required: Platform, found: String },
    #[error("it has {0} layers, and at most {MAX_LAYERS} are allowed: build it with fewer steps")]
    TooManyLayers(usize),
    #[error("its layer {0} has media type {1:?}, which is not a container image layer")]
    LayerType(usize, String),
    #[error("its layer {0} has {1} bytes, and at most {MAX_LAYER_BYTES} are allowed")]
    LayerSize(usize, u64),
    #[error("{0}")]
    Digest(#[from] crate::digest::BadDigest),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawManifest {
    #[serde(default)]
    schema_version: u64,
    #[serde(default)]
    manifests: Option<Vec<RawIndexEntry>>,
    #[serde(default)]
    config: Option<RawDescriptor>,
    #[serde(default)]
    layers: Option<Vec<RawDescriptor>>,
    #[serde(default)]
    fs_layers: Option<serde::de::IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawDescriptor {
    #[serde(default)]
    media_type: String,
    digest: String,
    size: u64,
}

#[derive(Deserialize)]
struct RawIndexEntry {
    #[serde(flatten)]
    blob: RawDescriptor,
    #[serde(default)]
    platform: Option<RawPlatform>,
    #[serde(default)]
    annotations: std::collections::BTreeMap<String, String>,
}

#[derive(Deserialize, Default)]
struct RawPlatform {
    #[serde(default)]
    architecture: String,
    #[serde(default)]
    os: String,
    #[serde(default)]
    variant: String,
}

impl RawDescriptor {
    fn blob(&self) -> Result<Blob, BadManifest> {
        Ok(Blob { digest: self.digest.parse()?, size: self.size })
    }
}

/// Parses a manifest, or parses an index and selects the entry for `platform`.
pub(crate) fn parse(content: &[u8], platform: &Platform) -> Result<Document, BadManifest> {
    let raw: RawManifest = serde_json::from_slice(content).map_err(|e| BadManifest::Unreadable(e.to_string()))?;
    match (raw.manifests, raw.config, raw.layers) {
        _ if raw.schema_version == 1 || raw.fs_layers.is_some() => Err(BadManifest::Schema1),
        (Some(entries), None, None) => select_platform(&entries, platform).map(Document::Index),
        (None, Some(config), Some(layers)) => parse_image(&config, &layers).map(Document::Image),
        (Some(_), _, _) => Err(BadManifest::Ambiguous),
        _ => Err(BadManifest::Unreadable("it names neither layers nor manifests".to_owned())),
    }
}

/// Finds the tagged image, or the only one, in an image layout's index. The inner error lists the available names.
pub(crate) fn find_tag(content: &[u8], tag: Option<&str>) -> Result<Result<Blob, Vec<String>>, BadManifest> {
    let raw: RawManifest = serde_json::from_slice(content).map_err(|e| BadManifest::Unreadable(e.to_string()))?;
    let entries = raw.manifests.unwrap_or_default();
    let name = |e: &RawIndexEntry| e.annotations.get(REF_NAME).cloned().unwrap_or_default();
    let found = match (tag, entries.as_slice()) {
        (None, [only]) => Some(only),
        (None, _) => None,
        // Some tools store the full reference instead of the tag.
        (Some(tag), all) => all.iter().find(|e| name(e) == tag).or_else(|| all.iter().find(|e| name(e).ends_with(&format!(":{tag}")))),
    };
    match found {
        Some(entry) => entry.blob.blob().map(Ok),
        None => Ok(Err(entries.iter().map(name).collect())),
    }
}

/// An entry of an index.
pub(crate) struct IndexEntry {
    pub(crate) blob: Blob,
    /// Its full reference and its tag, as far as they are recorded.
    pub(crate) names: Vec<String>,
}

/// Lists the entries of an index, except for build attestations. `None` if the document is not an index.
pub(crate) fn index_entries(content: &[u8]) -> Result<Option<Vec<IndexEntry>>, BadManifest> {
    let raw: RawManifest = serde_json::from_slice(content).map_err(|e| BadManifest::Unreadable(e.to_string()))?;
    if raw.config.is_some() || raw.fs_layers.is_some() {
        return Ok(None);
    }
    let entry = |raw: &RawIndexEntry| {
        let names = [IMAGE_NAME, REF_NAME].iter().filter_map(|key| raw.annotations.get(*key).cloned()).collect();
        Ok(IndexEntry { blob: raw.blob.blob()?, names })
    };
    let images = raw.manifests.iter().flatten().filter(|e| e.platform.as_ref().is_none_or(|p| p.os != "unknown"));
    images.map(entry).collect::<Result<_, _>>().map(Some)
}

fn parse_image(config: &RawDescriptor, layers: &[RawDescriptor]) -> Result<Manifest, BadManifest> {
    if layers.len() > MAX_LAYERS {
        return Err(BadManifest::TooManyLayers(layers.len()));
    }
    let layer = |(i, raw): (usize, &RawDescriptor)| {
        let blob = raw.blob()?;
        if blob.size > MAX_LAYER_BYTES {
            return Err(BadManifest::LayerSize(i + 1, blob.size));
        }
        let format =
            layer_format(&raw.media_type).ok_or_else(|| BadManifest::LayerType(i + 1, raw.media_type.chars().take(100).collect()))?;
        Ok((blob, format))
    };
    Ok(Manifest { config: config.blob()?, layers: layers.iter().enumerate().map(layer).collect::<Result<_, _>>()? })
}

fn layer_format(media_type: &str) -> Option<LayerFormat> {
    match media_type {
        "application/vnd.oci.image.layer.v1.tar"
        | "application/vnd.oci.image.layer.nondistributable.v1.tar"
        | "application/vnd.docker.image.rootfs.diff.tar" => Some(LayerFormat::Plain),
        "application/vnd.oci.image.layer.v1.tar+gzip"
        | "application/vnd.oci.image.layer.nondistributable.v1.tar+gzip"
        | "application/vnd.docker.image.rootfs.diff.tar.gzip"
        | "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip" => Some(LayerFormat::Gzip),
        "application/vnd.oci.image.layer.v1.tar+zstd" | "application/vnd.docker.image.rootfs.diff.tar.zstd" => Some(LayerFormat::Zstd),
        "application/wasm" | "application/vnd.wasm.content.layer.v1+wasm" | "application/vnd.module.wasm.content.layer.v1+wasm" => {
            Some(LayerFormat::Wasm)
        }
        _ => None,
    }
}

/// Selects the entry for the platform: the one without a variant, otherwise the first with the baseline variant. If the index has a single
/// entry without a platform, that entry is used, and its configuration is checked later.
fn select_platform(entries: &[RawIndexEntry], required: &Platform) -> Result<Blob, BadManifest> {
    if let [RawIndexEntry { blob, platform: None, .. }] = entries {
        return blob.blob();
    }
    let is_baseline = |variant: &str| match required.architecture.as_str() {
        "amd64" => variant == "v1",
        "arm64" => variant == "v8",
        _ => false,
    };
    let matches = |e: &&RawIndexEntry, variant: &dyn Fn(&str) -> bool| {
        e.platform.as_ref().is_some_and(|p| p.os == "linux" && p.architecture == required.architecture && variant(&p.variant))
    };
    let found = entries.iter().find(|e| matches(e, &str::is_empty)).or_else(|| entries.iter().find(|e| matches(e, &is_baseline)));
    // WebAssembly runs on every platform.
    let found = found.or_else(|| entries.iter().find(|e| e.platform.as_ref().is_some_and(|p| p.architecture == WASM)));
    match found {
        Some(entry) => entry.blob.blob(),
        None => Err(BadManifest::NoPlatform { required: required.clone(), found: platforms(entries) }),
    }
}

fn platforms(entries: &[RawIndexEntry]) -> String {
    let named: Vec<String> = entries
        .iter()
        .filter_map(|e| e.platform.as_ref())
        .filter(|p| p.os != "unknown")
        .take(20)
        .map(|p| [p.os.as_str(), &p.architecture, &p.variant].iter().filter(|part| !part.is_empty()).copied().collect::<Vec<_>>().join("/"))
        .collect();
    if named.is_empty() { "no platform".to_owned() } else { named.join(", ") }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]
    use super::*;
    use serde_json::json;

    fn digest(n: u8) -> String {
        Digest::of(&[n]).to_string()
    }

    fn entry(n: u8, os: &str, architecture: &str, variant: &str) -> serde_json::Value {
        json!({ "digest": digest(n), "size": 1, "platform": { "os": os, "architecture": architecture, "variant": variant } })
    }

    fn select(entries: serde_json::Value) -> Result<Document, String> {
        let text = json!({ "schemaVersion": 2, "manifests": entries }).to_string();
        parse(text.as_bytes(), &Platform::of("x86_64")).map_err(|e| e.to_string())
    }

    fn index_entry(n: u8) -> Result<Document, String> {
        Ok(Document::Index(Blob { digest: Digest::of(&[n]), size: 1 }))
    }

    #[test]
    fn selects_the_entry_for_the_platform() {
        assert_eq!(select(json!([entry(1, "linux", "arm64", ""), entry(2, "linux", "amd64", "")])), index_entry(2));
        assert_eq!(select(json!([entry(1, "linux", "amd64", "v3"), entry(2, "linux", "amd64", "")])), index_entry(2));
        assert_eq!(select(json!([entry(1, "linux", "amd64", "v3"), entry(2, "linux", "amd64", "v1")])), index_entry(2));
        assert_eq!(select(json!([{ "digest": digest(1), "size": 1 }])), index_entry(1));
        assert_eq!(select(json!([entry(1, "wasip1", "wasm", ""), entry(2, "linux", "amd64", "")])), index_entry(2));
        assert_eq!(select(json!([entry(1, "linux", "arm64", ""), entry(2, "wasip1", "wasm", "")])), index_entry(2));
        let none = select(json!([entry(1, "windows", "amd64", ""), entry(2, "linux", "arm", "v7"), entry(3, "unknown", "unknown", "")]))
            .unwrap_err();
        assert!(none.contains("available for windows/amd64, linux/arm/v7, but this node needs linux/amd64"), "{none}");
        assert!(select(json!([entry(1, "linux", "amd64", "v3")])).unwrap_err().contains("linux/amd64/v3"));
        assert!(select(json!([])).unwrap_err().contains("no platform"));
    }

    fn image_of(layers: serde_json::Value) -> Result<Document, String> {
        let text = json!({ "schemaVersion": 2, "config": { "digest": digest(0), "size": 2 }, "layers": layers }).to_string();
        parse(text.as_bytes(), &Platform::of("x86_64")).map_err(|e| e.to_string())
    }

    #[test]
    fn layer_types_and_limits_are_checked() {
        let layer = |kind: &str, size: u64| json!({ "mediaType": kind, "digest": digest(1), "size": size });
        const GZIP: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
        let Ok(Document::Image(manifest)) = image_of(json!([
            layer(GZIP, 5),
            layer("application/vnd.oci.image.layer.v1.tar+zstd", MAX_LAYER_BYTES),
            layer("application/vnd.docker.image.rootfs.diff.tar", 7)
        ])) else {
            panic!("no image")
        };
        assert_eq!(manifest.layers.iter().map(|(_, p)| *p).collect::<Vec<_>>(), [LayerFormat::Gzip, LayerFormat::Zstd, LayerFormat::Plain]);
        assert!(image_of(json!([layer(GZIP, MAX_LAYER_BYTES + 1)])).unwrap_err().contains("layer 1 has"));
        assert!(image_of(json!([layer("application/json", 1)])).unwrap_err().contains("\"application/json\""));
        assert!(image_of(json!([{ "mediaType": GZIP, "digest": "sha512:00", "size": 1 }])).unwrap_err().contains("not a supported digest"));
        assert!(image_of(json!(vec![layer(GZIP, 1); MAX_LAYERS])).is_ok());
        assert!(image_of(json!(vec![layer(GZIP, 1); MAX_LAYERS + 1])).unwrap_err().contains("128 layers"));
    }

    #[test]
    fn invalid_documents_are_refused() {
        let error_of = |text: serde_json::Value| parse(text.to_string().as_bytes(), &Platform::of("x86_64")).unwrap_err().to_string();
        assert!(error_of(json!({ "schemaVersion": 1, "fsLayers": [] })).contains("schema 1"));
        assert!(error_of(json!({ "manifests": [], "layers": [] })).contains("at once"));
        assert!(error_of(json!({})).contains("neither"));
        assert!(error_of(json!([])).contains("cannot be read"));
    }

    #[test]
    fn finds_tags_in_a_layout_index() {
        let named =
            |n: u8, name: &str| json!({ "digest": digest(n), "size": 1, "annotations": { "org.opencontainers.image.ref.name": name } });
        let two = json!({ "manifests": [named(1, "v1"), named(2, "host/x:v2")] }).to_string();
        let found = |tag: Option<&str>| find_tag(two.as_bytes(), tag).unwrap().map(|b| b.digest);
        assert_eq!(found(Some("v1")), Ok(Digest::of(&[1])));
        assert_eq!(found(Some("v2")), Ok(Digest::of(&[2])));
        assert_eq!(found(Some("v3")), Err(vec!["v1".to_owned(), "host/x:v2".to_owned()]));
        assert!(found(None).is_err());
    }
}
