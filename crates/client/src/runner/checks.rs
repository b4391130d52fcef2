//! Runs the checks of an allocation's services while their tasks run. Each has its own async task, so one that hangs delays no other.

mod grpc;
mod http;
mod probe;

use super::Runner;
use crate::events::{Event, send};
use floe_api::node::{AllocCheck, AllocChecks};
use floe_model::{
    Allocation, Nanos, Node,
    container::compose::is_compose,
    disconnect::group_of,
    endpoint::endpoint,
    role::MemberRole,
    service::{CheckStatus, Service, connect},
};
use floe_tasks::{Check, CheckResult, Input};
use probe::{Probe, Target};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The minimum interval and timeout, so that a job that got past validation cannot cause a busy loop.
const MIN_DURATION: Nanos = Nanos::from_secs(1);
/// The first interval of a Compose service's check.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
/// The first and the last pause between the early tries of a check. They grow by an eighth, so the tries end after about 17 seconds.
const FIRST_EARLY_PAUSE: Duration = Duration::from_millis(25);
const LAST_EARLY_PAUSE: Duration = Duration::from_secs(2);

/// The running checks, by ID. Dropping an entry stops its probe.
#[derive(Default)]
pub(super) struct Probes(BTreeMap<String, (Arc<Check>, DropGuard)>);

impl Runner {
    /// Starts the checks that should be running, and stops the others.
    pub(super) fn sync_checks(&mut self) {
        let wanted = self.machine.active_checks();
        self.probes.0.retain(|_, (check, _)| wanted.contains(check));
        for check in wanted.into_iter().filter(|c| !self.probes.0.contains_key(&c.id)).collect::<Vec<_>>() {
            let token = CancellationToken::new();
            let is_compose = group_of(&self.alloc).is_some_and(is_compose);
            let work = run_probe(check.clone(), self.target(&check), is_compose, self.mailbox.events.clone());
            floe_node::spawn(token.clone().run_until_cancelled_owned(work));
            self.probes.0.insert(check.id.clone(), (check, token.drop_guard()));
        }
    }

    fn target(&self, check: &Check) -> Result<Target, String> {
        if check.check.check_type != "script" {
            if let (Some(port), Some(attachment)) = (loopback_port(&self.alloc, check), &self.attachment) {
                return Ok(Target::Loopback { netns: attachment.netns.clone(), port });
            }
            return address(&self.alloc_with_network(), &self.components.host.node(), check);
        }
        let process = check.task.as_ref().and_then(|task| self.tasks.running.get(task)).ok_or("the check's task is not running")?;
        Ok(Target::Task { process: process.clone(), exe: self.components.host.config.exe.clone() })
    }

    /// The allocation with its local network status, which the servers may not know yet.
    pub(super) fn alloc_with_network(&self) -> Allocation {
        let mut alloc = (*self.alloc).clone();
        alloc.network_status = self.network_status().or(alloc.network_status);
        alloc
    }

    /// Handles a check result. Results of checks that have since been stopped are ignored.
    pub(super) fn handle_check_result(&mut self, check: String, result: CheckResult) {
        if self.probes.0.contains_key(&check) {
            let has_role = self.probes.0.get(&check).is_some_and(|(own, _)| own.check.role.is_some());
            self.dispatch(Input::Checked { check, result });
            if has_role {
                self.stopping.was_primary = MemberRole::of(&self.machine.check_states()) == Some(MemberRole::Primary);
            }
        }
    }

    /// The latest results, for the API.
    pub(super) fn check_results(&self) -> AllocChecks {
        let states = self.machine.check_states();
        let describe = |(check, latest): (&Arc<Check>, Option<&CheckResult>)| {
            let status = latest.map_or("pending", |latest| if latest.status == CheckStatus::Passing { "success" } else { "failure" });
            AllocCheck {
                id: check.id.clone(),
                mode: if check.check.on_update == "ignore" { "readiness" } else { "healthiness" }.to_owned(),
                status: status.to_owned(),
                health: states.get(&check.id).map(|state| state.status),
                status_code: latest.map_or(0, |latest| latest.status_code),
                output: latest.map(|latest| latest.output.clone()).unwrap_or_default(),
                timestamp: latest.map_or(0, |latest| latest.at.0 / Nanos::from_secs(1).0),
                group: self.alloc.name.clone(),
                task: check.task.clone().unwrap_or_default(),
                service: check.service.name.clone(),
                check: check.check.name.clone(),
            }
        };
        self.machine.check_results().map(describe).map(|check| (check.id.clone(), check)).collect()
    }
}

