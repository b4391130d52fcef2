//! A logind delay inhibitor lock (org.freedesktop.login1(5)). It lets the agent learn of a shutdown before any unit stops, and delay it.
//!
//! The lock is a file descriptor, so it is released however the agent exits. logind waits at most `InhibitDelayMaxSec=`.

use anyhow::Context;
use futures::TryStreamExt;
use zbus::{Connection, MatchRule, MessageStream, OwnedFd, message::Type};

const NAME: &str = "org.freedesktop.login1";
const PATH: &str = "/org/freedesktop/login1";
const MANAGER: &str = "org.freedesktop.login1.Manager";

/// A connection to logind.
pub(super) struct Logind {
    bus: Connection,
    announcements: MessageStream,
}

/// A shutdown signal from logind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ShutdownEvent {
    Announced,
    Cancelled,
}

impl Logind {
    /// Connects to the system bus and subscribes to shutdown signals.
    pub(super) async fn connect() -> anyhow::Result<Self> {
        let bus = Connection::system().await.context("connect to the system bus")?;
        let rule = MatchRule::builder().msg_type(Type::Signal).sender(NAME).interface(MANAGER).member("PrepareForShutdown").build()?;
        let announcements = MessageStream::for_match_rule(rule, &bus, None).await.context("listen to logind")?;
        Ok(Self { bus, announcements })
    }

    /// Takes the lock. Shutdowns are delayed until the returned descriptor is dropped.
    pub(super) async fn inhibit(&self) -> anyhow::Result<OwnedFd> {
        let args = ("shutdown", "floe", "Migrating allocations to other nodes", "delay");
        let reply =
            self.bus.call_method(Some(NAME), PATH, Some(MANAGER), "Inhibit", &args).await.context("acquire a logind inhibitor lock")?;
        Ok(reply.body().deserialize()?)
    }

    /// Waits until logind signals the given event.
    pub(super) async fn wait_for(&mut self, wanted: ShutdownEvent) -> anyhow::Result<()> {
        loop {
            let signal = self.announcements.try_next().await?.context("the system bus connection closed")?;
            // Accept only broadcast signals, because the bus checks the sender only for those. Any process can send a signal directly to
            // this connection.
            if signal.header().destination().is_none() && signal.body().deserialize::<bool>()? == (wanted == ShutdownEvent::Announced) {
                return Ok(());
            }
        }
    }
}
