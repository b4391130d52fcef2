//! Reads closures and NAR archives from the Nix store of this machine or of a build host.

use super::{host::BuildHost, nix};
use crate::commands::upload::LocalBlob;
use anyhow::{Context, ensure};
use floe_model::upload::Blob;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
    path::Path,
    process::{Child, Command, Stdio},
    sync::Arc,
};

/// Store paths per command line. Over SSH they form one argument, which Linux limits to 128 KiB.
pub(super) const MAX_ARGUMENTS: usize = 400;

/// The Nix store that uploads are read from.
#[derive(Clone)]
pub(in crate::commands) enum Store {
    Local,
    Remote(Arc<BuildHost>),
}

impl Store {
    pub(in crate::commands) fn host(&self) -> Option<&BuildHost> {
        match self {
            Self::Local => None,
            Self::Remote(host) => Some(host),
        }
    }

    /// Returns a store that has all of `paths`, after fetching those that it lacked. A build host is not contacted just for local paths.
    pub(super) fn providing(&self, paths: &BTreeSet<String>) -> anyhow::Result<Self> {
        let Some(host) = self.host().filter(|host| host.is_connected() || !paths.iter().all(|path| is_local(path))) else {
            return fetch_missing(paths).map(|()| Self::Local);
        };
        host.connect()?;
        let missing = nix::run(&mut self.command(&["--check-validity", "--print-invalid"], paths))?;
        let (local, absent): (Vec<_>, Vec<_>) =
            paths.iter().filter(|path| missing.lines().any(|line| line == path.as_str())).partition(|path| is_local(path));
        if !local.is_empty() {
            host.receive(local)?;
        }
        if let Some(first) = absent.first() {
            let fetched = nix::run(&mut self.command(&["--realise"], &absent));
            fetched.with_context(|| format!("{first} is neither on this machine nor on {}, and was not fetched", host.name))?;
        }
        Ok(self.clone())
    }

    /// A `nix-store` command.
    fn command<'a>(&self, flags: &[&'a str], paths: impl IntoIterator<Item = &'a (impl AsRef<str> + 'a)>) -> Command {
        let arguments: Vec<&str> = flags.iter().copied().chain(paths.into_iter().map(AsRef::as_ref)).collect();
        match self {
            Self::Local => nix::store_command(&arguments),
            Self::Remote(host) => host.command(["nix-store"].into_iter().chain(arguments)),
        }
    }
}

fn is_local(path: &str) -> bool {
    Path::new(path).symlink_metadata().is_ok()
}

/// Has Nix fetch from its binary caches those of `paths` that are not in the local store.
fn fetch_missing(paths: &BTreeSet<String>) -> anyhow::Result<()> {
    let missing: Vec<&str> = paths.iter().map(String::as_str).filter(|path| !is_local(path)).collect();
    let Some(first) = missing.first() else { return Ok(()) };
    nix::run(nix::store_command(&["--realise"]).args(&missing)).map(drop).map_err(|error| {
        anyhow::anyhow!(
            "{first} is not in this machine's Nix store, and was not fetched: {error:#}\nBuild it here, or use floe job run, with which \
             the nodes fetch it from their binary caches"
        )
    })
}

/// The closure of `roots`, with the hash and size of each path's NAR.
pub(super) fn query(store: &Store, roots: &BTreeSet<String>) -> anyhow::Result<BTreeMap<String, Blob>> {
    let listing = nix::run(&mut store.command(&["--query", "--requisites"], roots))?;
    let mut closure = BTreeMap::new();
    for paths in listing.lines().collect::<Vec<_>>().chunks(MAX_ARGUMENTS) {
        let registrations = nix::run(&mut store.command(&["--dump-db"], paths))?;
        closure.extend(parse_registrations(&registrations).context("nix-store --dump-db printed an unknown format")?);
    }
    ensure!(roots.iter().all(|root| closure.contains_key(root)), "nix-store did not report all of the task's store paths");
    Ok(closure)
}

/// Parses the output of `nix-store --dump-db`. Each path has these lines: the path, the NAR's SHA-256 hash and size, the deriver, the number
/// of references, and the references.
fn parse_registrations(text: &str) -> Option<BTreeMap<String, Blob>> {
    let (mut lines, mut blobs) = (text.lines(), BTreeMap::new());
    while let Some(path) = lines.next() {
        let hash = lines.next()?.trim_start_matches("sha256:");
        let size = lines.next()?.parse().ok()?;
        for _ in 0..lines.nth(1)?.parse::<usize>().ok()? {
            lines.next()?;
        }
        if hash.len() != 64 || !hash.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }
        blobs.insert(path.to_owned(), Blob { digest: format!("sha256:{hash}"), size });
    }
    Some(blobs)
}

/// A store path's NAR, which is produced only if the uploader opens it.
pub(super) fn nar_blob(store: Store, path: String, blob: Blob) -> LocalBlob {
    let label = path.clone();
    let open = move || -> io::Result<Box<dyn Read + Send>> {
        let child = store.command(&["--dump"], [&path]).stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        Ok(Box::new(NarReader(child)))
    };
    LocalBlob { blob, label, open: Box::new(open) }
}

/// The output of `nix-store --dump`. It ends with an error if Nix fails.
struct NarReader(Child);

impl Read for NarReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.stdout.as_mut().map_or(Ok(0), |output| output.read(buffer))?;
        if count == 0 && !buffer.is_empty() {
            let status = self.0.wait()?;
            if !status.success() {
                return Err(io::Error::other(format!("nix-store --dump failed ({status})")));
            }
        }
        Ok(count)
    }
}

impl Drop for NarReader {
    fn drop(&mut self) {
        // Both fail only if the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn registrations_are_parsed() {
        let hash = "ab".repeat(32);
        let text = format!("/s/a\n{hash}\n712\n/s/a.drv\n2\n/s/a\n/s/b\n/s/b\n{hash}\n296\n\n0\n");
        let blob = |size| Blob { digest: format!("sha256:{hash}"), size };
        assert_eq!(parse_registrations(&text).unwrap(), [("/s/a".to_owned(), blob(712)), ("/s/b".to_owned(), blob(296))].into());
        for invalid in ["/s/a\n".to_owned(), format!("/s/a\n{hash}\n1\n\n1\n"), "/s/a\nsha256-AA=\n1\n\n0\n".to_owned()] {
            assert_eq!(parse_registrations(&invalid), None, "{invalid}");
        }
    }
}
