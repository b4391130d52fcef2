//! Watches the disk of the data directory: adjusts a server's reserve, and names what fills the disk.

use crate::disk_reserve::Reserve;
use anyhow::{Context, ensure};
use floe_client::Client;
use floe_model::StringMap;
use floe_problems::find::host::{LARGEST_PATHS, RESERVE_USED};
use floe_server::Server;
use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(1);
/// A file of the reserve that another program has deleted is replaced within this many intervals.
const ROUNDS_PER_FILE_CHECK: u64 = 10;
/// A scan reads every directory of the file system.
const SCAN_INTERVAL: Duration = Duration::from_secs(3_600);
const SCAN_TIMEOUT: Duration = Duration::from_secs(300);
/// The limit while a restart waits for it.
const LAST_SCAN_TIMEOUT: Duration = Duration::from_secs(10);
/// Just below the usage at which the disk becomes a problem.
const SCAN_PERCENT: u64 = 88;
const MAX_LISTED: usize = 4;

/// Runs until the future is dropped.
pub(crate) async fn monitor(data_dir: PathBuf, server: Option<Server>, client: Option<Client>) {
    let report = |name: &str, value: &str| {
        let facts = StringMap::from([(name.to_owned(), value.to_owned())]);
        server.iter().for_each(|server| server.set_host_health(facts.clone()));
        client.iter().for_each(|client| client.update_attributes(&facts));
    };
    let keep_reserve = async {
        let mut last = Ok(false);
        for round in (0_u64..).take_while(|_| server.is_some()) {
            let reserve = Reserve::new(&data_dir);
            // Only a full disk is urgent. Looking at the files may block, and so wakes another thread.
            if last != Ok(false) || round.is_multiple_of(ROUNDS_PER_FILE_CHECK) || !reserve.has_spare_space() {
                let adjusted = tokio::task::spawn_blocking(move || reserve.adjust()).await.context("run the check").flatten();
                let current = adjusted.map_err(|error| format!("{error:#}"));
                match &current {
                    _ if current == last => {}
                    Ok(is_used) => report(RESERVE_USED, if *is_used { "true" } else { "" }),
                    Err(error) => tracing::warn!(error, "failed to keep a reserve of disk space"),
                }
                last = current;
            }
            sleep(floe_os::until_tick(INTERVAL)).await;
        }
    };
    let scan = async {
        let mut scanned: Option<(Instant, u64)> = None;
        loop {
            if let Some(level) = [98, 93, SCAN_PERCENT].into_iter().find(|percent| size_if_above(&data_dir, *percent).is_some()) {
                if scanned.is_none_or(|(at, before)| level > before || at.elapsed() >= SCAN_INTERVAL) {
                    report(LARGEST_PATHS, &describe(&data_dir, SCAN_TIMEOUT).await.unwrap_or_default());
                    scanned = Some((Instant::now(), level));
                }
            } else if size_if_above(&data_dir, SCAN_PERCENT - 3).is_none() && scanned.take().is_some() {
                report(LARGEST_PATHS, "");
            }
            sleep(floe_os::until_tick(3 * INTERVAL)).await;
        }
    };
    tokio::join!(keep_reserve, scan);
}

/// Adds what fills the disk to the error that ends an agent, if the disk is nearly full.
pub(crate) async fn explain(data_dir: &Path, error: anyhow::Error) -> anyhow::Error {
    match describe(data_dir, LAST_SCAN_TIMEOUT).await {
        Some(largest) => anyhow::anyhow!("{error:#}. The disk of data_dir is nearly full. {largest}"),
        None => error,
    }
}

/// The size of the file system, if it can be read and more than `percent` is used, as `df` counts.
fn size_if_above(path: &Path, percent: u64) -> Option<u64> {
    let stat = nix::sys::statvfs::statvfs(path).ok()?;
    let used = stat.blocks().saturating_sub(stat.blocks_free());
    let total = used.saturating_add(stat.blocks_available());
    (used.saturating_mul(100) > total.saturating_mul(percent)).then(|| total.saturating_mul(stat.fragment_size()))
}

async fn describe(data_dir: &Path, limit: Duration) -> Option<String> {
    let size = size_if_above(data_dir, SCAN_PERCENT)?;
    Some(match timeout(limit, measure(data_dir, size / 20)).await.context("du took too long").flatten() {
        Ok(largest) => format!("The largest on it: {largest}."),
        Err(error) => format!("Its contents were not measured: {error:#}."),
    })
}

async fn measure(data_dir: &Path, min_bytes: u64) -> anyhow::Result<String> {
    let data_dir = data_dir.canonicalize()?;
    let device = data_dir.metadata()?.dev();
    let mount = data_dir.ancestors().take_while(|path| path.metadata().is_ok_and(|meta| meta.dev() == device)).last();
    let mut du = tokio::process::Command::new("du");
    du.args(["-0axm", "--max-depth=8", &format!("--threshold={min_bytes}")]).arg(mount.unwrap_or(&data_dir));
    // It fails for each file that vanishes or is forbidden, and still lists the rest.
    let output = du.kill_on_drop(true).output().await.context("run du")?;
    ensure!(!output.stdout.is_empty(), "du found nothing large that this agent may read");
    Ok(largest(&String::from_utf8_lossy(&output.stdout)))
}

/// The largest entries of du's listing, each without the listed entries inside it, which come first.
fn largest(listing: &str) -> String {
    let mut entries: Vec<(u64, &Path)> = Vec::new();
    for (size, path) in listing.split('\0').filter_map(|line| line.split_once('\t')) {
        let inside: u64 = entries.iter().filter(|(_, inner)| inner.starts_with(path)).map(|(size, _)| size).sum();
        entries.extend(size.parse::<u64>().map(|size| (size.saturating_sub(inside), Path::new(path))));
    }
    entries.sort_by(|a, b| b.cmp(a));
    let listed = entries.iter().filter(|(size, _)| *size > 0).take(MAX_LISTED);
    listed.map(|(size, path)| format!("{:?} {size} MiB", path.to_string_lossy())).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_directory_is_named_only_for_what_is_not_named_inside_it() {
        let listing = ["70\t/var/log/a\nb", "70\t/var/log", "75\t/var", "20\t/nix", "95\t/"].join("\0");
        assert_eq!(super::largest(&listing), r#""/var/log/a\nb" 70 MiB, "/nix" 20 MiB, "/var" 5 MiB"#);
    }
}
