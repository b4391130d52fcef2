//! Reports the host's RAID arrays and failed systemd units, as node attributes and member tags. The leader turns them into problems.
//!
//! It uses sysfs and the system bus, because the sandbox of a server-only agent hides /proc/mdstat and other users' processes.

use anyhow::Context;
use floe_client::Client;
use floe_model::StringMap;
use floe_problems::find::host::{DEGRADED_ARRAYS, FAILED_UNITS, MONITORED, REBUILDING_ARRAYS, SEPARATOR};
use floe_server::Server;
use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{sleep, timeout};
use zbus::{Connection, OwnedObjectPath};

const INTERVAL: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of names in one attribute.
const MAX_LISTED: usize = 20;
/// Exists if the machine was booted with systemd (sd_booted(3)). A container sees its host's arrays, but not this directory.
const SYSTEMD_DIR: &str = "/run/systemd/system";
const BLOCK_DEVICES_DIR: &str = "/sys/block";

/// Runs until the future is dropped. Returns at once on a machine without systemd.
pub(crate) async fn monitor(server: Option<Server>, client: Option<Client>) {
    if !Path::new(SYSTEMD_DIR).exists() {
        return;
    }
    let (mut reported, mut logged) = (StringMap::new(), Vec::new());
    loop {
        // A failed read keeps the previous values, so that it does not end a problem.
        let (mut health, mut errors) = (reported.clone(), Vec::new());
        health.insert(MONITORED.to_owned(), "true".to_owned());
        for result in [read("RAID arrays", arrays()).await, read("failed systemd units", failed_units()).await] {
            match result {
                Ok(values) => health.extend(values),
                Err(error) => errors.push(format!("{error:#}")),
            }
        }
        for error in errors.iter().filter(|error| !logged.contains(*error)) {
            tracing::warn!(%error, "failed to check the host's health");
        }
        if health != reported {
            server.iter().for_each(|server| server.set_host_health(health.clone()));
            client.iter().for_each(|client| client.update_attributes(&health));
        }
        (reported, logged) = (health, errors);
        sleep(floe_os::until_tick(INTERVAL)).await;
    }
}

async fn read(subject: &str, source: impl Future<Output = anyhow::Result<StringMap>>) -> anyhow::Result<StringMap> {
    timeout(READ_TIMEOUT, source).await.context("no response").flatten().with_context(|| format!("list the {subject}"))
}

fn attribute(name: &str, mut items: Vec<String>) -> (String, String) {
    items.sort();
    if items.len() > MAX_LISTED {
        items.truncate(MAX_LISTED);
        items.push("and more".to_owned());
    }
    (name.to_owned(), items.join(SEPARATOR))
}

async fn failed_units() -> anyhow::Result<StringMap> {
    /// An entry of `ListUnits` (org.freedesktop.systemd1(5)), which starts with the unit's name.
    type Unit = (String, String, String, String, String, String, OwnedObjectPath, u32, String, OwnedObjectPath);
    let bus = Connection::system().await.context("connect to the system bus")?;
    let (name, path, manager) = ("org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager");
    let reply = bus.call_method(Some(name), path, Some(manager), "ListUnitsFiltered", &(vec!["failed"],)).await?;
    let units: Vec<Unit> = reply.body().deserialize()?;
    Ok([attribute(FAILED_UNITS, units.into_iter().map(|unit| unit.0).collect())].into())
}

async fn arrays() -> anyhow::Result<StringMap> {
    let scan = || {
        let (mut degraded, mut rebuilding) = (Vec::new(), Vec::new());
        for (name, dir) in entries(Path::new(BLOCK_DEVICES_DIR))? {
            match array_state(&dir.join("md")).with_context(|| format!("read {}", dir.display()))? {
                ArrayState::Complete => {}
                ArrayState::Rebuilding => rebuilding.push(name),
                ArrayState::Degraded(detail) => degraded.push(format!("{name} {detail}")),
            }
        }
        anyhow::Ok(StringMap::from([attribute(DEGRADED_ARRAYS, degraded), attribute(REBUILDING_ARRAYS, rebuilding)]))
    };
    tokio::task::spawn_blocking(scan).await?
}

enum ArrayState {
    /// This includes a mirror's first resync.
    Complete,
    /// No disk is missing or faulty, but one is still being written. A new RAID 5 starts this way too.
    Rebuilding,
    Degraded(String),
}

/// Reads a block device's `md` directory (the kernel's admin-guide/md.rst).
fn array_state(md: &Path) -> anyhow::Result<ArrayState> {
    // Only a running array with redundancy has this file.
    let lacking = if md.join("degraded").try_exists()? { number(&md.join("degraded"))? } else { 0 };
    if lacking == 0 {
        return Ok(ArrayState::Complete);
    }
    let (wanted, mut usable, mut faulty) = (number(&md.join("raid_disks"))?, 0, Vec::new());
    for (name, dir) in entries(md)? {
        let Some(disk) = name.strip_prefix("dev-") else { continue };
        let state = fs::read_to_string(dir.join("state"))?;
        let has_flag = |flag: &str| state.trim().split(',').any(|found| found == flag);
        faulty.extend(has_flag("faulty").then(|| format!(", {disk} has failed")));
        usable += usize::from(!has_flag("faulty") && !has_flag("journal"));
    }
    if faulty.is_empty() && usable >= wanted {
        return Ok(ArrayState::Rebuilding);
    }
    faulty.sort();
    Ok(ArrayState::Degraded(format!("lacks {lacking} of its {wanted} disks{}", faulty.concat())))
}

/// The first number in a file. During a reshape, the previous value follows it.
fn number(path: &Path) -> anyhow::Result<usize> {
    Ok(fs::read_to_string(path)?.split_whitespace().next().unwrap_or_default().parse()?)
}

fn entries(dir: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    fs::read_dir(dir)?.map(|entry| entry.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()))).collect()
}
