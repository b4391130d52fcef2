//! Fetches artifacts in sequence: downloads each, verifies its checksum, unpacks it and lays it out as the job's `mode` requires.

use crate::{Artifact, FetchMode, FetchRequest, Limits, Outcome, SHARED_DIR, digest, error::FetchError, git, http, unpack::unpack};
use floe_model::{
    StringMap,
    artifact::{self, ArchiveFormat, Checksum, Getter, Source},
};
use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    time::Duration,
};

/// Maximum size of a checksum file, in bytes.
const MAX_CHECKSUM_FILE_BYTES: u64 = 1 << 20;
/// The region used when an S3 URL does not name one.
const DEFAULT_REGION: &str = "us-east-1";

/// Fetches the artifacts into `dir`, stopping at the first failure. Each is named by its number and is either a file or a directory of
/// files.
pub async fn fetch(request: &FetchRequest, dir: &Path) -> Outcome {
    let mut outcome = Outcome::default();
    for artifact in &request.artifacts {
        match fetch_one(request, artifact, dir).await {
            Ok(()) => outcome.fetched.push(artifact.number),
            Err(error) => {
                outcome.failure = Some((artifact.number, error_message(&error)));
                break;
            }
        }
    }
    outcome
}

fn error_message(error: &FetchError) -> String {
    match std::error::Error::source(error) {
        Some(cause) if !error.to_string().contains(&cause.to_string()) => format!("{error}: {cause}"),
        _ => error.to_string(),
    }
}

async fn fetch_one(request: &FetchRequest, artifact: &Artifact, dir: &Path) -> Result<(), FetchError> {
    let source = artifact::parse(&artifact.source, &artifact.options)?;
    let (after, setting) = timeout_for(source.getter, &request.limits);
    let fetcher = Fetcher { request, artifact, source, dest: dir.join(artifact.number.to_string()) };
    let result = tokio::time::timeout(after, fetcher.run()).await.unwrap_or(Err(FetchError::TimedOut { after, setting }));
    if result.is_err() {
        // Delete the temporary files now. If they filled the disk, the helper could not write its outcome file.
        let _ = fs::remove_file(fetcher.download_path());
        let _ = fs::remove_dir_all(fetcher.unpack_path());
    }
    result
}

fn timeout_for(getter: Getter, limits: &Limits) -> (Duration, &'static str) {
    match getter {
        Getter::Http | Getter::File => (limits.http_read_timeout, "http_read_timeout"),
        Getter::S3 => (limits.s3_timeout, "s3_timeout"),
        Getter::Git => (limits.git_timeout, "git_timeout"),
    }
}

struct Fetcher<'a> {
    request: &'a FetchRequest,
    artifact: &'a Artifact,
    source: Source,
    /// The final path of the artifact.
    dest: PathBuf,
}

