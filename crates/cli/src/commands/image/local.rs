//! An image on this machine, which has been read and can be pushed.

use super::{
    name::ImageName,
    source::{Opened, Source},
};
use crate::args::image::Engine;
use crate::commands::program_format::{Format, parse_format};
use crate::commands::upload::{self, LocalBlob, Push, Pushed};
use crate::output::{self, Progress};
use anyhow::{Context, anyhow};
use floe_api::ApiClient;
use floe_images::{Digest, PortableImage, ReadImageError, Selection};
use floe_model::{
    container::{compose::FILES_ROOT, image_details::ImageDetails},
    upload::{Blob, UploadKind},
};
use serde_json::json;
use std::{
    fs,
    io::{Cursor, Read},
    path::{Path, PathBuf},
    process::Command,
};

/// Whether a push moves the image's tag to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tagging {
    Tagged,
    /// The image can be used only by its digest.
    Untagged,
}

/// An image that is ready to be pushed. It keeps its source open.
pub(crate) struct LocalImage {
    image: PortableImage,
    pub(super) name: Option<ImageName>,
    /// Describes the source in messages.
    pub(crate) label: String,
}

impl LocalImage {
    /// Reads an archive or a layout directory, or runs a `streamLayeredImage` script. `architectures` are the nodes', best first; if there
    /// are none, any is accepted.
    pub(crate) async fn from_path(path: &Path, architectures: &[String]) -> anyhow::Result<Self> {
        Self::read(Source::Path(path.to_owned()), None, None, architectures.to_vec()).await
    }

    /// As [`Self::from_path`], for the archive that `command` prints. `label` describes it in messages.
    pub(crate) async fn from_output(command: Command, label: String, architectures: &[String]) -> anyhow::Result<Self> {
        Self::read(Source::Output(Box::new(command), label), None, None, architectures.to_vec()).await
    }

    /// Reads an image from the first of the `engines` that has it.
    pub(crate) async fn from_engine(name: &str, engines: Vec<Engine>, architecture: &str) -> anyhow::Result<Self> {
        Self::read(Source::Engine(name.to_owned(), engines), None, None, vec![architecture.to_owned()]).await
    }

    /// Packs a file or directory for a mount's `files`.
    pub(crate) async fn from_files(path: PathBuf, excluded: Vec<PathBuf>) -> anyhow::Result<Self> {
        let label = path.display().to_string();
        Ok(Self {
            image: tokio::task::spawn_blocking(move || PortableImage::pack(&path, FILES_ROOT, &excluded)).await??,
            name: None,
            label,
        })
    }

    pub(crate) fn named(self, name: &str) -> anyhow::Result<Self> {
        Ok(Self { name: Some(ImageName::parse(name)?), ..self })
    }

    pub(crate) fn details(&self) -> anyhow::Result<ImageDetails> {
        ImageDetails::parse(self.reference(), &self.image.config).map_err(|reason| anyhow!(reason))
    }

    /// Reads the image called `selected`, or the only one, for the `requested` architecture or else for one of the `nodes`.
    pub(super) async fn read(
        source: Source,
        selected: Option<String>,
        requested: Option<String>,
        nodes: Vec<String>,
    ) -> anyhow::Result<Self> {
        let read = move || -> anyhow::Result<Self> {
            let Opened { files, label, reference } = source.open()?;
            let architectures = requested.as_ref().map_or(nodes.as_slice(), std::slice::from_ref);
            let image = PortableImage::read(&files, Selection { name: selected.as_deref(), architectures })
                .map_err(|error| explain(error, requested.as_deref(), &nodes))
                .with_context(|| format!("read the image in {label}"))?;
            // An OCI layout often records only a tag, which is no name.
            let reference = reference.or_else(|| image.name.clone().filter(|name| name.contains([':', '/'])));
            Ok(Self { name: reference.as_deref().and_then(ImageName::from_reference), image, label })
        };
        tokio::task::spawn_blocking(read).await.context("read the image")?
    }

    pub(crate) fn architecture(&self) -> &str {
        &self.image.architecture
    }

    fn name_or_fallback(&self) -> ImageName {
        self.name.clone().unwrap_or_else(ImageName::fallback)
    }

    /// The pinned reference, `images.floe/NAME:TAG@sha256:MANIFEST`.
    pub(crate) fn reference(&self) -> String {
        format!("{}@{}", self.name_or_fallback().reference(), Digest::of(&self.image.manifest))
    }

