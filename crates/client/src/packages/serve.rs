//! Serves the node's store to other nodes as a binary cache: narinfo files and NAR archives. Signing and signature checks are left to Nix;
//! this module adds no trust.

use super::{Packages, run_nix};
use bytes::Bytes;
use floe_api::node::{NodeError, PackageFile};
use floe_model::NodeId;
use futures::stream::{self, BoxStream, StreamExt};
use serde_json::Value;
use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Stdio,
};
use tokio::{io::AsyncReadExt, process::Command};

/// Maximum number of archives streamed concurrently. Further requests get a busy error.
pub(super) const MAX_CONCURRENT_ARCHIVES: usize = 8;
/// Maximum number of concurrent path lookups. Further requests wait.
pub(super) const MAX_CONCURRENT_LOOKUPS: usize = 4;
/// The chunk size for streaming an archive.
const CHUNK_BYTES: usize = 64 << 10;
/// The length of a store path's hash part.
const HASH_CHARS: usize = 32;

type Chunks = BoxStream<'static, io::Result<Bytes>>;

impl Packages {
    /// Serves a binary cache file from this node's store.
    pub(crate) async fn serve(&self, file: PackageFile, node: &NodeId) -> Result<Chunks, NodeError> {
        let (PackageFile::About(hash) | PackageFile::Archive(hash)) = &file;
        let (store, hash) = (PathBuf::from(&self.store), hash.clone());
        let missing = NodeError::NotFound(format!("{} has no path {hash}", self.store));
        // The permit is held until Nix has responded. Wait for it, because a rejection would suggest that the path is not here.
        let _permit = self.lookup_permits.acquire().await.map_err(store_error)?;
        let found = floe_node::spawn_blocking(move || find(&store, &hash)).await;
        let path = found.map_err(store_error)?.map_err(store_error)?.ok_or(missing)?;
        match file {
            PackageFile::About(hash) => {
                let mut query = Command::new(self.bin_dir.join("nix"));
                query
                    .args(["--extra-experimental-features", "nix-command", "path-info", "--json"])
                    .args(json_format(&self.version))
                    .arg(&path);
                // Report a failure as not found: a path that is being written or deleted exists on disk but is not valid.
                let info = run_nix(query, |_| {}).await.map_err(|error| {
                    let error = floe_errors::chain(&error);
                    tracing::warn!(path = %path.display(), %error, "nix path-info failed; the path is not shared with other nodes");
                    NodeError::NotFound(error)
                })?;
                let narinfo = narinfo(&info, &path, &format!("nar/{node}/{hash}.nar"));
                let narinfo = narinfo
                    .ok_or_else(|| NodeError::Failed(format!("this node's nix returned no usable information for {}", path.display())))?;
                Ok(stream::iter([Ok(Bytes::from(narinfo))]).boxed())
            }
            PackageFile::Archive(_) => self.archive(&path),
        }
    }

    fn archive(&self, path: &Path) -> Result<Chunks, NodeError> {
        let permit = self.archive_permits.clone().try_acquire_owned();
        let permit =
            permit.map_err(|_| NodeError::Busy(format!("{MAX_CONCURRENT_ARCHIVES} paths of this store are being read already")))?;
        let mut dump = Command::new(self.bin_dir.join("nix-store"));
        dump.arg("--dump").arg(path).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);
        let mut child = dump.spawn().map_err(store_error)?;
        let output = child.stdout.take().ok_or_else(|| store_error("no output"))?;
        let next = async |(mut child, mut output, permit): (tokio::process::Child, tokio::process::ChildStdout, _)| {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            let read = (&mut output).take(CHUNK_BYTES as u64).read_to_end(&mut chunk).await;
            let chunk = match read {
                // End the stream cleanly only if Nix succeeded, so that the receiver cannot mistake a partial archive for a complete one.
                Ok(0) if child.wait().await.is_ok_and(|status| status.success()) => return None,
                Ok(0) => Err(io::Error::other("nix did not read the path to its end")),
                Ok(_) => Ok(Bytes::from(chunk)),
                Err(error) => Err(error),
            };
            Some((chunk, (child, output, permit)))
        };
        // The receiver stops polling after an error.
        Ok(stream::unfold((child, output, permit), next).boxed())
    }
}

