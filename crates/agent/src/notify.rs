//! systemd notifications (`Type=notify`, `WatchdogSec=`): readiness, status, reloading, stopping and watchdog keepalives.
//!
//! Without `NOTIFY_SOCKET` nothing is sent. A failure here never stops the agent: it is logged, and systemd notices the missing message.

use nix::time::{ClockId, clock_gettime};
use std::{
    ffi::OsString,
    io,
    os::{
        linux::net::SocketAddrExt,
        unix::{
            ffi::OsStrExt,
            net::{SocketAddr, UnixDatagram},
        },
    },
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// How long a send may block while systemd reads earlier messages.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends notifications to systemd. Does nothing if systemd did not start the agent.
#[derive(Clone, Debug, Default)]
pub(crate) struct Supervisor(Option<Arc<Inner>>);

#[derive(Debug)]
struct Inner {
    address: SocketAddr,
    /// The watchdog timeout, if enabled.
    watchdog: Option<Duration>,
    is_ready: AtomicBool,
}

impl Supervisor {
    /// Reads the settings from this process's environment.
    pub(crate) fn from_environment() -> Self {
        Self::from_vars(|name| std::env::var_os(name), std::process::id())
    }

    /// Reads the settings through `variable`, for the process `pid`.
    fn from_vars(variable: impl Fn(&str) -> Option<OsString>, pid: u32) -> Self {
        let Some(socket) = variable("NOTIFY_SOCKET").filter(|s| !s.is_empty()) else { return Self(None) };
        let address = match socket.as_bytes().split_first() {
            Some((b'@', name)) => SocketAddr::from_abstract_name(name),
            _ => SocketAddr::from_pathname(&socket),
        };
        let address = match address {
            Ok(address) => address,
            Err(error) => {
                tracing::warn!(%error, "NOTIFY_SOCKET {socket:?} is not a socket address; systemd will not be notified");
                return Self(None);
            }
        };
        let number = |name: &str| variable(name)?.to_str()?.parse::<u64>().ok();
        // Check `WATCHDOG_PID`, because the watchdog variables may have been meant for a parent process.
        let is_for_us = variable("WATCHDOG_PID").is_none() || number("WATCHDOG_PID") == Some(u64::from(pid));
        let watchdog = number("WATCHDOG_USEC").filter(|usec| is_for_us && *usec > 0).map(Duration::from_micros);
        Self(Some(Arc::new(Inner { address, watchdog, is_ready: AtomicBool::new(false) })))
    }

    /// Reports readiness and sets the status, so that systemd starts dependent units. An agent that is waiting for other machines also
    /// counts as ready.
    pub(crate) fn ready(&self, status: &str) {
        let Some(inner) = &self.0 else { return };
        let ready_line = if inner.is_ready.swap(true, Ordering::Relaxed) { "" } else { "READY=1\n" };
        inner.notify(&format!("{ready_line}STATUS={}", one_line(status)));
    }

    /// Reports the error with which the process is about to exit.
    pub(crate) fn failed(&self, error: &str) {
        if let Some(inner) = &self.0 {
            // Truncate the error, because systemd drops messages larger than 4 KiB.
            inner.notify(&format!("STATUS={}", one_line(error).chars().take(900).collect::<String>()));
        }
    }

    /// Reports that a configuration reload has started.
    pub(crate) fn reloading(&self) {
        let Some(inner) = &self.0 else { return };
        // systemd compares the timestamp with the monotonic clock.
        let now = clock_gettime(ClockId::CLOCK_MONOTONIC).map_or(Duration::ZERO, Duration::from);
        inner.notify(&format!("RELOADING=1\nMONOTONIC_USEC={}", now.as_micros()));
    }

    /// Reports that the reload has finished.
    pub(crate) fn reloaded(&self, status: &str) {
        if let Some(inner) = &self.0 {
            inner.notify(&format!("READY=1\nSTATUS={}", one_line(status)));
        }
    }

    /// Reports an orderly shutdown.
    pub(crate) fn stopping(&self) {
        if let Some(inner) = &self.0 {
            inner.notify("STOPPING=1\nSTATUS=stopping; tasks keep running");
        }
    }

    /// Reports that shutdown is waiting for `status`, and extends the stop timeout by `timeout`.
    pub(crate) fn extend_stop(&self, status: &str, timeout: Duration) {
        if let Some(inner) = &self.0 {
            inner.notify(&format!("STOPPING=1\nEXTEND_TIMEOUT_USEC={}\nSTATUS={}", timeout.as_micros(), one_line(status)));
        }
    }

    /// Sends two keepalives per watchdog period, as long as the runtime still runs tasks. Never returns.
    pub(crate) async fn keep_alive(self) {
        let Some((inner, timeout)) = self.0.as_ref().and_then(|inner| Some((inner, inner.watchdog?))) else {
            return std::future::pending().await;
        };
        let mut keepalive = tokio::time::interval(timeout / 2);
        keepalive.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            keepalive.tick().await;
            // Spawn an empty task first. It needs a free worker thread, so no keepalive is sent when all workers are stuck.
            if tokio::spawn(async {}).await.is_ok() {
                inner.notify("WATCHDOG=1");
            }
        }
    }
}

