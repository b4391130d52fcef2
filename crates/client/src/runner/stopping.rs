//! Signals and kills tasks. If a task's services are being deregistered, its stop signal is delayed until traffic has drained.

use super::Runner;
use crate::{
    drivers::qemu,
    events::{Event, send},
    exec,
    task::spec::{self, default_kill_signal},
};
use floe_api::rpc::{AwaitWithdrawal, WITHDRAWAL_WAIT_MS, WITHDRAWN};
use floe_model::{
    AllocDesiredStatus, TaskState,
    alloc::{DEREGISTERS_DETAIL, GROUP_RESTART_DETAIL},
    disconnect::group_of,
    service::{
        PROVIDER_CONSUL, Service,
        connect::{inner_port, target_port},
    },
};
use floe_node::{crash, link::Link};
use floe_runtime::TaskProcess;
use futures::{
    FutureExt,
    future::{BoxFuture, OptionFuture, Shared},
};
use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long the signal waits for the stop to be persisted.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long open connections may delay the signal. Pooled connections never close by themselves.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a `handover` command may take.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(30);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long new connections may still arrive after the deregistration. Ingress caches a service's instances for 100 ms.
/// Without a proxy or another instance to take the later ones, this wait would only lengthen the outage.
const ROUTING_LAG: Duration = Duration::from_millis(150);

/// Resolves when a task may be signalled, with the time that it waited.
type SignalDelay = Shared<BoxFuture<'static, Duration>>;

#[derive(Default)]
pub(super) struct Stopping {
    /// Whether the servers have stopped the allocation and deregistered its services.
    pub(super) is_deregistered: bool,
    /// Whether the last results of its checks made the allocation the primary. A stop ends the checks.
    pub(super) was_primary: bool,
    /// Cancelled by `-no-shutdown-delay`.
    pub(super) skip_delay: CancellationToken,
    /// The signal delay of each task, kept until its process exits.
    pub(super) delays: BTreeMap<String, SignalDelay>,
}

impl Runner {
    pub(super) fn signal(&mut self, task: &str) {
        let Some(process) = self.tasks.running.get(task).cloned() else {
            self.tasks.starting.get(task).iter().for_each(|start| start.cancel());
            return;
        };
        let configured_signal = spec::kill_signal(&self.alloc, task);
        let (vm_dir, delay) = (self.vm_control_dir(task), self.drain(task, &process));
        let delay = self.hand_over(task, &process, delay);
        let send_signal = move || {
            match vm_dir.as_deref().map(qemu::power_down) {
                Some(Ok(())) => return,
                // The guest may still be booting, or hang. Fall back to signalling the VM.
                Some(Err(error)) => tracing::warn!(%error, "failed to request a virtual machine shutdown"),
                None => {}
            }
            // The image may define a stop signal.
            let signal = configured_signal.or_else(|| process.kill_signal()).unwrap_or_else(default_kill_signal);
            crash::point("stop: before the signal");
            // The process may have exited in the meantime.
            if let Err(error) = process.signal(signal) {
                tracing::debug!(%error, "failed to send the kill signal");
            }
            crash::point("stop: after the signal");
        };
        let db = self.components.db.clone();
        floe_node::spawn(self.tasks.exit_token(task).run_until_cancelled_owned(async move {
            // Record the stop first, so that a restarted agent knows that the exit was requested. A hanging disk must not block the stop.
            let _ = tokio::time::timeout(FLUSH_TIMEOUT, db.flush()).await;
            OptionFuture::from(delay).await;
            floe_node::spawn_blocking(send_signal);
        }));
    }

    /// Runs the group's `handover` command before `delay`, if the task is the primary's.
    fn hand_over(&mut self, task: &str, process: &Arc<TaskProcess>, delay: Option<SignalDelay>) -> Option<SignalDelay> {
        let block = group_of(&self.alloc)
            .and_then(|group| group.failover.as_ref())
            .filter(|block| block.task == task && !block.handover.is_empty());
        let Some(block) = block.filter(|_| self.stopping.was_primary) else { return delay };
        let run =
            exec::run_with_timeout(process.clone(), block.handover.clone(), self.components.host.config.exe.clone(), HANDOVER_TIMEOUT);
        let (started, events, name) = (Instant::now(), self.mailbox.events.clone(), task.to_owned());
        let whole = async move {
            let message = match run.await {
                Ok((Some(0), _)) => "The handover command succeeded".to_owned(),
                Ok((Some(code), output)) => format!("The handover command ended with exit code {code}{output}"),
                Ok((None, _)) => format!("The handover command was killed after {HANDOVER_TIMEOUT:?}"),
                Err(reason) => format!("The handover command was not run: {reason}"),
            };
            send(&events, Event::DriverMessage(name, message)).await;
            OptionFuture::from(delay).await;
            started.elapsed()
        };
        let whole = whole.boxed().shared();
        self.stopping.delays.insert(task.to_owned(), whole.clone());
        Some(whole)
    }

    /// The directory of the task's VM control socket, if the VM is to be shut down gracefully.
    fn vm_control_dir(&self, task: &str) -> Option<PathBuf> {
        let declared = self.alloc.job.as_deref()?.group(&self.alloc.task_group)?.task(task)?;
        let wanted = declared.driver == qemu::NAME && qemu::has_graceful_shutdown(&declared.config);
        wanted.then(|| self.components.host.paths.alloc(&self.alloc.id).task(task).join("tmp"))
    }

