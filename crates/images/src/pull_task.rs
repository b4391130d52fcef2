//! The task that runs one pull: resolves the manifest, downloads the layers, and unpacks each on top of the previous ones.

use crate::{
    archive,
    config::{self, ImageConfig},
    digest::Digest,
    error::ImageError,
    fetch::{blocking, fetch},
    layout,
    limits::{MAX_CONFIG_BYTES, MAX_MANIFEST_BYTES, MAX_UNPACKED_BYTES},
    manifest::{self, Document, LayerFormat, Manifest},
    origin::Origin,
    pull::{Inner, Progress, PullRequest, PullState},
    reference::{Reference, Source, Version},
    registry::Repository,
    settings::Credentials,
    store::{ImageRecord, Layer, Pin, PinTarget, now_ms},
    unpack::{UnpackOptions, unpack},
    uploads::{PushedImage, Uploads},
};
use std::{collections::HashMap, fmt, io::Read, path::PathBuf, sync::Arc, time::Duration};
use tokio::sync::{Semaphore, watch};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

/// Maximum concurrent layer downloads per image.
const MAX_CONCURRENT_DOWNLOADS: usize = 3;
/// The space that a pull may need for each byte that it downloads: that byte, and what it typically unpacks to.
const SPACE_FACTOR: u64 = 4;
/// Maximum nesting depth of image indexes.
const MAX_INDEX_DEPTH: usize = 4;

/// A reader of a layer blob, and the blob's format.
type LayerSource = (Box<dyn Read + Send>, LayerFormat);

/// The digest of a layer as it is stored. That of its uncompressed archive is always checked.
#[derive(Clone, Copy)]
enum BlobDigest {
    Unknown,
    Claimed(Digest),
    /// The download has checked it.
    Verified(Digest),
}

fn open_file(path: PathBuf, format: LayerFormat) -> impl FnOnce(&str) -> Result<LayerSource, ImageError> {
    move |image| layout::open(image, &path).map(|file| (Box::new(file) as Box<dyn Read + Send>, format))
}

/// A running pull.
pub(crate) struct PullTask {
    pub(crate) inner: Arc<Inner>,
    pub(crate) name: String,
    pub(crate) key: String,
    pub(crate) stop: CancellationToken,
    pub(crate) state: watch::Sender<PullState>,
}

/// Computes a chain ID: the digest of a layer and all layers below it.
fn chain_id(parent: Option<Digest>, diff_id: Digest) -> Digest {
    parent.map_or(diff_id, |parent| Digest::of(format!("{parent} {diff_id}").as_bytes()))
}

/// Computes the chain IDs of an image's layers. A `scope` counts as a layer below all others.
fn chain_ids(scope: Option<Digest>, ids: &[Digest]) -> Vec<Digest> {
    ids.iter()
        .scan(scope, |parent, id| {
            let next = chain_id(*parent, *id);
            *parent = Some(next);
            Some(next)
        })
        .collect()
}

impl PullTask {
    /// Pulls the image until done or cancelled, and publishes the result.
    pub(crate) async fn run(self, request: PullRequest) {
        let stop = self.stop.clone();
        let outcome = match stop.run_until_cancelled(self.pull_with_room(request)).await {
            Some(outcome) => outcome,
            None => Err(ImageError::Cancelled { image: self.name.clone() }),
        };
        self.state.send_modify(|s| s.outcome = Some(outcome.map_err(Arc::new)));
    }

    /// If the disk fills up, removes the unused images and tries once more.
    async fn pull_with_room(&self, request: PullRequest) -> Result<(), ImageError> {
        match self.pull(request.clone()).await {
            Err(ImageError::Io { source, .. }) if source.kind() == std::io::ErrorKind::StorageFull => {
                self.inner.remove_unused(Duration::ZERO).await?;
                self.pull(request).await
            }
            outcome => outcome,
        }
    }