impl Fetcher<'_> {
    fn download_path(&self) -> PathBuf {
        self.dest.with_extension("download")
    }

    fn unpack_path(&self) -> PathBuf {
        self.dest.with_extension("unpacked")
    }

    async fn run(&self) -> Result<(), FetchError> {
        let (download_path, unpack_path) = (self.download_path(), self.unpack_path());
        if self.source.getter == Getter::Git {
            git::clone(&self.source, &unpack_path).await?;
            return self.install_dir(&unpack_path);
        }
        self.download_and_verify(&download_path).await?;
        let archive_format = self.source.archive_format()?;
        if archive_format == ArchiveFormat::File {
            return self.install_file(&download_path, &self.source.file_name());
        }
        let (limits, to) = (self.request.limits.clone(), unpack_path.clone());
        // Unpack on a blocking thread so that the timeout can still fire.
        let task = tokio::task::spawn_blocking(move || unpack(&download_path, archive_format, &to, &limits));
        task.await.map_err(|e| FetchError::Archive(e.to_string()))??;
        match archive_format {
            ArchiveFormat::Single(_) => self.install_file(&unpack_path, archive_format.unpacked_name(&self.source.file_name())),
            _ => self.install_dir(&unpack_path),
        }
    }

    async fn download_and_verify(&self, to: &Path) -> Result<(), FetchError> {
        let max_bytes = self.request.limits.http_max_size;
        let mut file = File::create_new(to).map_err(FetchError::io("make a file for the download"))?;
        if self.source.getter == Getter::File {
            copy(&resolve_host_path(&self.source.address, &self.request.folders)?, &mut file, max_bytes)?;
        } else {
            let client = http::client()?;
            http::download(&client, &self.source.address, &self.headers()?, &mut file, max_bytes).await?;
        }
        let checksum = match self.source.checksum()? {
            Some(Checksum::FileUrl(list)) => Some(self.lookup_checksum(&list).await?),
            other => other,
        };
        match checksum {
            Some(Checksum::Digest(algorithm, expected)) => digest::verify(to, algorithm, &expected),
            _ => Ok(()),
        }
    }

    /// Looks up the file's digest in the checksum file at `address`.
    async fn lookup_checksum(&self, address: &str) -> Result<Checksum, FetchError> {
        let mut checksums = Vec::new();
        http::download(&http::client()?, address, &StringMap::new(), &mut checksums, MAX_CHECKSUM_FILE_BYTES).await?;
        let name = self.source.file_name();
        let missing = || FetchError::Invalid(format!("the checksum list has no entry for {name:?}"));
        Checksum::find(&String::from_utf8_lossy(&checksums), &name).ok_or_else(missing)
    }

    fn headers(&self) -> Result<StringMap, FetchError> {
        let option = |name: &str| self.source.options.get(name).map_or("", String::as_str);
        let credentials = (option("aws_access_key_id"), option("aws_access_key_secret"), option("aws_access_token"));
        if self.source.getter != Getter::S3 || credentials.0.is_empty() {
            return Ok(self.artifact.headers.clone());
        }
        let region = Some(option("region")).filter(|r| !r.is_empty()).unwrap_or_else(|| region(&self.source.address));
        // Sign the normalized URL, exactly as it will be requested.
        let address = http::parse_url(&self.source.address)?;
        let signed = floe_s3::signed_get(address.as_str(), region, credentials);
        let signed = signed.map_err(|e| FetchError::Request { address: "sign the request".to_owned(), reason: e.to_string() })?;
        Ok(signed.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
    }

    fn install_file(&self, file: &Path, name: &str) -> Result<(), FetchError> {
        let failed = || FetchError::io("take the file");
        if !self.source.subdir.is_empty() {
            return Err(FetchError::Invalid(format!("it is one file, and has no directory {:?}", self.source.subdir)));
        }
        match self.artifact.shape {
            FetchMode::File => fs::rename(file, &self.dest).map_err(failed()),
            FetchMode::Folder => {
                Err(FetchError::Invalid("it is one file, but mode \"dir\" requires an archive or a repository".to_owned()))
            }
            FetchMode::Any if name.is_empty() => {
                Err(FetchError::Invalid("its URL has no file name: set the option filename, or mode \"file\"".to_owned()))
            }
            FetchMode::Any => fs::create_dir(&self.dest).and_then(|()| fs::rename(file, self.dest.join(name))).map_err(failed()),
        }
    }

    fn install_dir(&self, dir: &Path) -> Result<(), FetchError> {
        let failed = || FetchError::io("take the files");
        let subdir = dir.join(&self.source.subdir);
        if !subdir.is_dir() {
            return Err(FetchError::Invalid(format!("it has no directory {:?}", self.source.subdir)));
        }
        if self.artifact.shape != FetchMode::File {
            return fs::rename(subdir, &self.dest).map_err(failed());
        }
        let files: Vec<PathBuf> =
            fs::read_dir(&subdir).and_then(|entries| entries.map(|e| e.map(|e| e.path())).collect()).map_err(failed())?;
        match files.as_slice() {
            [file] if file.is_file() => fs::rename(file, &self.dest).map_err(failed()),
            _ => Err(FetchError::Invalid("mode \"file\" requires an archive with exactly one file".to_owned())),
        }
    }
}

/// Extracts the region from an AWS S3 URL.
fn region(address: &str) -> &str {
    let host = address.split("://").nth(1).and_then(|rest| rest.split('/').next()).unwrap_or_default();
    let Some(prefix) = host.strip_suffix(".amazonaws.com") else { return DEFAULT_REGION };
    let name = prefix.rsplit_once("s3-").or_else(|| prefix.rsplit_once("s3.")).map_or("", |(_, region)| region);
    if name.is_empty() { DEFAULT_REGION } else { name }
}

/// Maps a host path to its mount in the helper's container, refusing paths outside the allowed directories.
fn resolve_host_path(path: &str, dirs: &[String]) -> Result<PathBuf, FetchError> {
    let refused = || FetchError::Invalid(format!("{path} is not in an allowed directory (client.artifact.file_folders)"));
    let found = dirs.iter().enumerate().find_map(|(i, dir)| Some((i, Path::new(path).strip_prefix(dir).ok()?)));
    let (index, relative) = found.ok_or_else(refused)?;
    let root = Path::new(SHARED_DIR).join(index.to_string());
    let file = fs::canonicalize(root.join(relative)).map_err(FetchError::io("find the file"))?;
    if file.starts_with(&root) { Ok(file) } else { Err(refused()) }
}

fn copy(from: &Path, to: &mut File, max_bytes: u64) -> Result<(), FetchError> {
    let failed = || FetchError::io("read the file");
    let file = File::open(from).map_err(failed())?;
    if !file.metadata().map_err(failed())?.is_file() {
        return Err(FetchError::Invalid("not supported yet: directories of the node; pack it, or use a volume".to_owned()));
    }
    let copied = io::copy(&mut file.take(max_bytes.saturating_add(1)), to).map_err(failed())?;
    if copied > max_bytes { Err(FetchError::TooLarge(max_bytes)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn region_is_parsed_from_url() {
        for (address, want) in [
            ("https://s3.amazonaws.com/b/k", "us-east-1"),
            ("https://s3-eu-west-1.amazonaws.com/b/k", "eu-west-1"),
            ("https://s3.eu-west-1.amazonaws.com/b/k", "eu-west-1"),
            ("https://b.s3.eu-west-1.amazonaws.com/k", "eu-west-1"),
            ("https://b.s3.amazonaws.com/k", "us-east-1"),
            ("http://127.0.0.1:9000/b/k", "us-east-1"),
        ] {
            assert_eq!(region(address), want, "{address}");
        }
    }
}
