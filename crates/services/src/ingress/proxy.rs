//! Access to Caddy's admin socket and storage. Caddy's user owns the directory and the agent is root, so symlinks are not followed and
//! nothing is written.

use super::IngressSettings;
use bytes::Bytes;
use floe_api::rpc::IngressCertificate;
use floe_catalog::caddy::{ADMIN_HOST, ADMIN_SOCKET};
use http_body_util::Full;
use hyper::{Request, header, http::request::Builder};
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::{
    fs::{self, File},
    io::{self, Read},
    os::fd::AsRawFd,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::net::UnixStream;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size read from a certificate, a key or a response.
const MAX_BYTES: u16 = 24 << 10;

/// The outer error means that Caddy is unreachable; the inner one that it rejected the request.
type Reply = Result<Result<(), String>, String>;

pub(super) struct Proxy {
    directory: PathBuf,
    storage: String,
}

fn digest(text: &str) -> String {
    hex::encode(Sha256::digest(text).split_at(8).0)
}

fn config_id(config: &Value) -> String {
    format!("floe-{}", digest(&config.to_string()))
}

/// Opens `path` beneath `root`. Returns the handle and a path to it that is valid while the handle is open.
fn resolve(root: &Path, path: impl AsRef<Path>) -> io::Result<(File, PathBuf)> {
    let how =
        OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS);
    let handle = File::from(openat2(File::open(root)?, path.as_ref(), how)?);
    let name = format!("/proc/self/fd/{}", handle.as_raw_fd()).into();
    Ok((handle, name))
}

/// Opens a regular file beneath `root`.
pub(super) fn open_file(root: &Path, path: impl AsRef<Path>) -> io::Result<File> {
    let (handle, name) = resolve(root, path)?;
    if handle.metadata()?.is_file() { File::open(name) } else { Err(io::Error::other("not a regular file")) }
}

fn read(root: &Path, path: PathBuf) -> Option<String> {
    io::read_to_string(open_file(root, path).ok()?.take(MAX_BYTES.into())).ok()
}

/// Whether a Caddy runs in this directory.
pub(crate) async fn is_running(directory: &Path) -> bool {
    let Ok((_handle, socket)) = resolve(directory, ADMIN_SOCKET) else { return false };
    UnixStream::connect(socket).await.is_ok()
}

impl Proxy {
    pub(super) fn new(settings: &IngressSettings) -> Self {
        // Use separate storage for each ACME directory, so that staging certificates are not mistaken for production ones.
        Self { directory: settings.directory.clone(), storage: format!("storage/{}", digest(&settings.proxy.acme_directory)) }
    }

    /// Caddy's storage, relative to its directory.
    pub(super) fn storage(&self) -> &str {
        &self.storage
    }

    /// The certificates that Caddy has obtained for these hosts. It keeps them in `certificates/ISSUER/HOST/`.
    pub(super) async fn stored_certificates(&self, hosts: Vec<String>) -> Vec<IngressCertificate> {
        let (root, base) = (self.directory.clone(), Path::new(&self.storage).join("certificates"));
        let scan = move || {
            let (_handle, name) = resolve(&root, &base).ok()?;
            let issuers: Vec<_> = fs::read_dir(name).ok()?.flatten().map(|entry| base.join(entry.file_name())).collect();
            let read_host = |host: String| {
                let name = host.replace('*', "wildcard_");
                let file = |issuer: &Path, extension| read(&root, issuer.join(&name).join(format!("{name}.{extension}")));
                let (certificate, key) = issuers.iter().find_map(|issuer| file(issuer, "crt").zip(file(issuer, "key")))?;
                Some(IngressCertificate { host, certificate, key, ..IngressCertificate::default() })
            };
            Some(hosts.into_iter().filter_map(read_host).collect())
        };
        floe_node::spawn_blocking(scan).await.ok().flatten().unwrap_or_default()
    }

    /// Converts a Caddyfile without loading it, which shows whether Caddy knows its directives.
    pub(super) async fn convert(&self, caddyfile: &str) -> Reply {
        self.call(Request::post("/adapt").header(header::CONTENT_TYPE, "text/caddyfile"), caddyfile.to_owned()).await
    }

    /// The `@id` that marks a configuration which uses this storage and has no certificate that is both managed and loaded.
    fn marker_id(&self) -> String {
        format!("floe-lists-{}", digest(&self.storage))
    }

    /// Whether Caddy's configuration came from [`Self::load`] or [`Self::reload`], with this storage.
    pub(super) async fn has_marked_config(&self) -> Result<bool, String> {
        self.has_id(&self.marker_id()).await
    }

    /// Whether an object of Caddy's configuration has this `@id`.
    async fn has_id(&self, id: &str) -> Result<bool, String> {
        Ok(self.call(Request::get(format!("/id/{id}")), String::new()).await?.is_ok())
    }

    /// Loads the configuration unless it is already active.
    pub(super) async fn load(&self, config: Value) -> Reply {
        if self.has_id(&config_id(&config)).await? { Ok(Ok(())) } else { self.reload(config).await }
    }

    /// Loads the configuration even if it is already active. After a rejected configuration, renewals resume only with such a reload.
    pub(super) async fn reload(&self, mut config: Value) -> Reply {
        for (object, id) in [("/storage", config_id(&config)), ("/logging", self.marker_id())] {
            config.pointer_mut(object).and_then(Value::as_object_mut).and_then(|fields| fields.insert("@id".to_owned(), id.into()));
        }
        self.reload_unmarked(config).await
    }

    /// Loads an intermediate configuration, without the `@id` markers.
    pub(super) async fn reload_unmarked(&self, config: Value) -> Reply {
        let request = Request::post("/load").header(header::CONTENT_TYPE, "application/json");
        self.call(request.header(header::CACHE_CONTROL, "must-revalidate"), config.to_string()).await
    }

    async fn call(&self, request: Builder, body: String) -> Reply {
        let exchange = async {
            let (_handle, socket) = resolve(&self.directory, ADMIN_SOCKET)?;
            let stream = UnixStream::connect(socket).await?;
            let request = request.header(header::HOST, ADMIN_HOST).body(Full::new(Bytes::from(body))).map_err(io::Error::other)?;
            let reply = floe_https::direct::http1(stream, request, |response| async {
                let (head, body) = response.into_parts();
                let text = floe_rpc::read_body(body, MAX_BYTES.into(), TIMEOUT).await?;
                io::Result::Ok(if head.status.is_success() { Ok(()) } else { Err(String::from_utf8_lossy(&text).trim().to_owned()) })
            });
            reply.await.map_err(io::Error::other)?
        };
        let outcome = tokio::time::timeout(TIMEOUT, exchange).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        outcome.map_err(|error| format!("cannot reach Caddy at {}: {error}; is it running?", self.directory.join(ADMIN_SOCKET).display()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn symlinks_in_caddy_dir_are_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("key"), "own").unwrap();
        std::os::unix::fs::symlink(dir.path().join("key"), dir.path().join("link")).unwrap();
        assert_eq!(["key", "link", "."].map(|name| read(dir.path(), name.into())), [Some("own".to_owned()), None, None]);
    }
}