impl Inner {
    fn notify(&self, message: &str) {
        if let Err(error) = self.send(message) {
            tracing::warn!(%error, message = message.lines().next(), "failed to notify systemd");
        }
    }

    fn send(&self, message: &str) -> io::Result<()> {
        let socket = UnixDatagram::unbound()?;
        socket.set_write_timeout(Some(SEND_TIMEOUT))?;
        socket.send_to_addr(message.as_bytes(), &self.address).map(drop)
    }
}

/// Replaces control characters, because systemd would read a second line as another assignment.
fn one_line(text: &str) -> String {
    text.replace(|c: char| c.is_control(), " ")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Binds a fake notification socket in a temporary directory.
    fn listen() -> (tempfile::TempDir, UnixDatagram, OsString) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        (dir, socket, path.into_os_string())
    }

    fn receive(socket: &UnixDatagram) -> String {
        let mut bytes = [0; 512];
        let length = socket.recv(&mut bytes).unwrap();
        String::from_utf8(bytes.get(..length).unwrap().to_vec()).unwrap()
    }

    fn supervisor(variables: &[(&str, OsString)]) -> Supervisor {
        Supervisor::from_vars(|name| variables.iter().find(|(n, _)| *n == name).map(|(_, value)| value.clone()), 7)
    }

    #[test]
    fn ready_is_sent_once_and_status_is_one_line() {
        let (_dir, socket, path) = listen();
        let systemd = supervisor(&[("NOTIFY_SOCKET", path)]);
        systemd.ready("waits for\nSTOPPING=1");
        systemd.ready("runs");
        systemd.extend_stop("one is left", Duration::from_secs(2));
        systemd.stopping();
        assert_eq!(receive(&socket), "READY=1\nSTATUS=waits for STOPPING=1");
        assert_eq!(receive(&socket), "STATUS=runs");
        assert_eq!(receive(&socket), "STOPPING=1\nEXTEND_TIMEOUT_USEC=2000000\nSTATUS=one is left");
        assert_eq!(receive(&socket), "STOPPING=1\nSTATUS=stopping; tasks keep running");
    }

    #[test]
    fn reload_start_and_end_are_reported() {
        let (_dir, socket, path) = listen();
        let systemd = supervisor(&[("NOTIFY_SOCKET", path)]);
        systemd.reloading();
        systemd.reloaded("runs\nWATCHDOG=1");
        let message = receive(&socket);
        let since: u64 = message.strip_prefix("RELOADING=1\nMONOTONIC_USEC=").unwrap().parse().unwrap();
        assert!(since > 0);
        assert_eq!(receive(&socket), "READY=1\nSTATUS=runs WATCHDOG=1");
    }

    #[test]
    fn abstract_sockets_are_supported() {
        let name = format!("floe-notify-test-{}", std::process::id());
        let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        supervisor(&[("NOTIFY_SOCKET", format!("@{name}").into())]).ready("runs");
        assert_eq!(receive(&socket), "READY=1\nSTATUS=runs");
    }

    #[tokio::test]
    async fn watchdog_keepalives_repeat() {
        let (_dir, socket, path) = listen();
        let systemd = supervisor(&[("NOTIFY_SOCKET", path), ("WATCHDOG_USEC", "20000".into()), ("WATCHDOG_PID", "7".into())]);
        let keepalive = tokio::spawn(systemd.keep_alive());
        let messages = tokio::task::spawn_blocking(move || [receive(&socket), receive(&socket), receive(&socket)]).await.unwrap();
        keepalive.abort();
        assert_eq!(messages, ["WATCHDOG=1"; 3]);
    }

    #[test]
    fn invalid_or_foreign_variables_are_ignored() {
        assert!(supervisor(&[]).0.is_none());
        assert!(supervisor(&[("NOTIFY_SOCKET", "".into())]).0.is_none());
        assert!(supervisor(&[("NOTIFY_SOCKET", "/".repeat(200).into())]).0.is_none());
        let watchdog = |usec: &str, pid: Option<&str>| {
            let mut variables = vec![("NOTIFY_SOCKET", OsString::from("/run/no")), ("WATCHDOG_USEC", usec.into())];
            variables.extend(pid.map(|pid| ("WATCHDOG_PID", pid.into())));
            supervisor(&variables).0.unwrap().watchdog
        };
        assert_eq!(watchdog("3000000", None), Some(Duration::from_secs(3)));
        assert_eq!(watchdog("3000000", Some("8")), None, "the watchdog is for another process");
        assert_eq!((watchdog("0", None), watchdog("soon", None)), (None, None));
        // A socket without a listener only causes a log message.
        supervisor(&[("NOTIFY_SOCKET", "/nonexistent/notify".into())]).ready("runs");
    }
}