    /// Removes the unused images ahead of a download that may not fit, because a full disk would also harm the running tasks.
    async fn make_room(&self, origin: &Origin, manifest: &Manifest) -> Result<(), ImageError> {
        let store = &self.inner.store;
        let needed = self.state.borrow().progress.total_bytes.saturating_mul(SPACE_FACTOR);
        let disk = rustix::fs::statvfs(store.temp_dir()).map_err(|error| self.task_error(error))?;
        if needed > disk.f_bavail.saturating_mul(disk.f_frsize) {
            let _resumed: Vec<Pin> = manifest.layers.iter().map(|(blob, _)| store.pin(PinTarget::Blob(origin.file_id(blob)))).collect();
            self.inner.remove_unused(Duration::ZERO).await?;
        }
        Ok(())
    }

    async fn pull(&self, request: PullRequest) -> Result<(), ImageError> {
        match request.source {
            Source::Registry(reference) => match request.uploads {
                Some(uploads) => self.pull_pushed(&reference, uploads).await,
                None => self.try_sources(&reference, request.credentials.as_ref(), |repository| self.pull_repository(repository)).await,
            },
            Source::Layout { dir, tag } => self.pull_layout(dir, tag).await,
            Source::Archive { file } => self.pull_archive(file).await,
        }
    }

    async fn pull_pushed(&self, reference: &Reference, Uploads { namespace, reader }: Uploads) -> Result<(), ImageError> {
        let unusable = |reason: &str| ImageError::Unusable { image: self.name.clone(), reason: reason.to_owned() };
        let Version::Digest(digest) = reference.version else {
            return Err(unusable(
                "the reference has no digest; write the name without variables, push it with floe image push, and submit the job again",
            ));
        };
        let store = self.inner.store.clone();
        let scope = blocking(move || store.scope(&namespace)).await?;
        let image = PushedImage { name: self.name.clone(), reader, scope };
        let content = image.document(digest, "the manifest", MAX_MANIFEST_BYTES).await?;
        let parsed = manifest::parse(&content, &self.inner.platform).map_err(|e| ImageError::manifest(&self.name, &e))?;
        let Document::Image(manifest) = parsed else { return Err(unusable("it is an index; push the image of one platform")) };
        let config = image.document(manifest.config.digest, "the configuration", MAX_CONFIG_BYTES).await?;
        self.download_image(&Origin::Servers(Arc::new(image)), digest, &manifest, &config).await
    }

    /// Reads the configuration, and the digest of an image in a registry.
    pub(crate) async fn inspect(&self, source: Source) -> Result<(Option<Digest>, Vec<u8>), ImageError> {
        let (name, inner, stop) = (self.name.clone(), self.inner.clone(), self.stop.clone());
        match source {
            Source::Registry(reference) => {
                let (digest, manifest, config) = self.try_sources(&reference, None, |repository| self.read_documents(repository)).await?;
                self.config_of(&config, &manifest).map(|_| (Some(digest), config))
            }
            Source::Layout { dir, tag } => {
                blocking(move || Ok((None, layout::read(&name, &dir, tag.as_deref(), &inner.platform)?.2))).await
            }
            Source::Archive { file } => {
                blocking(move || Ok((None, archive::contents(&name, &file, &inner.store.temp_dir(), &stop)?.config))).await
            }
        }
    }

