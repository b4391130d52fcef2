//! Activates a NixOS system on one host, as a trial: the `guard.sh` script runs the activation on the host, and rolls back automatically
//! unless the CLI confirms that the host is healthy.

use super::{
    POLL_INTERVAL,
    health::{ServiceHealth, member_problem},
    run::{REBOOT_TIMEOUT, StepRunner, journal_tail},
};
use crate::commands::cluster::{
    remote::{ClusterView, GUARD_SCRIPT, Remote, Trial},
    secrets,
};
use anyhow::{Context, anyhow, bail, ensure};
use floe_api::nixos;
use floe_inventory::{
    Host,
    deploy::{Activation, Machine, may_stop},
};
use floe_model::node::SchedulingEligibility;
use std::time::{Duration, Instant};

/// Extra time that the guard script waits beyond the CLI's timeout, so that a last-moment keep or roll-back verdict still arrives.
const GUARD_GRACE: Duration = Duration::from_secs(10);
/// A poll that succeeds only after this long has waited out a network outage.
const STALLED_POLL: Duration = Duration::from_secs(5);
const UNREACHABLE: &str = "it was unreachable over SSH";

/// Rolls back a host's trial generation and waits for the rollback to finish.
pub(super) fn roll_back(remote: Remote<'_>) -> anyhow::Result<()> {
    remote.run(&["verdict", "roll-back"])?;
    let started = Instant::now();
    while !Trial::read(remote).is_ok_and(|trial| trial.is_finished) {
        ensure!(started.elapsed() < REBOOT_TIMEOUT, "{}: its rollback did not finish: check its console", remote.0.name);
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

impl StepRunner<'_> {
    pub(super) fn activate(&self, activation: &Activation) -> anyhow::Result<()> {
        let (host, machine) = self.host(&activation.host)?;
        let (remote, name) = (Remote(host), &host.name);
        let before = if activation.id.is_some() { ServiceHealth::from_view(&self.view()?) } else { ServiceHealth::default() };
        let is_resumed = machine.facts.unconfirmed_system.is_some();
        let mut is_drained = machine.facts.is_drained;
        if !is_resumed {
            if let Some(id) = &activation.id {
                is_drained |= self.prepare_host(host, id, activation).with_context(|| format!("{name}: it was not changed"))?;
            }
            self.start_guard(host, machine, activation)?;
        }
        // Make the node eligible again as soon as it is a healthy member, because services may need it to recover.
        let mut drained = activation.id.as_deref().filter(|_| is_drained && host.role.is_client());
        let is_healthy = || {
            let Some(id) = &activation.id else { return Ok(()) };
            let mut view = self.check_member(host, id, &machine.target.system.path)?;
            if let Some(id) = drained {
                self.undrain(host, id)?;
                (drained, view) = (None, self.apply.api.view()?);
            }
            ServiceHealth::from_view(&view).worse_than(&before).map_or(Ok(()), |problem| Err(anyhow!(problem)))
        };
        let (status, problem) = self.supervise(remote, is_healthy)?;
        let undrained = drained.map_or(Ok(()), |id| self.undrain(host, id));
        match status.as_str() {
            "done" => undrained,
            "rolled-back" | "rebooting-back" => bail!(
                "{name}: the new generation failed, and the host returned to its previous one: {problem}. The rollout has stopped; fix the \
                 configuration and apply again{}",
                journal_tail(remote)
            ),
            _ => bail!(
                "{name}: the new generation failed ({problem}), and the rollback is not confirmed: check the host, and run there if \
                 needed: /var/lib/floe-apply/previous/bin/switch-to-configuration switch{}",
                journal_tail(remote)
            ),
        }
    }

    /// Drains the node and waits until the server can stop without losing quorum. Returns whether the node must be made eligible
    /// afterwards.
    fn prepare_host(&self, host: &Host, id: &str, activation: &Activation) -> anyhow::Result<bool> {
        let mut was_eligible = false;
        if activation.drain {
            was_eligible = self.apply.api.node(id)?.scheduling_eligibility == SchedulingEligibility::Eligible && host.role.is_client();
            if was_eligible {
                Remote(host).run(&["drained", "yes"])?;
            }
            let is_own = was_eligible || self.host(&host.name)?.1.facts.is_drained;
            self.drain(id, (is_own && self.apply.args.unattended).then_some(self.apply.args.timeout))?;
        }
        if activation.restarts_agent && host.role.is_server() {
            self.retry(self.timeout(), || {
                ensure!(may_stop(&self.apply.api.view()?.servers(), id), "stopping it would lose quorum: repair the unhealthy servers");
                Ok(())
            })?;
            self.transfer_leadership(id)?;
        }
        Ok(was_eligible)
    }

    fn start_guard(&self, host: &Host, Machine { facts, target }: &Machine, activation: &Activation) -> anyhow::Result<()> {
        secrets::copy(self.apply.store, host, self.uploads(host)?)?;
        let mode = if activation.reboot { "boot" } else { "switch" };
        let seconds = (self.timeout() + GUARD_GRACE).as_secs().to_string();
        // Request a restart if the new system would not cause one itself: an agent reads its secrets only when it starts.
        let restart = if activation.restarts_agent && !facts.restarts_agent(target) { "yes" } else { "no" };
        let keep_open = match self.prepared.deployment.keep_open.as_slice() {
            [] => String::new(),
            addresses => format!("{} {}", self.apply.project.declared.cluster.rpc_port, addresses.join(" ")),
        };
        Remote(host).run(&["arm", GUARD_SCRIPT, mode, &target.system.path, &seconds, restart, &keep_open]).map(drop)
    }

    fn check_member(&self, host: &Host, id: &str, system: &str) -> anyhow::Result<ClusterView> {
        Remote(host).healthy_agent_id()?;
        let view = self.apply.api.view()?;
        if let Some(problem) = member_problem(&view, id, host.role) {
            bail!(problem);
        }
        if host.role.is_client() {
            // Accept a missing attribute: older floe versions do not report their NixOS system.
            let reported = self.apply.api.responding_node(id)?.attributes.remove(nixos::SYSTEM);
            ensure!(reported.is_none_or(|reported| reported == system), "its node has not reached the servers since the activation");
        }
        Ok(view)
    }

    /// Monitors a trial activation until it finishes, and tells the guard script whether to keep it or roll back. Returns the guard's last
    /// status and the last problem seen.
    fn supervise(&self, remote: Remote<'_>, mut is_healthy: impl FnMut() -> anyhow::Result<()>) -> anyhow::Result<(String, String)> {
        let (required, name) = (self.apply.args.min_healthy_time.to_std(), &remote.0.name);
        let mut problem = "the activation failed".to_owned();
        let (mut last_contact, mut waiting_since, mut healthy_since, mut has_verdict) = (Instant::now(), None, None, false);
        let (mut last_poll, mut has_stalled) = (Instant::now(), false);
        loop {
            std::thread::sleep(POLL_INTERVAL);
            let polled = Trial::read(remote);
            // An open SSH connection outlasts a short outage, so its call hangs until the rollback restores the network, and does not fail.
            has_stalled |= polled.is_ok() && last_poll.elapsed() >= STALLED_POLL;
            last_poll = Instant::now();
            let trial = match polled {
                Ok(trial) if trial.is_finished && trial.has_expired && (waiting_since.is_none() || has_stalled && !has_verdict) => {
                    return Ok((trial.status, UNREACHABLE.to_owned()));
                }
                Ok(trial) if trial.is_finished => return Ok((trial.status, problem)),
                Ok(trial) => trial,
                Err(error) => {
                    ensure!(
                        last_contact.elapsed() < REBOOT_TIMEOUT + self.timeout(),
                        "{name}: it did not come back; check its console: {error:#}"
                    );
                    if !has_verdict && waiting_since.is_some() {
                        UNREACHABLE.clone_into(&mut problem);
                    }
                    healthy_since = None;
                    self.apply.report.waiting("unreachable over SSH; it rolls back by itself unless it is confirmed");
                    continue;
                }
            };
            last_contact = Instant::now();
            if trial.status != "waiting" || has_verdict {
                self.apply.report.waiting(&trial.status);
                continue;
            }
            let waited = waiting_since.get_or_insert_with(Instant::now).elapsed();
            match check_units(&trial).and_then(|()| is_healthy()) {
                Ok(()) => self.apply.report.waiting("healthy"),
                Err(error) => {
                    (problem, healthy_since) = (format!("{error:#}"), None);
                    self.apply.report.waiting(&problem);
                    has_verdict = waited >= self.timeout() && remote.run(&["verdict", "roll-back"]).is_ok();
                    continue;
                }
            }
            if healthy_since.get_or_insert_with(Instant::now).elapsed() >= required && remote.run(&["verdict", "keep"]).is_ok() {
                (problem, has_verdict) = ("it was confirmed too late, or the boot loader could not be updated".to_owned(), true);
            }
        }
    }
}

fn check_units(trial: &Trial) -> anyhow::Result<()> {
    ensure!(trial.failed_units.is_empty(), "these units failed: {}", trial.failed_units.join(", "));
    ensure!(trial.agent_state == "active", "floe.service is {}", trial.agent_state);
    Ok(())
}
