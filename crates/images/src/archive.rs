//! `docker save` archives: a tar file with `manifest.json`, a configuration and the layers, which are tar files themselves.

use crate::{
    decompress::Decompressor,
    error::{ImageError, LayerError},
    layer,
    layout::open,
    limits::{MAX_CONFIG_BYTES, MAX_LAYERS, MAX_MANIFEST_BYTES, MAX_UNPACKED_BYTES},
    manifest::LayerFormat,
    tarball,
};
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufReader, Read},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
};
use tar::EntryType;
use tokio_util::sync::CancellationToken;

/// Maximum number of files in an archive: three per layer, plus a few.
const MAX_FILES: usize = 4096;
/// Number of bytes to decompress between cancellation checks.
const CHUNK_BYTES: u64 = 4 << 20;

/// The contents of an archive.
#[derive(Debug)]
pub(crate) struct Contents {
    /// The configuration of its only image.
    pub(crate) config: Vec<u8>,
    /// The byte ranges of the layers, lowest first.
    pub(crate) layers: Vec<Span>,
}

/// A reader of a byte range of the uncompressed archive.
#[derive(Clone, Debug)]
pub(crate) struct Span {
    file: Arc<File>,
    offset: u64,
    remaining: u64,
}

impl Span {
    pub(crate) fn whole(file: File) -> Self {
        Self { file: Arc::new(file), offset: 0, remaining: u64::MAX }
    }

    /// Like [`Span::whole`], for a file whose size is needed.
    pub(crate) fn of_file(file: File) -> io::Result<Self> {
        Ok(Self { remaining: file.metadata()?.len(), ..Self::whole(file) })
    }

    /// The number of unread bytes.
    pub(crate) fn size(&self) -> u64 {
        self.remaining
    }

    pub(crate) fn detect_format(&self) -> io::Result<LayerFormat> {
        let mut magic = Vec::new();
        self.clone().take(4).read_to_end(&mut magic)?;
        Ok(detect_format(&magic))
    }
}

impl Read for Span {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = buffer.len().min(usize::try_from(self.remaining).unwrap_or(usize::MAX));
        let n = self.file.read_at(buffer.split_at_mut(len).0, self.offset)?;
        self.offset += n as u64;
        self.remaining -= n as u64;
        Ok(n)
    }
}

/// An entry of `manifest.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RawManifest {
    pub(crate) config: String,
    pub(crate) layers: Vec<String>,
    #[serde(default)]
    pub(crate) repo_tags: Option<Vec<String>>,
}

/// Opens an archive for random access, because its layers may be in any order. A compressed archive is decompressed once, into an unnamed
/// file in `temp_dir`.
fn open_seekable(image: &str, path: &Path, temp_dir: &Path, stop: &CancellationToken) -> Result<Span, ImageError> {
    let failed = |source| ImageError::Io { what: format!("decompress {} into {}", path.display(), temp_dir.display()), source };
    let unusable = |reason: String| ImageError::Unusable { image: image.to_owned(), reason: format!("{}: {reason}", path.display()) };
    let archive = Span::whole(open(image, path)?);
    let mut reader = match archive.detect_format().map_err(failed)? {
        LayerFormat::Plain => return Ok(archive),
        format => Decompressor::new(archive, format),
    };
    let copy = tempfile::tempfile_in(temp_dir).map_err(failed)?;
    let (mut chunk, mut written) = (Vec::new(), 0);
    while written <= MAX_UNPACKED_BYTES {
        if stop.is_cancelled() {
            return Err(ImageError::Cancelled { image: image.to_owned() });
        }
        chunk.clear();
        if reader.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk).map_err(|e| unusable(LayerError::Corrupt(e).to_string()))? == 0 {
            return Ok(Span::whole(copy));
        }
        copy.write_all_at(&chunk, written).map_err(failed)?;
        written += chunk.len() as u64;
    }
    Err(unusable(LayerError::Bomb.to_string()))
}

/// Detects the compression from the magic bytes, because these archives record no layer media types.
pub(crate) fn detect_format(magic: &[u8]) -> LayerFormat {
    match magic {
        [0x1f, 0x8b, ..] => LayerFormat::Gzip,
        [0x28, 0xb5, 0x2f, 0xfd] => LayerFormat::Zstd,
        _ => LayerFormat::Plain,
    }
}

/// The files in an archive.
pub(crate) struct Members {
    links: BTreeMap<PathBuf, PathBuf>,
    spans: BTreeMap<PathBuf, Span>,
}

impl Members {
    /// Indexes an uncompressed archive.
    pub(crate) fn index(archive: &Span, stop: &CancellationToken) -> Result<Self, LayerError> {
        let (mut links, mut spans) = (BTreeMap::new(), BTreeMap::new());
        tarball::for_each(BufReader::with_capacity(64 << 10, archive.clone()), |item| {
            if stop.is_cancelled() {
                return Err(LayerError::Cancelled);
            }
            let entry_path = layer::path(&item.path)?;
            match item.kind {
                // A layer that occurs twice in an image is stored as a link to the first copy.
                EntryType::Symlink | EntryType::Link if links.len() < MAX_FILES => {
                    let base = if item.kind == EntryType::Symlink {
                        entry_path.parent().unwrap_or(Path::new("")).to_owned()
                    } else {
                        PathBuf::new()
                    };
                    links.insert(entry_path, resolve_link(&base, &String::from_utf8_lossy(&item.link)));
                }
                EntryType::Regular if spans.len() < MAX_FILES => {
                    spans.insert(entry_path, Span { offset: item.offset, remaining: item.size, ..archive.clone() });
                }
                EntryType::Regular | EntryType::Symlink | EntryType::Link => {
                    return Err(LayerError::Invalid(format!("it has more than {MAX_FILES} files")));
                }
                _ => {}
            }
            Ok(())
        })?;
        Ok(Self { links, spans })
    }

