//! Fetches artifacts in sequence: downloads each, verifies its checksum, unpacks it and lays it out as the job's `mode` requires.

use crate::{Artifact, Limits, Order, Outcome, SHARED, Shape, digest, error::FetchError, git, http, unpack::unpack};
use floe_model::{
    StringMap,
    artifact::{self, Checksum, Getter, Packing, Source},
};
use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    time::Duration,
};

/// Maximum size of a checksum file, in bytes.
const MAX_LIST_BYTES: u64 = 1 << 20;
/// The region used when an S3 URL does not name one.
const DEFAULT_REGION: &str = "us-east-1";

/// Fetches the artifacts into `dir`, stopping at the first failure. Each is named by its number and is either a file or a directory of
/// files.
pub async fn fetch(order: &Order, folder: &Path) -> Outcome {
    let mut outcome = Outcome::default();
    for wanted in &order.artifacts {
        match one(order, wanted, folder).await {
            Ok(()) => outcome.fetched.push(wanted.number),
            Err(error) => {
                outcome.failure = Some((wanted.number, told(&error)));
                break;
            }
        }
    }
    outcome
}

fn told(error: &FetchError) -> String {
    match std::error::Error::source(error) {
        Some(cause) if !error.to_string().contains(&cause.to_string()) => format!("{error}: {cause}"),
        _ => error.to_string(),
    }
}

async fn one(order: &Order, wanted: &Artifact, folder: &Path) -> Result<(), FetchError> {
    let source = artifact::parse(&wanted.source, &wanted.options)?;
    let (after, setting) = deadline(source.getter, &order.limits);
    let work = Work { order, wanted, source, at: folder.join(wanted.number.to_string()) };
    let result = tokio::time::timeout(after, work.run()).await.unwrap_or(Err(FetchError::TimedOut { after, setting }));
    if result.is_err() {
        // Free the space first: on a full disk the failure could not be reported otherwise.
        let _ = fs::remove_file(work.download());
        let _ = fs::remove_dir_all(work.unpacked());
    }
    result
}

fn deadline(getter: Getter, limits: &Limits) -> (Duration, &'static str) {
    match getter {
        Getter::Http | Getter::File => (limits.http_read_timeout, "http_read_timeout"),
        Getter::S3 => (limits.s3_timeout, "s3_timeout"),
        Getter::Git => (limits.git_timeout, "git_timeout"),
    }
}

struct Work<'a> {
    order: &'a Order,
    wanted: &'a Artifact,
    source: Source,
    /// The final path of the artifact.
    at: PathBuf,
}

