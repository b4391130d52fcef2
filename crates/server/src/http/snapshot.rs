//! Snapshot endpoints: save, restore, status, and recovery from the backup repository.

use super::{
    Ctx, proxy,
    reply::{Failure, Reply},
};
use crate::core::{
    Server,
    backup::{self, Backup, RecoverError, RestoreError, SaveError},
};
use axum::{
    body::Body,
    http::{HeaderName, HeaderValue, Method, StatusCode, header},
    response::Response,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use floe_api::{DIGEST_HEADER, recovery::RecoveryRequest, snapshot_status::SnapshotTargetStatus, types::SnapshotRestoreResponse};
use floe_s3::Content;
use floe_state::State;
use std::{io::Read, time::Duration};

const CHUNK_BYTES: usize = 1 << 20;
/// How long a restore response waits for the snapshot's root keys to be decrypted.
const DECRYPT_TIMEOUT: Duration = Duration::from_secs(3);

/// The status of scheduled snapshots, which only the leader knows.
pub(super) async fn status(ctx: &Ctx) -> Result<Reply, Failure> {
    let server = ctx.server()?;
    let raft = server.consensus().status();
    if raft.leader.is_none_or(|leader| leader.id != raft.id) {
        return proxy::to_leader(ctx, Method::GET, "/v1/operator/snapshot/status").await.map(Reply::Raw);
    }
    let targets = server.snapshots().into_iter().map(|(target, status)| SnapshotTargetStatus {
        target: target.to_owned(),
        last_snapshot_time: status.last,
        retained: status.retained as u64,
        error: status.error,
    });
    Reply::plain(&targets.collect::<Vec<_>>())
}

/// Returns the state as an archive: with every acknowledged write, or from this server's local state if the query has `stale`.
pub(super) async fn save(ctx: &Ctx) -> Result<Reply, Failure> {
    let is_stale = ctx.query.flag("stale").map_err(Failure::bad)?;
    let Backup { archive, index } = backup::save(ctx.server()?, is_stale).await.map_err(save_failure)?;
    let Content { size, sha256, mut reader } = archive;
    let chunks = std::iter::from_fn(move || {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let read = super::page::run_blocking(|| (&mut reader).take(CHUNK_BYTES as u64).read_to_end(&mut chunk));
        read.map(|length| (length > 0).then_some(chunk)).transpose()
    });
    let digest = format!("sha-256={}", STANDARD.encode(sha256));
    let mut response = Response::new(Body::from_stream(futures::stream::iter(chunks)));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_LENGTH, size.into());
    // The archive is already compressed, and the router exempts this content type from compression.
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    let digest = HeaderValue::from_str(&digest).map_err(Failure::internal)?;
    headers.insert(HeaderName::from_static(DIGEST_HEADER), digest);
    ctx.meta(index)?.write(headers);
    Ok(Reply::Raw(response))
}

fn save_failure(error: SaveError) -> Failure {
    let status = match error {
        SaveError::Stopping => StatusCode::SERVICE_UNAVAILABLE,
        SaveError::Read(_) | SaveError::NoCluster | SaveError::Archive(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    Failure::text(status, error.to_string())
}

/// Replaces the state with an archive's. An archive that is redacted or from another cluster needs `force`, unless nothing would be lost.
pub(super) async fn restore(ctx: &Ctx) -> Result<Reply, Failure> {
    let flag = |name| ctx.query.flag(name).map_err(Failure::bad);
    let options = backup::RestoreOptions { force: flag("force")?, revives_tokens: flag("revive_tokens")? };
    let server = ctx.server()?;
    // Ignore a failed read: without a leader, the restore below fails too and reports its own error.
    let before = server.consensus().linearizable().await.unwrap_or_else(|_| server.view());
    let restored = backup::restore(server.consensus(), ctx.body.clone(), options).await.map_err(restore_failure)?;
    let warnings = warnings_after_restore(server, &before).await.join("\n");
    let response = SnapshotRestoreResponse { content_digest: restored.digest.to_string(), index: restored.index, warnings };
    Reply::written(&response, restored.index)
}

pub(super) async fn recovery_status(ctx: &Ctx) -> Result<Reply, Failure> {
    Reply::plain(&backup::recovery_status(ctx.server()?).await.map_err(recovery_failure)?)
}

pub(super) async fn recover(ctx: &Ctx) -> Result<Reply, Failure> {
    let (server, request) = (ctx.server()?, ctx.decode::<RecoveryRequest>()?.value);
    if request.keep_state && (request.force || !request.snapshot_id.is_empty()) {
        return Err(Failure::bad("KeepState restores nothing, so it cannot be combined with Force or SnapshotID"));
    }
    let before = server.view();
    let with_files = if request.keep_state { Vec::new() } else { super::volume_backups::marked_with_files(ctx, &before).await };
    let mut plan = backup::recover(server, &request, with_files).await.map_err(recovery_failure)?;
    if plan.snapshot.is_some() && !request.dry_run {
        let own = Some(plan.warnings).filter(|warning| !warning.is_empty());
        plan.warnings = own.into_iter().chain(warnings_after_restore(server, &before).await).collect::<Vec<_>>().join("\n");
    }
    Reply::plain(&plan)
}

fn recovery_failure(error: RecoverError) -> Failure {
    match error {
        RecoverError::Refused(message) => Failure::bad(message),
        RecoverError::Write(error) => (*error).into(),
        RecoverError::Restore(error) => restore_failure(*error),
        other => Failure::internal(floe_errors::chain(&other)),
    }
}

async fn warnings_after_restore(server: &Server, before: &State) -> Vec<String> {
    let tokens = backup::restored_tokens_warning(before, &server.view(), server.now());
    let keys = Some(undecryptable_keys_warning(server).await).filter(|warning| !warning.is_empty());
    let migrations = before.releases().filter(|release| release.is_running()).flat_map(|release| {
        let active = release.jobs.iter().filter(|job| job.is_migration() && job.status.is_active());
        active
            .map(|job| format!("the restore interrupts migration {:?} of app {:?}: check its data before you deploy", job.id, release.app))
    });
    keys.into_iter().chain(tokens).chain(migrations).collect()
}

/// Returns a warning about restored root keys that this server cannot decrypt; empty if there are none.
async fn undecryptable_keys_warning(server: &Server) -> String {
    // Ignore a timeout: a key that fails to decrypt later is reported in the log and in the server's health.
    let _ = tokio::time::timeout(DECRYPT_TIMEOUT, server.root_keys().wait_for_attempts(&server.view())).await;
    let mut undecryptable = server.root_keys().undecryptable();
    // Skip keys from before the restore, which may still be listed.
    undecryptable.retain(|id, _| server.view().root_key(id).is_some());
    undecryptable.iter().next().map_or_else(String::new, |(id, reason)| {
        format!(
            "{} root keys cannot be decrypted by this server, nor can the variables they encrypt; the first, {id}: {reason}",
            undecryptable.len()
        )
    })
}

fn restore_failure(error: RestoreError) -> Failure {
    match error {
        RestoreError::Unreadable(_) => Failure::bad(error),
        RestoreError::Write(error) => error.into(),
        RestoreError::Read(_) | RestoreError::NoCluster | RestoreError::UnexpectedOutcome(_) => Failure::internal(error),
        RestoreError::Stopping => Failure::text(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    }
}
