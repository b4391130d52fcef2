//! The node's registration and its lease.

use super::{BACKOFF, Link, LinkError, Membership, RESPONSE_TIMEOUT};
use crate::clock;
use floe_api::rpc::{self, Heartbeat, Lease, RegisterNode};
use floe_model::{Nanos, Node, Timestamp};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The heartbeat timeout, after which the next server is tried. Short enough that timing out on two servers still fits within the lease and
/// its grace period.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum backoff after a failed heartbeat. A new leader waits only seconds for each node.
const MAX_HEARTBEAT_RETRY: Duration = Duration::from_secs(1);
/// After the first failure with each server, only one in this many consecutive failed heartbeats is logged.
const LOG_EVERY_NTH: usize = 15;
/// How long a stopping agent tries to announce its restart.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(3);

impl Link {
    /// The heartbeat loop: registers the node, re-registers it whenever it changes or a server does not know it, and renews its lease.
    /// Publishes the state in `registered` and `lease_expiry`. The expiry is counted from before the request, so the servers never mark the
    /// node down earlier.
    pub async fn run_heartbeats(
        self,
        mut node: watch::Receiver<Arc<Node>>,
        on_registered: impl Fn(),
        (registered, lease_expiry): (watch::Sender<bool>, watch::Sender<Timestamp>),
        stop: CancellationToken,
    ) {
        let mut backoff = BACKOFF;
        let mut last_registered = None;
        let mut failures = 0_usize;
        loop {
            let current = node.borrow_and_update().clone();
            if *self.membership.borrow() == Membership::Revoked {
                registered.send_replace(false);
            }
            let is_registered = *registered.borrow() && last_registered.as_ref() == Some(&current);
            let started = clock::now();
            let servers = self.servers.all().len();
            // Use a longer timeout once every server has failed: the network or the leader's disk may just be slow.
            let timeout = match servers {
                0 | 1 => RESPONSE_TIMEOUT,
                _ if failures < servers => HEARTBEAT_TIMEOUT,
                _ => RESPONSE_TIMEOUT / 2,
            };
            let lease: Result<Lease, LinkError> = if is_registered {
                self.call("send a heartbeat", rpc::HEARTBEAT, &Heartbeat { node_id: self.node_id.clone() }, timeout).await
            } else {
                self.call("register the node", rpc::REGISTER, &RegisterNode { node: (*current).clone() }, timeout).await
            };
            if let Ok(lease) = &lease {
                failures = 0;
                lease_expiry.send_replace(started.plus(Nanos::from_millis(i64::try_from(lease.ttl_ms).unwrap_or(i64::MAX))));
            }
            let wait = match lease {
                Ok(lease) if lease.unknown => {
                    tracing::info!("the servers have marked this node down, or do not know it; re-registering");
                    registered.send_replace(false);
                    Duration::ZERO
                }
                Ok(lease) => {
                    self.servers.learn(&lease.servers);
                    if !is_registered {
                        tracing::info!(node = %self.node_id, "the node is registered");
                        self.presume_member(Membership::Revoked);
                        on_registered();
                    }
                    registered.send_replace(true);
                    last_registered = Some(current);
                    backoff.reset();
                    // Renew at half the TTL, which leaves two attempts before the lease expires.
                    Duration::from_millis(lease.ttl_ms / 2)
                }
                Err(error) => {
                    if failures <= servers || failures.is_multiple_of(LOG_EVERY_NTH) {
                        tracing::warn!(%error, "failed to contact the servers");
                    }
                    failures += 1;
                    if failures >= servers {
                        self.presume_member(Membership::Unchecked);
                    }
                    backoff.advance().min(MAX_HEARTBEAT_RETRY)
                }
            };
            let changed = async {
                // Without a sender, the node never changes again.
                if node.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            let waited = tokio::time::timeout(wait, changed);
            if stop.run_until_cancelled(waited).await.is_none() {
                return;
            }
        }
    }

    /// Tells the servers that the agent is restarting, so that they grant a grace period before replacing its allocations. Tries each
    /// server once.
    pub async fn announce_restart(&self) {
        let body = Heartbeat { node_id: self.node_id.clone() };
        let deadline = tokio::time::Instant::now() + ANNOUNCE_TIMEOUT;
        for untried in (0..self.servers.all().len()).rev() {
            let timeout = deadline.saturating_duration_since(tokio::time::Instant::now()).min(HEARTBEAT_TIMEOUT);
            let Err(error) = self.post_with_timeout("announce the restart", rpc::RESTARTING, &body, timeout).await else { return };
            if untried == 0 || tokio::time::Instant::now() >= deadline {
                tracing::warn!(%error, "no restart grace: this node's allocations may be replaced while the agent is stopped");
                return;
            }
        }
    }
}