    /// Calls `read` for each mirror and then for the registry, until it succeeds.
    async fn try_sources<T, F: Future<Output = Result<T, ImageError>>>(
        &self,
        reference: &Reference,
        credentials: Option<&Credentials>,
        read: impl Fn(Arc<Repository>) -> F,
    ) -> Result<T, ImageError> {
        let mut last_error = None;
        for mut endpoint in self.inner.settings.endpoints(&reference.registry, credentials) {
            if endpoint.credentials.is_none() {
                let host = if endpoint.host() == "registry-1.docker.io" { "docker.io" } else { endpoint.host() };
                match self.inner.settings.docker_auth.credentials(host).await {
                    Ok(found) => endpoint.credentials = found,
                    Err(error) => tracing::warn!(image = %self.name, error, "failed to look up credentials; pulling without them"),
                }
            }
            if let Some(error) = last_error.replace(ImageError::Cancelled { image: self.name.clone() }) {
                tracing::warn!(image = %self.name, %error, "a mirror does not have the image; trying the next source");
            }
            let repository = Arc::new(Repository::open(self.inner.settings.clone(), endpoint, reference.clone())?);
            match read(repository).await {
                Ok(found) => return Ok(found),
                Err(error) => last_error = Some(error),
            }
        }
        Err(last_error.unwrap_or_else(|| ImageError::Cancelled { image: self.name.clone() }))
    }

    async fn pull_repository(&self, repository: Arc<Repository>) -> Result<(), ImageError> {
        let store = &self.inner.store;
        let cached = store.record(&self.key).filter(|record| record.layers.iter().all(|layer| store.has_layer(&layer.chain)));
        if let Some(cached) = cached
            && repository.current_digest().await? == Some(cached.digest)
        {
            return Ok(());
        }
        let (digest, manifest, config) = self.read_documents(repository.clone()).await?;
        self.download_image(&Origin::Registry(repository), digest, &manifest, &config).await
    }

    /// The image's digest, and its manifest and configuration for this platform.
    async fn read_documents(&self, repository: Arc<Repository>) -> Result<(Digest, Manifest, Vec<u8>), ImageError> {
        let (mut content, digest) = repository.manifest().await?;
        let mut manifest = None;
        for _ in 0..=MAX_INDEX_DEPTH {
            match manifest::parse(&content, &self.inner.platform).map_err(|e| ImageError::manifest(&self.name, &e))? {
                Document::Image(found) => {
                    manifest = Some(found);
                    break;
                }
                Document::Index(blob) => content = repository.manifest_of(&blob).await?,
            }
        }
        let too_deep =
            || ImageError::Unusable { image: self.name.clone(), reason: format!("more than {MAX_INDEX_DEPTH} nested image indexes") };
        let manifest = manifest.ok_or_else(too_deep)?;
        let config = repository.config(&manifest.config).await?;
        Ok((digest, manifest, config.into()))
    }

    /// Downloads and unpacks the layers that the store lacks, and records the image.
    async fn download_image(&self, origin: &Origin, digest: Digest, manifest: &Manifest, config: &[u8]) -> Result<(), ImageError> {
        let (config, ids) = self.config_of(config, manifest)?;
        let chain_ids = chain_ids(self.scope(origin.scope()), &ids);
        let pins: Vec<Pin> = chain_ids.iter().map(|c| self.inner.store.pin(PinTarget::Layer(*c))).collect();
        self.report_totals(manifest, &chain_ids);
        self.make_room(origin, manifest).await?;
        let mut downloads = self.start_downloads(origin, manifest, &chain_ids);
        let mut layers = Vec::new();
        for (i, ((blob, format), id)) in manifest.layers.iter().zip(&ids).enumerate() {
            let Some(chain) = chain_ids.get(i) else { break };
            // No download was started if the layer is already unpacked.
            let download = match downloads.remove(&i) {
                Some(download) => Some(download.await.map_err(|e| self.task_error(e))??),
                None => None,
            };
            let open = open_file(self.inner.store.blob_path(&origin.file_id(blob)), *format);
            let unpacked = self.unpack_layer(&mut layers, *chain, *id, BlobDigest::Verified(blob.digest), open).await;
            if let Some(download) = download.filter(|_| !matches!(unpacked, Err(ImageError::Cancelled { .. }))) {
                download.delete_blob();
            }
            unpacked?;
        }
        let saved = self.save_record(digest, config, layers).await;
        drop(pins);
        saved
    }