    /// The content of a file, or of a link's target.
    pub(crate) fn get(&self, path: &Path) -> Option<Span> {
        self.spans.get(self.links.get(path).map_or(path, PathBuf::as_path)).cloned()
    }
}

/// Indexes an archive and reads its manifest and configuration.
pub(crate) fn contents(image: &str, path: &Path, temp_dir: &Path, stop: &CancellationToken) -> Result<Contents, ImageError> {
    let unusable = |reason: String| ImageError::Unusable { image: image.to_owned(), reason };
    let archive = open_seekable(image, path, temp_dir, stop)?;
    let members = Members::index(&archive, stop).map_err(|error| match error {
        LayerError::Cancelled => ImageError::Cancelled { image: image.to_owned() },
        error => unusable(format!("{}: {error}", path.display())),
    })?;
    let limit = MAX_CONFIG_BYTES.max(MAX_MANIFEST_BYTES) as u64;
    let read_small = |name: &Path| -> Result<Option<Vec<u8>>, ImageError> {
        let Some(mut span) = members.get(name).filter(|span| span.remaining <= limit) else { return Ok(None) };
        let mut content = Vec::new();
        span.read_to_end(&mut content).map_err(|source| ImageError::Io { what: format!("read {}", path.display()), source })?;
        Ok(Some(content))
    };
    let manifest = read_small(Path::new("manifest.json"))?
        .ok_or_else(|| unusable("it has no manifest.json: create it with docker save".to_owned()))?;
    let images: Vec<RawManifest> =
        serde_json::from_slice(&manifest).map_err(|e| unusable(format!("its manifest.json cannot be read: {e}")))?;
    let [entry] = images.as_slice() else {
        return Err(unusable(format!("its archive holds {} images: save one", images.len())));
    };
    if entry.layers.len() > MAX_LAYERS {
        return Err(unusable(format!("it has {} layers, and at most {MAX_LAYERS} are allowed", entry.layers.len())));
    }
    let normalize = |name: &str| layer::path(name.as_bytes()).map_err(|e| unusable(e.to_string()));
    let config =
        read_small(&normalize(&entry.config)?)?.ok_or_else(|| unusable(format!("its configuration {} is missing", entry.config)))?;
    let span = |name: &String| members.get(&normalize(name)?).ok_or_else(|| unusable(format!("its layer {name} is missing")));
    let layers = entry.layers.iter().map(span).collect::<Result<_, _>>()?;
    Ok(Contents { config, layers })
}

/// Resolves a link target lexically, confined to the archive root.
fn resolve_link(base: &Path, target: &str) -> PathBuf {
    let mut path = if target.starts_with('/') { PathBuf::new() } else { base.to_owned() };
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(path.pop()),
            part => path.push(part),
        }
    }
    path
}

/// Returns a reader for one of the archive's layers, and the layer's compression.
pub(crate) fn layer(image: &str, span: Span) -> Result<(Box<dyn Read + Send>, LayerFormat), ImageError> {
    let format = span.detect_format().map_err(|source| ImageError::Io { what: format!("read a layer of {image}"), source })?;
    Ok((Box::new(span), format))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_compressed_archive_is_read_once_whatever_the_order_of_its_layers() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("image.tar.gz");
        let mut builder = tar::Builder::new(flate2::write::GzEncoder::new(File::create(&path).unwrap(), flate2::Compression::fast()));
        let manifest = r#"[{"Config":"config","Layers":["b","a","b"]}]"#;
        for (name, content) in [("a", "first"), ("b", "second"), ("config", "{}"), ("manifest.json", manifest)] {
            let mut header = tar::Header::new_gnu();
            header.set_metadata(&path.metadata().unwrap());
            header.set_size(content.len() as u64);
            builder.append_data(&mut header, name, content.as_bytes()).unwrap();
        }
        builder.into_inner().unwrap().finish().unwrap();
        let found = contents("image", &path, dir.path(), &CancellationToken::new()).unwrap();
        // Any further read of the archive would now fail.
        std::fs::write(&path, "").unwrap();
        let layers: Vec<_> = found.layers.into_iter().map(|span| io::read_to_string(layer("image", span).unwrap().0).unwrap()).collect();
        assert_eq!(layers, ["second", "first", "second"]);
        assert_eq!((found.config, dir.path().read_dir().unwrap().count()), (b"{}".to_vec(), 1));
    }

    #[test]
    fn link_targets_stay_inside_the_archive() {
        assert_eq!(resolve_link(Path::new("b"), "../a/layer.tar"), Path::new("a/layer.tar"));
        assert_eq!(resolve_link(Path::new("b"), "../../../etc/passwd"), Path::new("etc/passwd"));
        assert_eq!(resolve_link(Path::new("b"), "/a/./x"), Path::new("a/x"));
        assert_eq!(
            (detect_format(&[0x1f, 0x8b, 8, 0]), detect_format(&[0x28, 0xb5, 0x2f, 0xfd]), detect_format(b"")),
            (LayerFormat::Gzip, LayerFormat::Zstd, LayerFormat::Plain)
        );
    }
}