    /// Fails if all of its programs are for other architectures. A builder states the platform that it was asked for, whatever the base is.
    pub(super) async fn check_programs(&self) -> anyhow::Result<()> {
        let layers = self.image.layers.clone();
        let wanted = self.architecture().to_owned();
        let check = move || {
            let mut foreign = None;
            let mut is_native = |header| {
                let Some(Format::Elf(name)) = parse_format(header) else { return false };
                foreign = Some(name);
                name == wanted
            };
            for layer in layers {
                if layer.has_executable(&mut is_native)? {
                    return Ok(());
                }
            }
            let Some(name) = foreign else { return Ok(()) };
            anyhow::bail!(
                "its programs are for linux/{name}, not for linux/{wanted}, so nothing was deployed; check FROM and its --platform"
            )
        };
        tokio::task::spawn_blocking(check).await?
    }

    /// Writes an OCI layout, and returns the manifest's digest.
    pub(super) async fn write_layout(&self, directory: PathBuf) -> anyhow::Result<Digest> {
        let PortableImage { manifest, config, layers, .. } = &self.image;
        let digest = Digest::of(manifest);
        let blobs = directory.join("blobs/sha256");
        fs::create_dir_all(&blobs)?;
        let entry =
            json!({ "mediaType": "application/vnd.oci.image.manifest.v1+json", "digest": digest.to_string(), "size": manifest.len() });
        fs::write(directory.join("index.json"), json!({ "schemaVersion": 2, "manifests": [entry] }).to_string())?;
        fs::write(directory.join("oci-layout"), json!({ "imageLayoutVersion": "1.0.0" }).to_string())?;
        for content in [manifest, config] {
            fs::write(blobs.join(Digest::of(content).hex()), content)?;
        }
        for layer in layers.iter().cloned() {
            let mut file = fs::File::create(blobs.join(layer.digest.hex()))?;
            tokio::task::spawn_blocking(move || std::io::copy(&mut layer.open(), &mut file)).await??;
        }
        Ok(digest)
    }

    /// Pushes it without a tag, and says how much was sent.
    pub(crate) async fn send(&self, client: &ApiClient) -> anyhow::Result<()> {
        let mut progress = Progress::new();
        let pushed = self.push(client, Tagging::Untagged).await?;
        if pushed.sent_blobs > 0 {
            progress.done(&format!("{}: sent {}", output::one_line(&self.label), output::bytes(pushed.sent_bytes)));
        }
        Ok(())
    }

    /// Sends the blobs that the cluster lacks.
    pub(crate) async fn push(&self, client: &ApiClient, tagging: Tagging) -> anyhow::Result<Pushed> {
        let PortableImage { architecture, manifest, config, layers, .. } = &self.image;
        let content = config.clone();
        let mut blobs = vec![LocalBlob {
            blob: Blob { digest: Digest::of(config).to_string(), size: config.len() as u64 },
            label: "the configuration".to_owned(),
            open: Box::new(move || Ok(Box::new(Cursor::new(content.clone())) as Box<dyn Read + Send>)),
        }];
        for (number, layer) in (1..).zip(layers.iter().cloned()) {
            let blob = Blob { digest: layer.digest.to_string(), size: layer.size };
            blobs.push(LocalBlob { blob, label: format!("layer {number}"), open: Box::new(move || Ok(layer.open())) });
        }
        let name = self.name_or_fallback();
        let push = Push {
            kind: UploadKind::Image,
            name: name.repository.clone(),
            tag: (tagging == Tagging::Tagged).then(|| name.to_string()),
            // WebAssembly runs on any architecture.
            architecture: if architecture == "wasm" { String::new() } else { architecture.clone() },
            manifest: manifest.clone(),
            blobs,
        };
        upload::push(client, push).await
    }
}

/// Adds the next step to an error.
fn explain(error: ReadImageError, requested: Option<&str>, nodes: &[String]) -> anyhow::Error {
    let fix = |architecture: &str| format!("build or pull it with --platform linux/{architecture}");
    match (&error, requested, nodes.first()) {
        (ReadImageError::Platform(_), Some(requested), _) => anyhow!("{error}, not for linux/{requested}; {}", fix(requested)),
        (ReadImageError::Platform(_), None, Some(commonest)) => {
            anyhow!("{error}, but the cluster's nodes run linux/{}; {}", nodes.join(", linux/"), fix(commonest))
        }
        (ReadImageError::Platform(_), None, None) => anyhow!("{error}, but nodes run Linux; {}", fix("ARCHITECTURE")),
        (ReadImageError::Several(_), ..) => anyhow!("{error}; select one with docker-archive:PATH:NAME, oci:PATH:NAME or -platform"),
        _ => error.into(),
    }
}