    /// Keeps layers with setuid bits apart from those that were unpacked without them.
    fn scope(&self, of_origin: Option<Digest>) -> Option<Digest> {
        let with_setuid = || Digest::of(format!("setuid {}", of_origin.map(|scope| scope.hex()).unwrap_or_default()).as_bytes());
        self.inner.settings.keep_setuid.then(with_setuid).or(of_origin)
    }

    fn task_error(&self, error: impl fmt::Display) -> ImageError {
        ImageError::Io { what: format!("pull image {}", self.name), source: std::io::Error::other(error.to_string()) }
    }

    /// Parses the configuration. WebAssembly modules need none.
    fn config_of(&self, content: &[u8], manifest: &Manifest) -> Result<(ImageConfig, Vec<Digest>), ImageError> {
        match manifest.wasm_modules() {
            Some(ids) => Ok((ImageConfig { is_wasm: true, ..ImageConfig::default() }, ids)),
            None => self.read_config(content, manifest.layers.len()),
        }
    }

    fn read_config(&self, content: &[u8], layers: usize) -> Result<(ImageConfig, Vec<Digest>), ImageError> {
        config::parse(content, &self.inner.platform, layers).map_err(|e| ImageError::config(&self.name, &e))
    }

    /// Publishes the total number of layers and of bytes to download.
    fn report_totals(&self, manifest: &Manifest, chain_ids: &[Digest]) {
        let missing = manifest.layers.iter().zip(chain_ids).filter(|(_, chain)| !self.inner.store.has_layer(chain));
        let total_bytes = missing.fold(0, |sum: u64, ((blob, _), _)| sum.saturating_add(blob.size));
        self.state.send_modify(|s| s.progress = Progress { total_layers: chain_ids.len(), total_bytes, ..Progress::default() });
    }

