//! Ends a primary whose disk hangs. Patroni needs no disk to keep its key, so commits would wait for as long as the disk does.

use super::member::{Member, Servers};
use floe_api::rpc::{DatabaseReply, DatabaseRequest};
use floe_node::link::RESPONSE_TIMEOUT;
use std::{
    fs::File,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
    time::Duration,
};

const INTERVAL: Duration = Duration::from_secs(3);
/// No commit has been acknowledged for about this long either, and a failover costs a few seconds more.
const HUNG_AFTER: Duration = Duration::from_secs(12);
const RETRY: Duration = Duration::from_secs(1);

/// The file has no name, so no backup or standby gets it.
fn write(volume: &Path) -> io::Result<()> {
    let mut file = File::options().write(true).custom_flags(nix::libc::O_TMPFILE).mode(0o600).open(volume)?;
    file.write_all(&[0; 512])?;
    file.sync_data()
}

/// Runs until the future is dropped.
pub(super) async fn watch(member: &Member, servers: &Servers) {
    let Some(volume) = member.volume_path() else { return };
    loop {
        tokio::time::sleep(floe_os::until_tick(INTERVAL)).await;
        let path = volume.clone();
        // One write at a time, because each would block another thread.
        let mut written = floe_node::spawn_blocking(move || write(&path));
        let mut limit = HUNG_AFTER;
        let result = loop {
            match tokio::time::timeout(limit, &mut written).await {
                Ok(result) => break result,
                Err(_) if give_way(member, servers).await => return,
                Err(_) => limit = RETRY,
            }
        };
        // PostgreSQL ends by itself on a disk that fails.
        if let Err(error) = result.map_err(io::Error::other).flatten() {
            tracing::debug!(%error, "the probe of a database's disk failed");
        }
    }
}

/// Kills the task if its standbys can take over, and ends its session so that they need not wait for that.
async fn give_way(member: &Member, servers: &Servers) -> bool {
    if !matches!(servers.call(DatabaseRequest::CanFailOver, RETRY + RETRY).await, Ok(DatabaseReply::Flag(true))) {
        return false;
    }
    let Some(process) = member.process().await else { return false };
    tracing::warn!(alloc = %member.alloc().id, "killing a database's primary, because its disk has hung for {HUNG_AFTER:?}");
    let (servers, reason) =
        (servers.clone(), format!("Killing the primary, because its disk has hung for {} seconds", HUNG_AFTER.as_secs()));
    member.say(reason).await;
    // The caller is dropped when the task exits.
    floe_node::spawn(async move {
        floe_node::spawn_blocking(move || process.kill_all());
        tokio::time::sleep(RETRY).await;
        if let Err(error) = servers.call(DatabaseRequest::Leave, RESPONSE_TIMEOUT).await {
            tracing::warn!(error, "failed to end the session of a killed primary; it ends by its TTL");
        }
    });
    true
}
