//! What the node does for a standby: it votes when the primary's machine falls silent, and has a standby copied again that cannot catch up.

use super::member::{Member, Servers};
use floe_api::rpc::{DatabaseReply, DatabaseRequest};
use floe_model::managed_database::{StoreWrite, Upstream, VOTES_PREFIX, member_name};
use floe_node::link::RESPONSE_TIMEOUT;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{io::ErrorKind, time::Duration};
use tokio::{
    net::TcpStream,
    sync::watch,
    time::{Instant, MissedTickBehavior, sleep, timeout},
};

const ASK_INTERVAL: Duration = Duration::from_secs(2);
/// A server of 0.5.0 refuses the question, and each refusal makes the node try another server.
const UNANSWERED_INTERVAL: Duration = Duration::from_secs(30);
/// While the primary is silent, a call may go to the server that has died with it.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// A link that drops for three seconds fails seven probes, and two more if an address must be resolved again. Probes are counted, because
/// time also passes while this node is busy.
const SILENT_PROBES: u32 = 10;
const FENCE_POLL: Duration = Duration::from_millis(50);
const VOTE_INTERVAL: Duration = Duration::from_millis(250);
/// By then, the primary's lease has ended or has been renewed.
const FENCE_LIMIT: Duration = Duration::from_secs(25);
const EXAMINATION_INTERVAL: Duration = Duration::from_secs(10);
/// PostgreSQL connects again every five seconds, and Patroni repairs a slot or rewinds within a few.
const STUCK_EXAMINATIONS: u32 = 5;

/// Runs until the future is dropped.
pub(super) async fn attend(member: &Member, servers: &Servers) {
    // An earlier agent may have ended in the middle of a vote.
    drop(receiver(member).await.map(Fence));
    let upstream = watch::Sender::new(None);
    let follow = async {
        let mut interval = UNANSWERED_INTERVAL;
        loop {
            if let Ok(found) = ask(servers, RESPONSE_TIMEOUT).await {
                upstream.send_replace(found);
                interval = ASK_INTERVAL;
            }
            sleep(floe_os::until_tick(interval)).await;
        }
    };
    tokio::join!(follow, watch_primary(member, servers, upstream.subscribe()), repair(member, servers, upstream.subscribe()));
}

async fn ask(servers: &Servers, timeout: Duration) -> Result<Option<Upstream>, ()> {
    match servers.call(DatabaseRequest::Upstream, timeout).await {
        Ok(DatabaseReply::Upstream(found)) => Ok(found),
        other => {
            tracing::debug!(error = other.err(), "failed to ask for a database's primary");
            Err(())
        }
    }
}

/// Whether the primary's machine responds. Its kernel does, however busy it is, and whether or not its agent runs.
async fn responds(primary: &Upstream) -> bool {
    let connected = timeout(PROBE_INTERVAL, TcpStream::connect((primary.host.as_str(), primary.api_port))).await;
    connected.is_ok_and(|result| result.err().is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused))
}

async fn watch_primary(member: &Member, servers: &Servers, upstream: watch::Receiver<Option<Upstream>>) {
    let mut ticks = tokio::time::interval(PROBE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The last primary that has responded, since a firewall may hide one from the start.
    let (mut heard, mut failures) = (None, 0);
    loop {
        ticks.tick().await;
        let Some(primary) = upstream.borrow().clone() else { continue };
        let address = Some((primary.host.clone(), primary.api_port));
        if responds(&primary).await {
            (heard, failures) = (address, 0);
        } else if heard == address {
            failures += 1;
        }
        if failures >= SILENT_PROBES
            && let Ok(Some(current)) = ask(servers, ASK_TIMEOUT).await
            && current.is_overdue
            && heard == Some((current.host.clone(), current.api_port))
            && let Some(fence) = receiver(member).await.and_then(Fence::raise)
        {
            member.say("Voting for a failover, because the primary's machine does not respond".to_owned()).await;
            if timeout(FENCE_LIMIT, vote(member, servers, &current, fence)).await.is_err() {
                tracing::warn!(alloc = %member.alloc().id, "a vote for a database's failover has had no result");
            }
            (heard, failures) = (None, 0);
        }
    }
}

/// Votes, and keeps the fence until the vote is void, or Patroni has turned the standby away from this primary.
async fn vote(member: &Member, servers: &Servers, primary: &Upstream, fence: Fence) {
    let key = format!("{VOTES_PREFIX}{}", member_name(member.alloc().index().unwrap_or(0)));
    let request = DatabaseRequest::Write(StoreWrite::Put { key, value: primary.vote(), cas: None, acquire: None });
    let until_void = async {
        let mut has_voted = false;
        loop {
            has_voted = has_voted || servers.call(request.clone(), ASK_TIMEOUT).await.is_ok();
            if matches!(ask(servers, ASK_TIMEOUT).await, Ok(Some(now)) if now.index == primary.index && now.renewed > primary.renewed) {
                return;
            }
            sleep(VOTE_INTERVAL).await;
        }
    };
    let until_dismissed = async {
        while !fence.is_dismissed() {
            sleep(FENCE_POLL).await;
        }
    };
    tokio::select! {
        () = until_void => {}
        () = until_dismissed => {}
    }
}

/// The process that receives the primary's log, and acknowledges it.
async fn receiver(member: &Member) -> Option<Pid> {
    let process = member.process().await?;
    let is_receiver =
        |pid: &i32| std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|title| title.starts_with(b"postgres: db: walreceiver"));
    floe_node::spawn_blocking(move || process.pids().into_iter().find(is_receiver)).await.ok()?.map(Pid::from_raw)
}

