//! `floe operator snapshot ...`: cluster backups as files.

use crate::{
    args::SnapshotSaveArgs,
    files::{read_bounded, write_atomic},
    output::{self, View, pairs, row, table},
};
use anyhow::{Context, bail};
use floe_api::ApiClient;
use floe_model::Timestamp;
use floe_pki::Fingerprint;
use floe_state::{
    archive::{self, Archive, ArchiveError, MAX_ARCHIVE_BYTES, Origin},
    content::TableSize,
    keyring::WrappedKey,
};
use futures::TryStreamExt;
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};
use tokio::signal::unix::{SignalKind, signal};

/// Saves a snapshot. The file appears only once it is complete, verified and on disk.
pub(in crate::commands) async fn save(client: &ApiClient, args: &SnapshotSaveArgs) -> anyhow::Result<View> {
    let path = args.file.clone().unwrap_or_else(default_name);
    check_overwrite(&path, args.overwrite)?;
    let mut chunks = Box::pin(client.save_snapshot().await?);
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.try_next().await? {
        if bytes.len() + chunk.len() > MAX_ARCHIVE_BYTES {
            bail!("the agent sent more than {MAX_ARCHIVE_BYTES} bytes, which exceeds the snapshot size limit");
        }
        bytes.extend_from_slice(&chunk);
    }
    let m = archive::verify_for_transfer(&bytes).context("the agent sent an invalid snapshot")?;
    let bytes = archive::envelope::content(&bytes)?;
    // Finish the write despite these signals, which would leave its temporary file behind.
    let _handled = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?);
    write_atomic(&path, bytes, args.overwrite)?;
    Ok(View::line(format!("Snapshot written to {}: index {}, {} bytes, content {}", path.display(), m.index, bytes.len(), m.digest)))
}

/// A timestamped file name in the current directory.
fn default_name() -> PathBuf {
    let seconds = Timestamp(output::now_nanos() / 1_000_000_000 * 1_000_000_000).to_string();
    PathBuf::from(format!("floe-{}.snap", seconds.replace(['-', ':'], "")))
}

fn check_overwrite(path: &Path, overwrite: bool) -> anyhow::Result<()> {
    if !overwrite && path.exists() {
        bail!("{} already exists; choose another name, or give -overwrite", path.display());
    }
    Ok(())
}

/// Decodes a snapshot and verifies its digest.
pub(super) fn decode_verified(bytes: &[u8]) -> Result<Archive, ArchiveError> {
    let archive = archive::decode(bytes)?;
    archive.check_digest().map(|()| archive)
}

/// Reads and verifies a snapshot file. Also returns its size in bytes.
fn read(path: &Path, decode: fn(&[u8]) -> Result<Archive, ArchiveError>) -> anyhow::Result<(Archive, usize)> {
    let bytes = read_bounded(path, MAX_ARCHIVE_BYTES).with_context(|| format!("read {}", path.display()))?;
    let archive = decode(&bytes).with_context(|| path.display().to_string())?;
    if archive.is_newer() {
        output::warning(&format!("only its checksum and metadata were read: its content needs floe {}", archive.metadata.floe_version));
    }
    Ok((archive, bytes.len()))
}

/// Replaces the cluster's state with a snapshot. The file is verified before it is sent.
pub(in crate::commands) async fn restore(client: &ApiClient, path: &Path, force: bool, revive_tokens: bool) -> anyhow::Result<ExitCode> {
    let bytes = read_bounded(path, MAX_ARCHIVE_BYTES).with_context(|| format!("read {}", path.display()))?;
    let metadata = archive::verify_for_transfer(&bytes).with_context(|| path.display().to_string())?;
    let restored = client.restore_snapshot(bytes, force, revive_tokens).await?;
    output::line(format!(
        "Restored the snapshot of {} (cluster {}, index {}): content {}, index {} now",
        output::timestamp(metadata.created.0),
        metadata.cluster_id,
        metadata.index,
        restored.content_digest,
        restored.index
    ));
    if !restored.warnings.is_empty() {
        output::warning(&restored.warnings);
    }
    Ok(ExitCode::SUCCESS)
}

