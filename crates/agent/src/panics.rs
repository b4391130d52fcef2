//! What the agent does after a panic in supervised [`Work`]: it exits, or reports a problem.

use floe_client::Client;
use floe_os::Work;
use floe_problems::find::host::{PANICKED_WORK, SEPARATOR};
use floe_server::Server;
use std::{collections::BTreeSet, sync::LazyLock, time::Duration};
use tokio::sync::watch;

/// How long a stop may take after a fatal panic. It could be waiting for the work that is gone.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

static PANICKED: LazyLock<watch::Sender<BTreeSet<Work>>> = LazyLock::new(Default::default);

pub(crate) fn listen() {
    floe_os::on_panic(|work| {
        tracing::error!(work = work.name(), "a panic ended background work");
        PANICKED.send_if_modified(|all| all.insert(work));
    });
}

/// Waits until essential work has panicked, and returns the reason for the exit.
pub(crate) async fn fatal() -> String {
    let mut panicked = PANICKED.subscribe();
    loop {
        if let Some(work) = panicked.borrow_and_update().iter().find(|work| matches!(work, Work::Essential(_))) {
            return format!("a panic ended its work on {}", work.name());
        }
        panicked.changed().await.expect("invariant: the sender is static");
    }
}

pub(crate) async fn stop_deadline() {
    fatal().await;
    tokio::time::sleep(STOP_TIMEOUT).await;
}

/// Passes panics on to the leader, until it is dropped.
pub(crate) async fn report(server: Option<Server>, client: Option<Client>) {
    let mut panicked = PANICKED.subscribe();
    panicked.mark_changed();
    while panicked.changed().await.is_ok() {
        let names: Vec<_> = panicked.borrow_and_update().iter().map(|work| work.name()).collect();
        if let Some(server) = &server {
            names.iter().for_each(|name| server.record_ended_work(name));
        } else if let Some(client) = &client
            && !names.is_empty()
        {
            client.update_attributes(&[(PANICKED_WORK.to_owned(), names.join(SEPARATOR))].into());
        }
    }
}