/// The loopback port to probe for a check of a `connect` service, because such a service may listen only on the allocation's loopback
/// interface.
fn loopback_port(alloc: &Allocation, check: &Check) -> Option<u16> {
    let Check { service, check, .. } = check;
    if check.port_label.is_empty() || check.port_label == service.port_label {
        return connect::target_port(alloc, &service.name);
    }
    connect::inner_port(alloc, &check.port_label).filter(|port| connect::private_ports(alloc).contains(port))
}

/// The address to check: the service's endpoint, with the check's own port and address mode if it sets them.
fn address(alloc: &Allocation, node: &Node, check: &Check) -> Result<Target, String> {
    let group = alloc.job.as_deref().and_then(|j| j.group(&alloc.task_group)).ok_or("the allocation has no group")?;
    let mut service: Service = check.service.clone();
    for (check_field, service_field) in
        [(&check.check.port_label, &mut service.port_label), (&check.check.address_mode, &mut service.address_mode)]
    {
        if !check_field.is_empty() {
            service_field.clone_from(check_field);
        }
    }
    let (host, port) = endpoint(alloc, node, group, &service);
    if host.is_empty() {
        return Err(format!("the allocation has no address for address_mode {:?}", service.address_mode));
    }
    let port = u16::try_from(port).ok().filter(|p| *p > 0).ok_or_else(|| format!("service {:?} has no port", service.name))?;
    Ok(Target::Address { host, port })
}

/// A Compose service has no warnings. Its checks start at short intervals, because ingress and dependent services wait for the first pass.
async fn run_probe(check: Arc<Check>, target: Result<Target, String>, is_compose: bool, events: mpsc::Sender<Event>) {
    let [interval, timeout] = [check.check.interval, check.check.timeout].map(|span| span.max(MIN_DURATION).to_std());
    let mut probe = Probe::new(check.clone(), target, timeout);
    let mut pause = if is_compose { FIRST_PAUSE } else { interval };
    // A script may cost as much as the task's own start.
    let mut early_pause = (check.check.check_type != "script").then_some(FIRST_EARLY_PAUSE);
    let mut result = probe.run().await;
    loop {
        if is_compose && result.status == CheckStatus::Warning {
            result.status = CheckStatus::Critical;
        }
        pause = if result.status == CheckStatus::Passing { interval } else { interval.min(pause + pause / 4) };
        early_pause = early_pause.filter(|_| result.status != CheckStatus::Passing);
        send(&events, Event::CheckCompleted(check.id.clone(), result)).await;
        let due = Instant::now() + pause;
        result = match pass_before(due, &mut probe, &mut early_pause).await {
            Some(passed) => passed,
            None => {
                tokio::time::sleep_until(due).await;
                probe.run().await
            }
        };
    }
}

/// Tries a check that has never passed again and again until `due`, so that a site which listens 300 ms after its start does not wait for
/// the whole interval. Failures are not reported, because `check_restart` and `failures_before_critical` count those.
async fn pass_before(due: Instant, probe: &mut Probe, pause: &mut Option<Duration>) -> Option<CheckResult> {
    loop {
        let pause = pause.as_mut().filter(|pause| **pause <= LAST_EARLY_PAUSE && Instant::now() + **pause < due)?;
        tokio::time::sleep(*pause).await;
        *pause += *pause / 8;
        let result = tokio::time::timeout_at(due, probe.run()).await.ok()?;
        if result.status == CheckStatus::Passing {
            return Some(result);
        }
    }
}
