//! Packs a file or directory as an image with one layer. Its digest depends only on names, contents and modes.

use super::{CONFIG_TYPE, LAYER_TYPE, PortableImage, PortableLayer, manifest_of};
use crate::{archive::Span, decompress::HashingReader, manifest::LayerFormat};
use std::{
    fs::{self, File, Metadata},
    io::{self, BufWriter, Read, Seek},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};
use tar::{EntryType, Header};

/// The most content of one packed directory.
const MAX_BYTES: u64 = 1 << 30;
/// The most entries of one packed directory.
const MAX_ENTRIES: usize = 100_000;

impl PortableImage {
    /// The file beside a packed directory that lists its excluded paths, in JSON.
    pub const EXCLUDED_LIST: &str = "excluded.json";

    /// Packs `source` under the name `top`. Links in it stay links. Sockets, pipes, devices, `.git` and the relative paths in `excluded`
    /// are left out. Blocks on disk I/O.
    ///
    /// # Errors
    /// If it is too large, or a file cannot be read.
    pub fn pack(source: &Path, top: &str, excluded: &[PathBuf]) -> io::Result<Self> {
        let mut archive = tar::Builder::new(BufWriter::new(tempfile::tempfile()?));
        for (path, metadata) in list(source, excluded)? {
            let name: PathBuf = Path::new(top).iter().chain(path.strip_prefix(source).unwrap_or(&path)).collect();
            append(&mut archive, &path, &name, &metadata).map_err(|error| at(&path, error))?;
        }
        if !excluded.is_empty() {
            let (list, mut header) = (serde_json::to_vec(excluded)?, header(0o644));
            header.set_size(list.len() as u64);
            archive.append_data(&mut header, Self::EXCLUDED_LIST, list.as_slice())?;
        }
        let mut file = archive.into_inner()?.into_inner()?;
        file.rewind()?;
        let mut content = HashingReader::new(&file);
        let (size, digest) = (io::copy(&mut content, &mut io::sink())?, content.digest());
        let config = format!(r#"{{"os":"linux","rootfs":{{"type":"layers","diff_ids":["{digest}"]}}}}"#).into_bytes();
        let layers = vec![PortableLayer { digest, size, span: Span::of_file(file)?, format: LayerFormat::Plain }];
        Ok(Self {
            name: None,
            architecture: String::new(),
            manifest: manifest_of(&config, &layers, (CONFIG_TYPE, LAYER_TYPE))?,
            config,
            layers,
        })
    }
}

fn at(path: &Path, error: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("{}: {error}", path.display()))
}

fn list(source: &Path, excluded: &[PathBuf]) -> io::Result<Vec<(PathBuf, Metadata)>> {
    let (mut all, mut bytes) = (Vec::new(), 0_u64);
    let mut pending = vec![(source.to_owned(), source.metadata().map_err(|error| at(source, error))?)];
    while let Some((path, metadata)) = pending.pop() {
        for entry in metadata.is_dir().then(|| fs::read_dir(&path)).transpose().map_err(|error| at(&path, error))?.into_iter().flatten() {
            let path = entry?.path();
            if path.ends_with(".git") || excluded.iter().any(|rest| source.join(rest) == path) {
                continue;
            }
            if path.file_name().and_then(|name| name.to_str()).is_none_or(|name| name.starts_with(".wh.")) {
                return Err(at(&path, "a name must be UTF-8, and must not start with .wh."));
            }
            let found = path.symlink_metadata().map_err(|error| at(&path, error))?;
            pending.extend((found.is_dir() || found.is_file() || found.is_symlink()).then_some((path, found)));
        }
        bytes = bytes.saturating_add(if metadata.is_file() { metadata.len() } else { 0 });
        all.push((path, metadata));
        if bytes > MAX_BYTES || all.len() + pending.len() > MAX_ENTRIES {
            return Err(at(source, format!("it has more than {} GiB or {MAX_ENTRIES} files", MAX_BYTES >> 30)));
        }
    }
    all.sort_by(|(a, _), (b, _)| a.cmp(b));
    Ok(all)
}

fn header(mode: u32) -> Header {
    let mut header = Header::new_gnu();
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header
}

fn append(archive: &mut tar::Builder<BufWriter<File>>, path: &Path, name: &Path, metadata: &Metadata) -> io::Result<()> {
    let mut header = header(if metadata.is_symlink() { 0o777 } else { metadata.mode() & 0o1777 });
    header.set_size(if metadata.is_file() { metadata.len() } else { 0 });
    if metadata.is_symlink() {
        header.set_entry_type(EntryType::Symlink);
        return archive.append_link(&mut header, name, fs::read_link(path)?);
    } else if metadata.is_dir() {
        header.set_entry_type(EntryType::Directory);
        return archive.append_data(&mut header, name, io::empty());
    } else if !metadata.is_file() {
        return Err(io::Error::other("it is neither a file nor a directory"));
    }
    let mut content = File::open(path)?.take(metadata.len());
    archive.append_data(&mut header, name, &mut content)?;
    if content.limit() == 0 { Ok(()) } else { Err(io::Error::other("it changed while it was read")) }
}
