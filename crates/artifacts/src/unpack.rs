//! Extracts archives into an empty directory.
//!
//! Symlinks are created last, so no entry can be written through one to a path outside the directory. Checking for symlinks that point
//! outside is left to the consumer of the files, which must do so anyway.

use crate::{Limits, error::FetchError};
use bzip2::read::MultiBzDecoder;
use floe_images::{EntryKind, gunzip, read_tar, unzstd};
use floe_model::artifact::{ArchiveFormat, Compression};
use lzma_rust2::XzReader;
use std::{
    ffi::OsStr,
    fs::{self, File, OpenOptions, Permissions},
    io::{self, BufReader, Read, Write},
    os::unix::{
        ffi::OsStrExt,
        fs::{PermissionsExt, symlink},
    },
    path::{Path, PathBuf},
};

/// Maximum length of a symlink target, in bytes.
const MAX_LINK_BYTES: u64 = 4095;

/// Extraction state for one archive.
struct Extractor<'a> {
    root: &'a Path,
    limits: &'a Limits,
    files: u64,
    bytes: u64,
    links: Vec<(PathBuf, PathBuf)>,
}

/// Extracts an archive into the new directory `to`, or decompresses a single file to the path `to`.
pub(crate) fn unpack(archive: &Path, archive_format: ArchiveFormat, to: &Path, limits: &Limits) -> Result<(), FetchError> {
    let file = File::open(archive).map_err(FetchError::io("read the download"))?;
    let mut extractor = Extractor { root: to, limits, files: 0, bytes: 0, links: Vec::new() };
    let result = match archive_format {
        ArchiveFormat::Single(compression) => extractor.write(to, 0o644, &mut *decoder(file, compression)).map(drop),
        ArchiveFormat::Tar(compression) => extractor.tar(decoder(file, compression)),
        ArchiveFormat::Zip => extractor.zip(file),
        ArchiveFormat::File => Ok(()),
    };
    result.and_then(|()| extractor.create_symlinks()).map_err(FetchError::Archive)
}

fn decoder(file: File, compression: Compression) -> Box<dyn Read> {
    match compression {
        Compression::None => Box::new(BufReader::new(file)),
        Compression::Gzip => Box::new(gunzip(file)),
        Compression::Bzip2 => Box::new(MultiBzDecoder::new(file)),
        Compression::Xz => Box::new(XzReader::new(BufReader::new(file), true)),
        Compression::Zstd => Box::new(unzstd(file)),
    }
}

impl Extractor<'_> {
    fn tar(&mut self, archive: impl Read) -> Result<(), String> {
        fs::create_dir(self.root).map_err(|e| e.to_string())?;
        read_tar(archive, |entry| {
            let Some(path) = self.prepare_path(&entry.path)? else { return Ok(()) };
            match entry.kind {
                EntryKind::Dir => fs::create_dir_all(&path).map_err(|e| describe(&path, &e)),
                EntryKind::File => match self.write(&path, entry.mode, entry.content)? {
                    written if written == entry.size => Ok(()),
                    _ => Err("it was truncated".to_owned()),
                },
                EntryKind::Symlink => {
                    self.links.push((path, OsStr::from_bytes(&entry.link).into()));
                    Ok(())
                }
                EntryKind::HardLink => {
                    let Some(other) = self.prepare_path(&entry.link)? else { return Ok(()) };
                    fs::hard_link(other, &path).map_err(|e| describe(&path, &e))
                }
                // Skipped: tasks may not open devices, and a task that needs a FIFO creates it.
                EntryKind::Special => Ok(()),
            }
        })
    }

    fn zip(&mut self, file: File) -> Result<(), String> {
        fs::create_dir(self.root).map_err(|e| e.to_string())?;
        let mut archive = zip::ZipArchive::new(BufReader::new(file)).map_err(|e| e.to_string())?;
        for index in 0..archive.len() {
            let mut entry = archive.by_index(index).map_err(|e| e.to_string())?;
            let Some(path) = self.prepare_path(entry.name_raw())? else { continue };
            if entry.is_dir() {
                fs::create_dir_all(&path).map_err(|e| describe(&path, &e))?;
            } else if entry.is_symlink() {
                let mut target = Vec::new();
                entry.by_ref().take(MAX_LINK_BYTES).read_to_end(&mut target).map_err(|e| describe(&path, &e))?;
                self.links.push((path, OsStr::from_bytes(&target).into()));
            } else {
                self.write(&path, entry.unix_mode().unwrap_or(0o644), &mut entry)?;
            }
        }
        Ok(())
    }

    /// Resolves an entry's path and creates its parent directories; `None` for the root. Each call counts towards the file limit.
    fn prepare_path(&mut self, raw: &[u8]) -> Result<Option<PathBuf>, String> {
        self.files += 1;
        if self.files > self.limits.decompression_file_count_limit {
            let max = self.limits.decompression_file_count_limit;
            return Err(format!("it has more than {max} files, which is the node's client.artifact.decompression_file_count_limit"));
        }
        let mut path = self.root.to_owned();
        for part in raw.split(|b| *b == b'/').filter(|part| !matches!(*part, b"" | b".")) {
            if part == b".." {
                return Err(format!("the path {:?} escapes the archive", String::from_utf8_lossy(raw)));
            }
            path.push(OsStr::from_bytes(part));
        }
        if path == self.root {
            return Ok(None);
        }
        let parent = path.parent().unwrap_or(self.root);
        fs::create_dir_all(parent).map_err(|e| describe(parent, &e))?;
        Ok(Some(path))
    }

    /// Writes a file and returns its size.
    fn write(&mut self, path: &Path, mode: u32, content: &mut dyn Read) -> Result<u64, String> {
        let describe = |e: io::Error| describe(path, &e);
        // If an archive contains a path twice, the later entry wins.
        floe_os::remove_file(path).map_err(describe)?;
        let mut file = OpenOptions::new().write(true).create_new(true).open(path).map_err(describe)?;
        let (mut buffer, before) = (vec![0; 64 << 10], self.bytes);
        loop {
            let n = content.read(&mut buffer).map_err(describe)?;
            if n == 0 {
                break;
            }
            self.bytes = self.bytes.saturating_add(n as u64);
            if self.bytes > self.limits.decompression_size_limit {
                let max = self.limits.decompression_size_limit;
                return Err(format!("it unpacks to more than {max} bytes, which is the node's client.artifact.decompression_size_limit"));
            }
            file.write_all(buffer.get(..n).unwrap_or_default()).map_err(describe)?;
        }
        file.set_permissions(Permissions::from_mode(mode & 0o777)).map_err(describe)?;
        Ok(self.bytes - before)
    }

    fn create_symlinks(&mut self) -> Result<(), String> {
        self.links.drain(..).try_for_each(|(path, target)| symlink(target, &path).map_err(|e| describe(&path, &e)))
    }
}

/// Formats an I/O error with the last path component only.
fn describe(path: &Path, error: &io::Error) -> String {
    format!("{}: {error}", path.file_name().unwrap_or(path.as_os_str()).to_string_lossy())
}

#[cfg(test)]
#[path = "unpack_tests.rs"]
mod tests;