    /// Starts downloading the missing layers, a few at a time. Each task returns a pin that keeps its blob on disk.
    fn start_downloads(
        &self,
        origin: &Origin,
        manifest: &Manifest,
        chain_ids: &[Digest],
    ) -> HashMap<usize, AbortOnDropHandle<Result<Pin, ImageError>>> {
        let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_DOWNLOADS));
        let missing = manifest.layers.iter().zip(chain_ids).enumerate().filter(|(_, (_, chain))| !self.inner.store.has_layer(chain));
        missing
            .map(|(i, ((blob, _), _))| {
                let (inner, origin, blob, permits, state) =
                    (self.inner.clone(), origin.clone(), blob.clone(), permits.clone(), self.state.clone());
                let download = async move {
                    let _permit = permits.acquire_owned().await;
                    let file_id = origin.file_id(&blob);
                    let pin = inner.store.pin(PinTarget::Blob(file_id));
                    let _lock = inner.lock(format!("blob {file_id}")).await;
                    fetch(&inner.store, &origin, &blob, |bytes| state.send_modify(|s| s.progress.bytes += bytes)).await.map(|()| pin)
                };
                (i, AbortOnDropHandle::new(tokio::spawn(download)))
            })
            .collect()
    }

    /// Unpacks a layer on top of `layers`, unless it is already in the store.
    async fn unpack_layer(
        &self,
        layers: &mut Vec<Layer>,
        chain: Digest,
        diff_id: Digest,
        blob: BlobDigest,
        open: impl FnOnce(&str) -> Result<LayerSource, ImageError> + Send + 'static,
    ) -> Result<(), ImageError> {
        let used: u64 = layers.iter().map(|l| l.bytes).sum();
        let lowers: Vec<PathBuf> = layers.iter().map(|l| self.inner.store.layer_root(&l.chain)).collect();
        let lock = self.inner.lock(format!("layer {chain}")).await;
        let (store, name, stop) = (self.inner.store.clone(), self.name.clone(), self.stop.clone());
        let keep_setuid = self.inner.settings.keep_setuid;
        let (label, blob_digest) = match blob {
            BlobDigest::Unknown => (diff_id, None),
            BlobDigest::Claimed(digest) => (digest, Some(digest)),
            BlobDigest::Verified(digest) => (digest, None),
        };
        let work = move || {
            // Hold the lock until unpacking ends, even if the pull is cancelled.
            let _lock = lock;
            if let Some(bytes) = store.layer_bytes(&chain) {
                return Ok(bytes);
            }
            let dest = store.stage_layer(&chain)?;
            let budget = MAX_UNPACKED_BYTES.saturating_sub(used);
            let unpacked = open(&name).and_then(|(reader, format)| {
                let options =
                    UnpackOptions { dest: &dest, lowers: &lowers, format, diff_id, blob_digest, budget, keep_setuid, stop: &stop };
                unpack(reader, &options).map_err(|e| e.into_image_error(&name, label))
            });
            let finished = unpacked.and_then(|bytes| store.commit_layer(&chain, bytes).map(|()| bytes));
            if finished.is_err() {
                store.abort_layer(&chain);
            }
            finished
        };
        let bytes = tokio::task::spawn_blocking(work).await.map_err(|e| self.task_error(e))??;
        layers.push(Layer { chain, bytes });
        self.state.send_modify(|s| s.progress.layers += 1);
        Ok(())
    }

    async fn save_record(&self, digest: Digest, config: ImageConfig, layers: Vec<Layer>) -> Result<(), ImageError> {
        let record = ImageRecord { name: self.name.clone(), digest, config, layers, used_at_ms: now_ms() };
        let (store, key) = (self.inner.store.clone(), self.key.clone());
        blocking(move || store.put_record(&key, record)).await
    }

    async fn pull_layout(&self, dir: PathBuf, tag: Option<String>) -> Result<(), ImageError> {
        let (name, layout_dir, platform) = (self.name.clone(), dir.clone(), self.inner.platform.clone());
        let read = tokio::task::spawn_blocking(move || layout::read(&name, &layout_dir, tag.as_deref(), &platform)).await;
        let (manifest, digest, config) = read.map_err(|e| self.task_error(e))??;
        let (config, ids) = self.config_of(&config, &manifest)?;
        let chain_ids = chain_ids(self.scope(None), &ids);
        let _pins: Vec<Pin> = chain_ids.iter().map(|c| self.inner.store.pin(PinTarget::Layer(*c))).collect();
        let mut layers = Vec::new();
        for (((blob, format), id), chain) in manifest.layers.iter().zip(&ids).zip(&chain_ids) {
            let open = open_file(layout::blob_path(&dir, &blob.digest), *format);
            self.unpack_layer(&mut layers, *chain, *id, BlobDigest::Claimed(blob.digest), open).await?;
        }
        self.save_record(digest, config, layers).await
    }

    async fn pull_archive(&self, file: PathBuf) -> Result<(), ImageError> {
        let (name, temp_dir, stop) = (self.name.clone(), self.inner.store.temp_dir(), self.stop.clone());
        let read = tokio::task::spawn_blocking(move || archive::contents(&name, &file, &temp_dir, &stop)).await;
        let contents = read.map_err(|e| self.task_error(e))??;
        let digest = Digest::of(&contents.config);
        let (config, ids) = self.read_config(&contents.config, contents.layers.len())?;
        let chain_ids = chain_ids(self.scope(None), &ids);
        let _pins: Vec<Pin> = chain_ids.iter().map(|c| self.inner.store.pin(PinTarget::Layer(*c))).collect();
        let mut layers = Vec::new();
        for ((span, id), chain) in contents.layers.into_iter().zip(&ids).zip(&chain_ids) {
            self.unpack_layer(&mut layers, *chain, *id, BlobDigest::Unknown, move |image: &str| archive::layer(image, span)).await?;
        }
        self.save_record(digest, config, layers).await
    }
}