/// A receiver that is stopped until this is dropped. It acknowledges nothing, and PostgreSQL starts no other beside it.
///
/// A lease ends only after its holder has stepped down. A vote ends it earlier, so a primary whose link returns during the election could
/// otherwise commit with the standby that loses.
struct Fence(Pid);

impl Fence {
    fn raise(receiver: Pid) -> Option<Self> {
        kill(receiver, Signal::SIGSTOP).ok().map(|()| Self(receiver))
    }

    /// Whether PostgreSQL has told it to end, as it does for a promotion and for another primary. It then ends as soon as it continues.
    fn is_dismissed(&self) -> bool {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.0)).unwrap_or_default();
        let pending = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("ShdPnd:")?.trim(), 16).ok());
        pending.is_none_or(|mask| [Signal::SIGTERM, Signal::SIGQUIT].iter().any(|signal| mask >> (*signal as u32 - 1) & 1 == 1))
    }
}

impl Drop for Fence {
    fn drop(&mut self) {
        if let Err(error) = kill(self.0, Signal::SIGCONT) {
            tracing::debug!(%error, "a standby's receiver has ended while it was stopped");
        }
    }
}

/// Asks for a new copy if the standby can log in to the primary for replication, and stands still all the same: the primary no longer has
/// the log that it needs, or its own is damaged. A standby that cannot reach the primary keeps its data.
async fn repair(member: &Member, servers: &Servers, upstream: watch::Receiver<Option<Upstream>>) {
    // Where it stands behind which primary, how often that was found, and when last.
    let (mut stand, mut count, mut found) = (None, 0, Instant::now());
    loop {
        sleep(EXAMINATION_INTERVAL).await;
        let Some(primary) = upstream.borrow().clone().filter(|primary| primary.may_copy) else { continue };
        let arguments =
            vec!["standstill".to_owned(), primary.host, primary.sql_port.to_string(), member_name(member.alloc().index().unwrap_or(0))];
        let output = member.run_script(arguments, EXAMINATION_INTERVAL).await.unwrap_or_else(|error| {
            tracing::debug!(alloc = %member.alloc().id, error, "a standby cannot tell why it gets no log");
            String::new()
        });
        let Some(position) = output.lines().find_map(|line| line.strip_prefix("floe-stands ")) else { continue };
        let now = Some((primary.index, position.to_owned()));
        count = if now == stand && found.elapsed() < 4 * EXAMINATION_INTERVAL { count + 1 } else { 1 };
        (stand, found) = (now, Instant::now());
        // After a fault of the network, a receiver may wait a minute before it sends its next packet. Its successor connects at once.
        if count == 2
            && let Some(Err(error)) = receiver(member).await.map(|pid| kill(pid, Signal::SIGTERM))
        {
            tracing::debug!(%error, "a standby's receiver has ended by itself");
        }
        if count >= STUCK_EXAMINATIONS {
            if count == STUCK_EXAMINATIONS {
                member.say("This standby cannot catch up with the primary's log, and asks for a new copy".to_owned()).await;
            }
            if let Err(error) = servers.call(DatabaseRequest::CopyAgain(primary.index), RESPONSE_TIMEOUT).await {
                tracing::warn!(alloc = %member.alloc().id, error, "failed to ask for a new copy of a standby");
            }
        }
    }
}
