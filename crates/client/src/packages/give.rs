//! Serves the node's store to other nodes as a binary cache: narinfo files and NAR archives. Signing and signature checks are left to Nix;
//! this
//! module adds no trust.

use super::{Packages, answer_of};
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
pub(super) const ARCHIVES_AT_ONCE: usize = 8;
/// Maximum number of concurrent path lookups. Further requests wait.
pub(super) const LOOKUPS_AT_ONCE: usize = 4;
/// The chunk size for streaming an archive.
const PIECE_BYTES: usize = 64 << 10;
/// The length of a store path's hash part.
const HASH_CHARS: usize = 32;

type Pieces = BoxStream<'static, io::Result<Bytes>>;

impl Packages {
    /// Serves a binary cache file from this node's store.
    pub(crate) async fn give(&self, wanted: PackageFile, node: &NodeId) -> Result<Pieces, NodeError> {
        let (PackageFile::About(hash) | PackageFile::Archive(hash)) = &wanted;
        let (store, hash) = (PathBuf::from(&self.store), hash.clone());
        let missing = NodeError::NotFound(format!("{} has no path {hash}", self.store));
        // The permit is held until Nix has responded. Wait for it, because a rejection would suggest that the path is not here.
        let _turn = self.lookups.acquire().await.map_err(failed)?;
        let found = tokio::task::spawn_blocking(move || find(&store, &hash)).await;
        let path = found.map_err(failed)?.map_err(failed)?.ok_or(missing)?;
        match wanted {
            PackageFile::About(hash) => {
                let mut ask = Command::new(self.programs.join("nix"));
                ask.args(["--extra-experimental-features", "nix-command", "path-info", "--json"])
                    .args(json_format(&self.version))
                    .arg(&path);
                // A path that is being written or deleted exists on disk but is not valid.
                let known = answer_of(ask, |_| {}).await.map_err(|error| {
                    let error = floe_errors::chain(&error);
                    tracing::warn!(path = %path.display(), %error, "nix path-info failed; the path is not shared with other nodes");
                    NodeError::NotFound(error)
                })?;
                let about = about(&known, &path, &format!("nar/{node}/{hash}.nar"));
                let about = about
                    .ok_or_else(|| NodeError::Failed(format!("this node's nix returned no usable information for {}", path.display())))?;
                Ok(stream::iter([Ok(Bytes::from(about))]).boxed())
            }
            PackageFile::Archive(_) => self.archive(&path),
        }
    }

    fn archive(&self, path: &Path) -> Result<Pieces, NodeError> {
        let turn = self.archives.clone().try_acquire_owned();
        let turn = turn.map_err(|_| NodeError::Busy(format!("{ARCHIVES_AT_ONCE} paths of this store are being read already")))?;
        let mut dump = Command::new(self.programs.join("nix-store"));
        dump.arg("--dump").arg(path).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);
        let mut running = dump.spawn().map_err(failed)?;
        let output = running.stdout.take().ok_or_else(|| failed("no output"))?;
        let next = async |(mut running, mut output, turn): (tokio::process::Child, tokio::process::ChildStdout, _)| {
            let mut piece = Vec::with_capacity(PIECE_BYTES);
            let read = (&mut output).take(PIECE_BYTES as u64).read_to_end(&mut piece).await;
            let piece = match read {
                // The receiver must not mistake a partial archive for a complete one.
                Ok(0) if running.wait().await.is_ok_and(|status| status.success()) => return None,
                Ok(0) => Err(io::Error::other("nix did not read the path to its end")),
                Ok(_) => Ok(Bytes::from(piece)),
                Err(error) => Err(error),
            };
            Some((piece, (running, output, turn)))
        };
        // The receiver stops polling after an error.
        Ok(stream::unfold((running, output, turn), next).boxed())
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

fn failed(error: impl std::fmt::Display) -> NodeError {
    NodeError::Failed(format!("read the node's store: {error}"))
}

/// Finds the store path with this hash.
fn find(store: &Path, hash: &str) -> io::Result<Option<PathBuf>> {
    let is_hash = hash.len() == HASH_CHARS && hash.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    if !is_hash {
        return Ok(None);
    }
    let is_it = |name: &str| name.strip_prefix(hash).is_some_and(|rest| rest.starts_with('-') && !rest.ends_with(".lock"));
    for entry in fs::read_dir(store)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(is_it) {
            return Ok(Some(entry.path()));
        }
    }
    Ok(None)
}

/// Converts the output of `nix path-info --json` to a narinfo file. Depending on its version, Nix prints a list or a map.
fn about(known: &str, path: &Path, url: &str) -> Option<String> {
    let known: Value = serde_json::from_str(known).ok()?;
    let known = known.as_array().and_then(|list| list.first()).or_else(|| known.as_object()?.values().next())?;
    let text = |key: &str| known.get(key).and_then(Value::as_str);
    let name = |path: &str| path.rsplit('/').next().map(str::to_owned);
    let texts = |key: &str| known.get(key).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    let references: Vec<String> = texts("references").filter_map(name).collect();
    let mut lines = vec![
        format!("StorePath: {}", path.display()),
        format!("URL: {url}"),
        "Compression: none".to_owned(),
        format!("NarHash: {}", text("narHash")?),
        format!("NarSize: {}", known.get("narSize")?.as_u64()?),
        format!("References: {}", references.join(" ")),
    ];
    lines.extend(text("deriver").and_then(name).map(|deriver| format!("Deriver: {deriver}")));
    lines.extend(texts("signatures").map(|signature| format!("Sig: {signature}")));
    lines.extend(text("ca").map(|address| format!("CA: {address}")));
    Some(lines.join("\n") + "\n")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn what_nix_knows_is_said_as_caches_say_it() {
        let path = Path::new("/nix/store/a-x");
        let known = r#"{"path":"/nix/store/a-x","narHash":"sha256-AA=","narSize":7,"references":["/nix/store/b-y","/nix/store/a-x"],
                        "deriver":"/nix/store/d-x.drv","signatures":["k:1","l:2"],"ca":null,"valid":true}"#;
        let expected = "StorePath: /nix/store/a-x\nURL: nar/n/a.nar\nCompression: none\nNarHash: sha256-AA=\nNarSize: 7\nReferences: b-y a-x\n\
                        Deriver: d-x.drv\nSig: k:1\nSig: l:2\n";
        for known in [format!("[{known}]"), format!("{{\"/nix/store/a-x\":{known}}}")] {
            assert_eq!(about(&known, path, "nar/n/a.nar").unwrap(), expected);
        }
        for odd in ["", "[]", "{}", "{\"/nix/store/a-x\":null}", "[{\"narHash\":\"x\"}]"] {
            assert_eq!(about(odd, path, "u"), None, "{odd}");
        }
    }

    #[test]
    fn the_json_format_is_named_where_nix_knows_the_flag() {
        for (version, named) in
            [("2.8.0", false), ("2.32.4", false), ("2.33.0", true), ("2.34pre1", true), ("2.18.3-lix", false), ("2.91.1", false)]
        {
            assert_eq!(!json_format(version).is_empty(), named, "{version}");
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