impl Work<'_> {
    fn download(&self) -> PathBuf {
        self.at.with_extension("download")
    }

    fn unpacked(&self) -> PathBuf {
        self.at.with_extension("unpacked")
    }

    async fn run(&self) -> Result<(), FetchError> {
        let (download, unpacked) = (self.download(), self.unpacked());
        if self.source.getter == Getter::Git {
            git::clone(&self.source, &unpacked).await?;
            return self.take_folder(&unpacked);
        }
        self.fetch(&download).await?;
        let packing = self.source.packing()?;
        if packing == Packing::File {
            return self.take_file(&download, &self.source.file_name());
        }
        let (limits, to) = (self.order.limits.clone(), unpacked.clone());
        // Unpack on a blocking thread so that the timeout can still fire.
        let work = tokio::task::spawn_blocking(move || unpack(&download, packing, &to, &limits));
        work.await.map_err(|e| FetchError::Archive(e.to_string()))??;
        match packing {
            Packing::Single(_) => self.take_file(&unpacked, packing.unpacked_name(&self.source.file_name())),
            _ => self.take_folder(&unpacked),
        }
    }

    async fn fetch(&self, to: &Path) -> Result<(), FetchError> {
        let most = self.order.limits.http_max_size;
        let mut file = File::create_new(to).map_err(FetchError::io("make a file for the download"))?;
        if self.source.getter == Getter::File {
            copy(&shared(&self.source.address, &self.order.folders)?, &mut file, most)?;
        } else {
            let client = http::client()?;
            http::download(&client, &self.source.address, &self.headers()?, &mut file, most).await?;
        }
        let checksum = match self.source.checksum()? {
            Some(Checksum::Listed(list)) => Some(self.listed(&list).await?),
            other => other,
        };
        match checksum {
            Some(Checksum::Digest(algorithm, wanted)) => digest::check(to, algorithm, &wanted),
            _ => Ok(()),
        }
    }

    /// Looks up the file's digest in the checksum file at `address`.
    async fn listed(&self, address: &str) -> Result<Checksum, FetchError> {
        let mut list = Vec::new();
        http::download(&http::client()?, address, &StringMap::new(), &mut list, MAX_LIST_BYTES).await?;
        let name = self.source.file_name();
        let missing = || FetchError::Shape(format!("the checksum list has no entry for {name:?}"));
        Checksum::find(&String::from_utf8_lossy(&list), &name).ok_or_else(missing)
    }

    fn headers(&self) -> Result<StringMap, FetchError> {
        let option = |name: &str| self.source.options.get(name).map_or("", String::as_str);
        let keys = (option("aws_access_key_id"), option("aws_access_key_secret"), option("aws_access_token"));
        if self.source.getter != Getter::S3 || keys.0.is_empty() {
            return Ok(self.wanted.headers.clone());
        }
        let region = Some(option("region")).filter(|r| !r.is_empty()).unwrap_or_else(|| region(&self.source.address));
        // Sign the normalized URL, exactly as it will be requested.
        let address = http::address(&self.source.address)?;
        let signed = floe_s3::signed_get(address.as_str(), region, keys);
        let signed = signed.map_err(|e| FetchError::Call { address: "sign the request".to_owned(), why: e.to_string() })?;
        Ok(signed.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
    }

    fn take_file(&self, file: &Path, name: &str) -> Result<(), FetchError> {
        let failed = || FetchError::io("take the file");
        if !self.source.folder.is_empty() {
            return Err(FetchError::Shape(format!("it is one file, and has no directory {:?}", self.source.folder)));
        }
        match self.wanted.shape {
            Shape::File => fs::rename(file, &self.at).map_err(failed()),
            Shape::Folder => Err(FetchError::Shape("it is one file, but mode \"dir\" requires an archive or a repository".to_owned())),
            Shape::Any if name.is_empty() => {
                Err(FetchError::Shape("its URL has no file name: set the option filename, or mode \"file\"".to_owned()))
            }
            Shape::Any => fs::create_dir(&self.at).and_then(|()| fs::rename(file, self.at.join(name))).map_err(failed()),
        }
    }

    fn take_folder(&self, folder: &Path) -> Result<(), FetchError> {
        let failed = || FetchError::io("take the files");
        let wanted = folder.join(&self.source.folder);
        if !wanted.is_dir() {
            return Err(FetchError::Shape(format!("it has no directory {:?}", self.source.folder)));
        }
        if self.wanted.shape != Shape::File {
            return fs::rename(wanted, &self.at).map_err(failed());
        }
        let files: Vec<PathBuf> =
            fs::read_dir(&wanted).and_then(|entries| entries.map(|e| e.map(|e| e.path())).collect()).map_err(failed())?;
        match files.as_slice() {
            [file] if file.is_file() => fs::rename(file, &self.at).map_err(failed()),
            _ => Err(FetchError::Shape("mode \"file\" requires an archive with exactly one file".to_owned())),
        }
    }
}

/// Extracts the region from an AWS S3 URL.
fn region(address: &str) -> &str {
    let host = address.split("://").nth(1).and_then(|rest| rest.split('/').next()).unwrap_or_default();
    let Some(place) = host.strip_suffix(".amazonaws.com") else { return DEFAULT_REGION };
    let after = place.rsplit_once("s3-").or_else(|| place.rsplit_once("s3.")).map_or("", |(_, region)| region);
    if after.is_empty() { DEFAULT_REGION } else { after }
}

/// Maps a host path to its mount in the helper's container, refusing paths outside the allowed directories.
fn shared(path: &str, folders: &[String]) -> Result<PathBuf, FetchError> {
    let refused = || FetchError::Shape(format!("{path} is not in an allowed directory (client.artifact.file_folders)"));
    let found = folders.iter().enumerate().find_map(|(i, folder)| Some((i, Path::new(path).strip_prefix(folder).ok()?)));
    let (number, inside) = found.ok_or_else(refused)?;
    let root = Path::new(SHARED).join(number.to_string());
    let file = fs::canonicalize(root.join(inside)).map_err(FetchError::io("find the file"))?;
    if file.starts_with(&root) { Ok(file) } else { Err(refused()) }
}

fn copy(from: &Path, to: &mut File, most: u64) -> Result<(), FetchError> {
    let failed = || FetchError::io("read the file");
    let file = File::open(from).map_err(failed())?;
    if !file.metadata().map_err(failed())?.is_file() {
        return Err(FetchError::Shape("not supported yet: directories of the node; pack it, or use a volume".to_owned()));
    }
    let copied = io::copy(&mut file.take(most.saturating_add(1)), to).map_err(failed())?;
    if copied > most { Err(FetchError::TooLarge(most)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_of_addresses() {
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