    pub(super) fn kill(&mut self, task: &str) {
        let Some(process) = self.tasks.running.get(task).cloned() else { return };
        let delay = self.stopping.delays.get(task).cloned();
        floe_node::spawn(self.tasks.exit_token(task).run_until_cancelled_owned(async move {
            // Postpone the kill by as long as the signal was delayed, so that the task gets its whole `kill_timeout`.
            if let Some(delay) = delay {
                tokio::time::sleep(delay.await).await;
            }
            floe_node::spawn_blocking(move || {
                crash::point("stop: before the kill");
                process.kill_all();
                crash::point("stop: after the kill");
            });
        }));
    }

    /// Starts the connection drain that delays the task's stop signal, if its services are being deregistered.
    fn drain(&mut self, task: &str, process: &Arc<TaskProcess>) -> Option<SignalDelay> {
        let group = self.alloc.job.as_deref()?.group(&self.alloc.task_group)?;
        let states = self.machine.task_states();
        let restart = states.get(task).and_then(TaskState::pending_restart);
        let is_stopped = self.stopping.is_deregistered || self.alloc.desired_status != AllocDesiredStatus::Run;
        let is_deregistering = |detail: &str| is_stopped || restart.is_some_and(|event| event.details.contains_key(detail));
        let service_lists = [
            (format!("group-{}", group.name), &group.services, GROUP_RESTART_DETAIL),
            (task.to_owned(), &group.task(task)?.services, DEREGISTERS_DETAIL),
        ];
        let (mut owners, mut ports) = (Vec::new(), Vec::new());
        let mut routing_lag = Duration::ZERO;
        for (owner, services, _) in
            service_lists.into_iter().filter(|(_, services, detail)| !services.is_empty() && is_deregistering(detail))
        {
            owners.push(owner);
            let port = |service: &Service| target_port(&self.alloc, &service.name).or_else(|| inner_port(&self.alloc, &service.port_label));
            ports.extend(services.iter().filter_map(port));
            let catalog = self.components.services.catalog.borrow();
            let has_other_instance =
                |name: &str| catalog.instances(&name.to_lowercase(), &self.alloc.namespace).any(|instance| instance.alloc != self.alloc.id);
            if services.iter().any(|service| may_be_proxied(service) || service.name.contains("${") || has_other_instance(&service.name)) {
                routing_lag = ROUTING_LAG;
            }
        }
        // Without a catalog, no server has been reached that could confirm the withdrawal.
        if owners.is_empty() || self.components.services.catalog.borrow().version().is_none() {
            return None;
        }
        let request = AwaitWithdrawal { node_id: self.components.host.node().id.clone(), alloc: self.alloc.id.clone(), owners };
        let wait = self.stopping.skip_delay.clone().run_until_cancelled_owned(wait_until_drained(
            self.components.link.clone(),
            request,
            process.clone(),
            ports,
            routing_lag,
        ));
        let started = Instant::now();
        let delay = wait.map(move |_| started.elapsed()).boxed().shared();
        self.stopping.delays.insert(task.to_owned(), delay.clone());
        Some(delay)
    }
}

/// Whether a proxy may have cached the instance. Proxies other than ingress select services by their tags, or read Consul.
fn may_be_proxied(service: &Service) -> bool {
    let has_tags = !service.tags.is_empty() || !service.canary_tags.is_empty();
    !service.hostnames.is_empty() || has_tags || service.connect.is_some() || service.provider == PROVIDER_CONSUL
}

/// Waits until no node routes to the task, and then briefly for its open connections.
async fn wait_until_drained(link: Link, request: AwaitWithdrawal, process: Arc<TaskProcess>, ports: Vec<u16>, routing_lag: Duration) {
    let timeout = Duration::from_millis(WITHDRAWAL_WAIT_MS) + Duration::from_secs(1);
    match link.call::<bool>("wait for the withdrawal of services", WITHDRAWN, &request, timeout).await {
        Ok(true) => {}
        Ok(false) => tracing::warn!(alloc = %request.alloc, "stopping a task although not every node has withdrawn its services"),
        Err(error) => tracing::warn!(alloc = %request.alloc, %error, "stopping a task without knowing whether its services are withdrawn"),
    }
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    tokio::time::sleep(routing_lag).await;
    loop {
        let (process, ports) = (process.clone(), ports.clone());
        let is_busy = move || {
            let table = |name| std::fs::read_to_string(format!("/proc/{}/net/{name}", process.started()?.task.pid)).ok();
            ["tcp", "tcp6"].into_iter().filter_map(table).any(|table| has_connection(&table, &ports))
        };
        if Instant::now() >= deadline || !floe_node::spawn_blocking(is_busy).await.unwrap_or(false) {
            return;
        }
        tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
    }
}

/// Whether a table in the format of `/proc/net/tcp` has a connection to one of the ports that may still need a response.
fn has_connection(table: &str, ports: &[u16]) -> bool {
    // ESTABLISHED, SYN_RECV and CLOSE_WAIT.
    const OPEN: [&str; 3] = ["01", "03", "08"];
    let is_open = |line: &str| {
        let mut fields = line.split_ascii_whitespace();
        let port = u16::from_str_radix(fields.nth(1)?.rsplit_once(':')?.1, 16).ok()?;
        Some(ports.contains(&port) && OPEN.contains(&fields.nth(1)?))
    };
    table.lines().any(|line| is_open(line) == Some(true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_open_connections_to_a_service_port_delay_a_stop() {
        let table = "  sl  local_address rem_address   st\n0: 00000000:0050 00000000:0000 0A\n1: 0100007F:0050 0100007F:9000 06\n\
            2: 0100007F:0051 0100007F:9001 01\n3: 0100007F:9002 0100007F:0050 01\n";
        assert_eq!([80, 81].map(|port| has_connection(table, &[port])), [false, true]);
    }
}