/// Selects the format that [`narinfo`] reads. Nix 2.33 added the flag and deprecated `--json` without it; Lix, whose versions start at
/// 2.90, lacks it.
fn json_format(version: &str) -> &'static [&'static str] {
    let mut numbers = version.split(|c: char| !c.is_ascii_digit()).map(|number| number.parse::<u32>().unwrap_or(0));
    match (numbers.next(), numbers.next()) {
        (Some(2), Some(33..90)) | (Some(3..), _) => &["--json-format", "1"],
        _ => &[],
    }
}

fn store_error(error: impl std::fmt::Display) -> NodeError {
    NodeError::Failed(format!("read the node's store: {error}"))
}

/// Finds the store path with this hash.
fn find(store: &Path, hash: &str) -> io::Result<Option<PathBuf>> {
    let is_hash = hash.len() == HASH_CHARS && hash.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    if !is_hash {
        return Ok(None);
    }
    let is_match = |name: &str| name.strip_prefix(hash).is_some_and(|rest| rest.starts_with('-') && !rest.ends_with(".lock"));
    for entry in fs::read_dir(store)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(is_match) {
            return Ok(Some(entry.path()));
        }
    }
    Ok(None)
}

/// Converts the output of `nix path-info --json` to a narinfo file. Depending on its version, Nix prints a list or a map.
fn narinfo(info: &str, path: &Path, url: &str) -> Option<String> {
    let info: Value = serde_json::from_str(info).ok()?;
    let info = info.as_array().and_then(|list| list.first()).or_else(|| info.as_object()?.values().next())?;
    let string = |key: &str| info.get(key).and_then(Value::as_str);
    let name = |path: &str| path.rsplit('/').next().map(str::to_owned);
    let strings = |key: &str| info.get(key).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    let references: Vec<String> = strings("references").filter_map(name).collect();
    let mut lines = vec![
        format!("StorePath: {}", path.display()),
        format!("URL: {url}"),
        "Compression: none".to_owned(),
        format!("NarHash: {}", string("narHash")?),
        format!("NarSize: {}", info.get("narSize")?.as_u64()?),
        format!("References: {}", references.join(" ")),
    ];
    lines.extend(string("deriver").and_then(name).map(|deriver| format!("Deriver: {deriver}")));
    lines.extend(strings("signatures").map(|signature| format!("Sig: {signature}")));
    lines.extend(string("ca").map(|address| format!("CA: {address}")));
    Some(lines.join("\n") + "\n")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn path_info_is_converted_to_narinfo() {
        let path = Path::new("/nix/store/a-x");
        let info = r#"{"path":"/nix/store/a-x","narHash":"sha256-AA=","narSize":7,"references":["/nix/store/b-y","/nix/store/a-x"],
                        "deriver":"/nix/store/d-x.drv","signatures":["k:1","l:2"],"ca":null,"valid":true}"#;
        let expected = "StorePath: /nix/store/a-x\nURL: nar/n/a.nar\nCompression: none\nNarHash: sha256-AA=\nNarSize: 7\nReferences: b-y a-x\n\
                        Deriver: d-x.drv\nSig: k:1\nSig: l:2\n";
        for info in [format!("[{info}]"), format!("{{\"/nix/store/a-x\":{info}}}")] {
            assert_eq!(narinfo(&info, path, "nar/n/a.nar").unwrap(), expected);
        }
        for invalid in ["", "[]", "{}", "{\"/nix/store/a-x\":null}", "[{\"narHash\":\"x\"}]"] {
            assert_eq!(narinfo(invalid, path, "u"), None, "{invalid}");
        }
    }

    #[test]
    fn json_format_flag_is_passed_only_if_supported() {
        for (version, has_flag) in
            [("2.8.0", false), ("2.32.4", false), ("2.33.0", true), ("2.34pre1", true), ("2.18.3-lix", false), ("2.91.1", false)]
        {
            assert_eq!(!json_format(version).is_empty(), has_flag, "{version}");
        }
    }

    #[test]
    fn paths_are_found_by_their_hashes_alone() {
        let store = tempfile::tempdir().unwrap();
        let hash = "0123456789abcdfghijklmnpqrsvwxyz";
        for name in [format!("{hash}-x"), format!("{}-y.lock", hash.replace('0', "1")), ".links".to_owned()] {
            fs::write(store.path().join(name), "").unwrap();
        }
        assert_eq!(find(store.path(), hash).unwrap(), Some(store.path().join(format!("{hash}-x"))));
        for other in [&hash.replace('0', "1"), "", "../x", &hash[1..], &hash.to_uppercase()] {
            assert_eq!(find(store.path(), other).unwrap(), None, "{other}");
        }
    }
}
