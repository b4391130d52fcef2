//! Judges the disk of the data directory by a timed write. A disk that hangs returns no error, and the agent's heartbeats need none.

use floe_client::Client;
use floe_model::{StringMap, node::STORAGE_FAULT};
use floe_server::Server;
use std::{
    fs::File,
    io::{self, ErrorKind},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

const FILE: &str = "disk-probe";
const INTERVAL: Duration = Duration::from_secs(3);
/// After this, a leader gives way. That costs little, so it comes long before the node is called faulty.
const SLOW: Duration = Duration::from_secs(5);
/// A flush can take many seconds behind a backup or an image pull.
const HUNG_SECONDS: u64 = 30;
/// How many writes in a row must fail, or succeed, to change the verdict.
const STREAK: u32 = 2;
/// If the disks of all servers are slow, leadership would otherwise go round.
const STEP_DOWN_PAUSE: Duration = Duration::from_secs(60);

/// Overwrites one block, so that it needs no space on most file systems.
fn write(path: &Path) -> io::Result<()> {
    let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    file.write_all_at(&[0; 512], 0)?;
    file.sync_data()
}

/// What an error says about the disk. A full one has its own problem, and an agent that is out of descriptors has a working disk.
fn fault(error: &io::Error) -> Option<&'static str> {
    match error.kind() {
        ErrorKind::ReadOnlyFilesystem => Some("the disk of data_dir is read-only"),
        _ => matches!(error.raw_os_error(), Some(nix::libc::EIO | nix::libc::EUCLEAN)).then_some("writes to the disk of data_dir fail"),
    }
}

struct Probe {
    server: Option<Server>,
    client: Option<Client>,
    reported: Option<String>,
    stepped_down: Option<Instant>,
}

impl Probe {
    fn report(&mut self, fault: Option<String>) {
        if fault == self.reported {
            return;
        }
        let facts = StringMap::from([(STORAGE_FAULT.to_owned(), fault.clone().unwrap_or_default())]);
        self.server.iter().for_each(|server| server.set_host_health(facts.clone()));
        self.client.iter().for_each(|client| client.update_attributes(&facts));
        match &fault {
            Some(fault) => tracing::warn!("{fault}"),
            None => tracing::info!("the disk of data_dir takes writes again"),
        }
        self.reported = fault;
    }

    async fn give_way(&mut self) {
        let Some(server) = self.server.as_ref().filter(|server| server.consensus().leadership().borrow().is_leader) else { return };
        if self.stepped_down.is_none_or(|at| at.elapsed() >= STEP_DOWN_PAUSE) {
            self.stepped_down = Some(Instant::now());
            server.consensus().step_down().await;
        }
    }

    /// Waits for one write however long it takes, because each further one would block another thread.
    async fn timed_write(&mut self, path: PathBuf) -> io::Result<()> {
        let (started, mut running) = (Instant::now(), tokio::task::spawn_blocking(move || write(&path)));
        loop {
            if let Ok(result) = timeout(SLOW, &mut running).await {
                return result.map_err(io::Error::other)?;
            }
            if started.elapsed().as_secs() >= HUNG_SECONDS {
                self.report(Some(format!("a write to the disk of data_dir has hung for over {HUNG_SECONDS} seconds")));
            }
            self.give_way().await;
        }
    }
}

/// Runs until the future is dropped.
pub(crate) async fn monitor(data_dir: PathBuf, server: Option<Server>, client: Option<Client>) {
    let mut probe = Probe { server, client, reported: None, stepped_down: None };
    let (mut last, mut streak) = (None, 0);
    loop {
        sleep(floe_os::until_tick(INTERVAL)).await;
        let result = probe.timed_write(data_dir.join(FILE)).await;
        let found = result.inspect_err(|error| tracing::debug!(%error, "the disk's probe failed")).err().as_ref().and_then(fault);
        streak = if found == last { STREAK.min(streak + 1) } else { 1 };
        last = found;
        if streak == STREAK {
            probe.report(found.map(str::to_owned));
        }
        if probe.reported.is_some() {
            probe.give_way().await;
        }
    }
}
