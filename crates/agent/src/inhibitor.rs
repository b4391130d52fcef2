//! A delay lock of logind (org.freedesktop.login1(5)): with it the agent hears of a shutdown before any unit is stopped, and holds it up.
//!
//! The lock is a descriptor, so it goes with the agent however that ends; and logind waits for `InhibitDelayMaxSec=` at most.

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

/// What logind says of a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shutdown {
    Announced,
    CalledOff,
}

impl Logind {
    /// Listens on the system's bus from now on.
    pub(super) async fn connect() -> anyhow::Result<Self> {
        let bus = Connection::system().await.context("connect to the system bus")?;
        let rule = MatchRule::builder().msg_type(Type::Signal).sender(NAME).interface(MANAGER).member("PrepareForShutdown").build()?;
        let announcements = MessageStream::for_match_rule(rule, &bus, None).await.context("listen to logind")?;
        Ok(Self { bus, announcements })
    }

    /// Shutdowns wait until what this returns is dropped.
    pub(super) async fn inhibit(&self) -> anyhow::Result<OwnedFd> {
        let terms = ("shutdown", "floe", "Migrating allocations to other nodes", "delay");
        let answer =
            self.bus.call_method(Some(NAME), PATH, Some(MANAGER), "Inhibit", &terms).await.context("acquire a logind inhibitor lock")?;
        Ok(answer.body().deserialize()?)
    }

    /// Waits until logind says so.
    pub(super) async fn wait_for(&mut self, wanted: Shutdown) -> anyhow::Result<()> {
        loop {
            let signal = self.announcements.try_next().await?.context("the system bus connection closed")?;
            // The bus looks at the sender only of what goes to all. Anybody may send one to this connection alone.
            if signal.header().destination().is_none() && signal.body().deserialize::<bool>()? == (wanted == Shutdown::Announced) {
                return Ok(());
            }
        }
    }
}