/// A snapshot's metadata, tables and root keys.
pub(in crate::commands) fn inspect(path: &Path, json: bool) -> anyhow::Result<View> {
    let (archive, bytes) = read(path, archive::decode_if_known)?;
    let sizes = if archive.is_newer() { Vec::new() } else { archive.state.sizes() };
    if json {
        return View::json(&as_json(&archive, bytes, &sizes));
    }
    let m = &archive.metadata;
    let fields = pairs![
        ("Cluster ID", m.cluster_id),
        ("Created", output::time(m.created.0)),
        ("Index", m.index),
        ("Term", m.term),
        ("Version", m.floe_version),
        ("Cluster Version", m.cluster_version),
        ("Redacted", m.redacted),
        ("Size", format!("{bytes} bytes ({} before compression)", m.body_bytes)),
        ("Servers", m.servers.join(", ")),
        ("Content", m.digest),
        ("File", archive.file_digest),
    ];
    let tables = table(["Table", "Rows", "Bytes"], &sizes, |t| row![t.name, t.rows, t.bytes]);
    Ok(fields.then(tables.spaced()).then(root_keys(&archive)))
}

/// The root keys needed to recover from the snapshot, if any.
fn root_keys(archive: &Archive) -> View {
    let state = &archive.state;
    let view = table(["Root Key", "State", "Encrypts", "Decryptable with"], state.root_keys(), |key| {
        let ca_count = state.encrypted_cas().filter(|a| a.key.key == key.id).count();
        let encrypts = if ca_count > 0 { "the CA key" } else { "nothing" };
        let keks = key.wraps.iter().map(|wrap| wrap.kek.as_str()).collect::<Vec<_>>();
        row![key.id, key.state.name(), encrypts, keks.join(", ")]
    });
    view.spaced().when(state.root_keys().next().is_some())
}

fn root_key(key: &WrappedKey) -> serde_json::Value {
    let keks: Vec<&str> = key.wraps.iter().map(|wrap| wrap.kek.as_str()).collect();
    serde_json::json!({ "KeyID": key.id, "State": key.state.name(), "WrappedBy": keks })
}

fn as_json(archive: &Archive, bytes: usize, sizes: &[TableSize]) -> serde_json::Value {
    let m = &archive.metadata;
    let table = |t: &TableSize| serde_json::json!({ "Name": t.name, "Rows": t.rows, "Bytes": t.bytes });
    serde_json::json!({
        "ClusterID": m.cluster_id,
        "Created": m.created,
        "Index": m.index,
        "Term": m.term,
        "Version": m.floe_version,
        "ClusterVersion": m.cluster_version,
        "Redacted": m.redacted,
        "Servers": m.servers,
        "RootKeys": archive.state.root_keys().map(|key| root_key(key.as_ref())).collect::<Vec<_>>(),
        "SealedAuthorities": archive.state.encrypted_cas().map(|a| Fingerprint::of(&a.certificate).to_string()).collect::<Vec<_>>(),
        "Bytes": bytes,
        "BodyBytes": m.body_bytes,
        "ContentDigest": m.digest.to_string(),
        "FileDigest": archive.file_digest,
        "Tables": sizes.iter().map(table).collect::<Vec<_>>(),
    })
}

/// Verifies a snapshot's integrity.
pub(in crate::commands) fn verify(path: &Path) -> anyhow::Result<View> {
    let (archive, bytes) = read(path, archive::decode_if_known)?;
    let m = &archive.metadata;
    if !archive.is_newer() && !archive.has_same_digest() {
        output::warning(&format!(
            "its content digest differs in this build ({}): it was written by floe {}, and this is {}; the file is intact",
            archive.state.content_digest(),
            m.floe_version,
            crate::VERSION
        ));
    }
    if m.redacted {
        output::warning("it is redacted: suitable for inspection, not for restoring");
    }
    let rows: u64 = m.counts.values().sum();
    Ok(View::line(format!("{} is intact: index {}, {rows} rows, {bytes} bytes, content {}", path.display(), m.index, m.digest)))
}

/// Writes a copy of a snapshot without possible secrets.
pub(in crate::commands) fn redact(path: &Path, copy: &Path, overwrite: bool) -> anyhow::Result<View> {
    check_overwrite(copy, overwrite)?;
    let (archive, _) = read(path, decode_verified)?;
    let origin = Origin { redacted: true, ..archive.metadata.origin() };
    let bytes = archive::encode(&archive.state.redacted()?, origin)?;
    write_atomic(copy, &bytes, overwrite)?;
    Ok(View::line(format!("Redacted copy written to {}: {} bytes", copy.display(), bytes.len())))
}
