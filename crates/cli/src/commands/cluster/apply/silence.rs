//! Silences notifications while the steps run. The silence is short and renewed, so that it outlasts a killed run only briefly. A failure
//! here never stops the deployment.

use super::POLL_INTERVAL;
use crate::{
    commands::cluster::remote::{Remote, RemoteApi},
    output,
};
use floe_api::problems::SilenceRequest;
use floe_inventory::Host;
use floe_model::Nanos;
use parking_lot::Mutex;
use std::{
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    time::{Duration, Instant},
};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
};

/// Identifies the silences of this command, also those that a killed run left behind.
pub(super) const COMMENT: &str = "floe cluster apply is running";
const LIFETIME: Nanos = Nanos::from_mins(15);
const RENEW_AFTER: Duration = Duration::from_secs(5 * 60);
/// Interval between attempts to add or renew.
const RETRY_INTERVAL: Duration = Duration::from_secs(20);
const REMOVE_ATTEMPTS: u32 = 3;

/// The servers of a region, and the ID of its silence.
type Silenced = (Vec<Host>, watch::Receiver<Option<String>>);
/// The region that is being deployed. One signal handler serves all regions of a run.
static CURRENT: Mutex<Option<Silenced>> = Mutex::new(None);

/// Runs `work` under a cluster-wide silence. The caller must hold the servers' locks, because the silences of other runs are removed.
pub(super) fn during<T>(servers: &[&Host], work: impl FnOnce() -> T) -> T {
    let (id, current_id) = watch::channel(None);
    if let Err(error) = remove_on_signal(servers.iter().copied().cloned().collect(), current_id) {
        output::warning(&format!("cannot handle signals, so an interruption leaves notifications silenced for up to {LIFETIME}: {error}"));
    }
    let mut holder = Holder { api: RemoteApi::new(servers.to_vec()), id, renewed: None, has_warned: false };
    holder.renew();
    std::thread::scope(|scope| {
        // Dropping the sender, also in a panic, ends the thread.
        let (_working, finished) = mpsc::channel();
        scope.spawn(move || holder.hold_until(&finished));
        work()
    })
}

struct Holder<'a> {
    api: RemoteApi<'a>,
    /// The ID of the current silence.
    id: watch::Sender<Option<String>>,
    renewed: Option<Instant>,
    has_warned: bool,
}

impl Holder<'_> {
    fn hold_until(mut self, finished: &Receiver<()>) {
        while finished.recv_timeout(RETRY_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if self.renewed.is_none_or(|renewed| renewed.elapsed() >= RENEW_AFTER) {
                self.renew();
            }
        }
        self.release();
    }

    /// Adds a new silence before it removes the old one, so that there is no gap.
    fn renew(&mut self) {
        match self.api.add_silence(&SilenceRequest { duration: LIFETIME, comment: COMMENT.to_owned(), ..SilenceRequest::default() }) {
            Ok(silence) => {
                (self.renewed, self.has_warned) = (Some(Instant::now()), false);
                self.id.send_replace(Some(silence.id.clone()));
                // The next renewal and `release` try again, and `release` reports a failure.
                let _ = self.remove_all_except(Some(&silence.id));
            }
            // A server that restarts is no reason to warn while the previous silence lasts.
            Err(_) if self.has_warned || self.renewed.is_some_and(|renewed| renewed.elapsed() < LIFETIME.to_std()) => {}
            Err(error) => {
                self.has_warned = true;
                output::warning(&format!("cannot silence notifications, so this run may cause some: {error:#}"));
            }
        }
    }

    fn release(&self) {
        for attempt in 1..=REMOVE_ATTEMPTS {
            match self.remove_all_except(None) {
                Ok(()) => return,
                Err(_) if attempt < REMOVE_ATTEMPTS => std::thread::sleep(POLL_INTERVAL),
                Err(error) => output::warning(&format!("notifications may stay silenced for up to {LIFETIME}: {error:#}")),
            }
        }
    }

    fn remove_all_except(&self, kept: Option<&str>) -> anyhow::Result<()> {
        let silences = self.api.silences()?;
        let mut outdated = silences.iter().filter(|silence| silence.comment == COMMENT && Some(silence.id.as_str()) != kept);
        outdated.try_for_each(|silence| self.api.write("DELETE", &path(&silence.id), &()))
    }
}

fn path(id: &str) -> String {
    format!("/v1/silence/{id}")
}

/// On SIGINT or SIGTERM, asks every server to remove the silence and exits at once: waiting would let the deployment continue meanwhile.
/// SIGHUP is left alone, so that `nohup` works.
fn remove_on_signal(servers: Vec<Host>, id: watch::Receiver<Option<String>>) -> std::io::Result<()> {
    if CURRENT.lock().replace((servers, id)).is_some() {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let (mut interrupt, mut terminate) = {
        let _context = runtime.enter();
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
    };
    std::thread::spawn(move || {
        let received = runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => SignalKind::interrupt(),
                _ = terminate.recv() => SignalKind::terminate(),
            }
        });
        if let Some((servers, id)) = &*CURRENT.lock()
            && let Some(id) = id.borrow().as_deref()
        {
            for error in servers.iter().filter_map(|host| Remote(host).delete_in_background(&path(id)).err()) {
                output::warning(&format!("notifications may stay silenced for up to {LIFETIME}: {error:#}"));
            }
        }
        // The status that shells report for a process that the signal killed.
        std::process::exit(128 + received.as_raw_value())
    });
    Ok(())
}
