//! Performs the steps of a deployment.

use super::{
    Apply, POLL_INTERVAL, Prepared,
    health::{ServiceHealth, member_problem, stacked_since},
    install::Installation,
};
use crate::commands::cluster::{
    remote::{ClusterView, Locks, Remote, probe_all},
    secrets::{self, SecretKind, Upload},
};
use anyhow::{Context, anyhow, bail, ensure};
use floe_api::types::{DrainSpec, NodeDrainRequest};
use floe_inventory::{
    Host,
    deploy::{Activation, Machine, Step},
};
use floe_model::{Nanos, StringMap, phrase::Phrase};
use std::time::{Duration, Instant};

/// How long a machine may take to reboot. Bare-metal servers take minutes.
pub(super) const REBOOT_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// How long a new server may take to become a voter, beyond `-timeout`.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct StepRunner<'a> {
    pub(super) apply: &'a Apply<'a>,
    pub(super) prepared: &'a Prepared<'a>,
}

impl StepRunner<'_> {
    pub(super) fn run_all(&self, locks: &mut Locks<'_>) -> anyhow::Result<()> {
        let steps = &self.prepared.deployment.steps;
        let last_drain = steps.iter().rposition(|step| matches!(step, Step::Activate(Activation { drain: true, .. })));
        let before = last_drain.map(|_| self.view()).transpose()?;
        for (step, number) in steps.iter().zip(1..) {
            locks.renew()?;
            self.apply.report.start_step(step, number, steps.len());
            let result = self.step(step);
            if let Some(before) = before.as_ref().filter(|_| result.is_ok() && last_drain == Some(number - 1))
                && let Err(error) = self.spread(before)
            {
                crate::output::warning(&format!("some instances may share a node; see floe doctor: {error:#}"));
            }
            self.apply.report.end_step(step, result.is_ok());
            result?;
        }
        // Close the temporary firewall openings on every host. An interrupted run may have opened them, even if this run has not.
        if steps.iter().any(|step| matches!(step, Step::Remove { .. })) {
            self.apply.hosts.iter().try_for_each(|host| Remote(host).run(&["close"]).map(drop))?;
        }
        Ok(())
    }

    /// Moves one instance of each group that the drains have left on one node, as `floe alloc stop` does.
    fn spread(&self, before: &ClusterView) -> anyhow::Result<()> {
        let view = self.view()?;
        let (health, stacked) = (ServiceHealth::from_view(&view), stacked_since(before, &view));
        for alloc in &stacked {
            self.apply.api.write("PUT", &format!("/v1/allocation/{}/stop", alloc.id), &())?;
        }
        self.retry(self.timeout(), || {
            let view = self.apply.api.view()?;
            let is_replaced = |old: &str| view.allocs.iter().all(|alloc| alloc.id != old || !alloc.next_allocation.is_empty());
            let waiting = stacked.iter().find(|old| !is_replaced(old.id.as_str())).map(|old| format!("{} is not replaced yet", old.name));
            match waiting.or_else(|| ServiceHealth::from_view(&view).worse_than(&health)).filter(|_| !stacked.is_empty()) {
                Some(reason) => bail!("moving instances apart: {reason}"),
                None => Ok(()),
            }
        })
    }

    fn step(&self, step: &Step) -> anyhow::Result<()> {
        match step {
            Step::Install { host } => self.install(host),
            Step::Activate(activation) => self.activate(activation),
            // The remaining servers are then changed by an ordinary plan, which keeps quorum.
            Step::Repair { .. } if self.apply.api.has_leader() => {
                self.apply.report.waiting("skipped: the cluster has a leader");
                Ok(())
            }
            Step::Repair { host, reboot } => {
                self.activate(&Activation { host: host.clone(), id: None, drain: false, reboot: *reboot, restarts_agent: true })
            }
            Step::Join { host } => self.join(self.host(host)?.0),
            Step::Undrain { host, id } => self.undrain(self.host(host)?.0, id),
            Step::Remove { host, id, is_server, drain } => {
                if let Some(refusal) = self.retry(self.timeout(), || self.apply.volume_refusal(host, id, *drain))? {
                    bail!(refusal);
                }
                self.remove(id, *is_server, *drain).with_context(|| format!("{host}: remove it"))
            }
            Step::Finalize => self.finalize(),
            Step::Jobs => self.submit_jobs(),
        }
    }

    pub(super) fn host(&self, name: &str) -> anyhow::Result<(&Host, &Machine)> {
        let found = self.apply.project.declared.hosts.get(name).zip(self.prepared.machines.get(name));
        found.with_context(|| format!("invariant: {name} is planned, so it was probed"))
    }

    pub(super) fn timeout(&self) -> Duration {
        self.apply.args.timeout.to_std()
    }

    /// Retries `check` until it succeeds or times out. Errors are shown as progress, and the last one is returned.
    pub(super) fn retry<T>(&self, limit: Duration, mut check: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let started = Instant::now();
        loop {
            match check() {
                Err(error) if started.elapsed() < limit => self.apply.report.waiting(&format!("{error:#}")),
                result => return result,
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Wraps `check` so that it succeeds only after passing continuously for `-min-healthy-time`.
    pub(super) fn require_stable(&self, mut check: impl FnMut() -> anyhow::Result<()>) -> impl FnMut() -> anyhow::Result<()> {
        let (required, mut since) = (self.apply.args.min_healthy_time.to_std(), None);
        move || {
            check().inspect_err(|_| since = None)?;
            ensure!(since.get_or_insert_with(Instant::now).elapsed() >= required, "healthy, but not yet for -min-healthy-time");
            Ok(())
        }
    }

    pub(super) fn view(&self) -> anyhow::Result<ClusterView> {
        self.retry(self.timeout(), || self.apply.api.view()).context("query the cluster")
    }

    /// Returns the secrets to copy to a host. A host that joins an existing cluster gets a new host secret, because its previous one may
    /// already have been used to join.
    pub(super) fn uploads(&self, host: &Host) -> anyhow::Result<&[Upload<'_>]> {
        let uploads = self.prepared.uploads.get(&host.name).map_or([].as_slice(), Vec::as_slice);
        if uploads.iter().any(|upload| upload.kind == SecretKind::Host) {
            self.apply.store.issue_host_secret(host, !self.prepared.is_first_start)?;
        }
        Ok(uploads)
    }

    fn install(&self, name: &str) -> anyhow::Result<()> {
        let (host, machine) = self.host(name)?;
        let probe = || probe_all(&[host], |_| Vec::new())?.remove(name).map(|probe| probe.facts).context("invariant: it was probed");
        // Probe again: the plan may be stale by now, and nixos-anywhere does not check the host key.
        let facts = probe()?;
        ensure!(!facts.is_installed && !facts.has_joined, "{name}: it is no longer empty, and was not erased: run this command again");
        let disko_script = self.prepared.disko_scripts.get(name).map(String::as_str);
        let extra = secrets::stage(self.apply.store, host, self.uploads(host)?)?;
        let (apply, system) = (self.apply, &machine.target.system.path);
        Installation { apply, machine: apply.survey.get(name)?, system, disko_script }.run(extra.path())?;
        let has_booted = || match probe() {
            Ok(facts) if facts.is_installed => Ok(()),
            Ok(_) => bail!("it still runs the installer or a rescue system"),
            Err(error) if Phrase::Unreachable.is_in(&error.to_string()) => bail!("it is rebooting"),
            Err(error) => Err(error),
        };
        self.retry(REBOOT_TIMEOUT, has_booted).with_context(|| format!("{name}: it did not boot the installed system; check its console"))
    }

    fn join(&self, host: &Host) -> anyhow::Result<()> {
        if !self.prepared.is_first_start {
            // Move leadership away from a server that is skipped or about to be removed. It still runs the old configuration, so its
            // firewall does not admit the new host.
            let servers = self.view()?.health.servers;
            let outdated = servers.iter().find(|server| server.leader && !self.prepared.machines.contains_key(&server.name));
            outdated.map_or(Ok(()), |leader| self.transfer_leadership(&leader.id))?;
        }
        let has_joined = || {
            let id = Remote(host).healthy_agent_id()?;
            member_problem(&self.apply.api.view()?, &id, host.role).map_or(Ok(()), |problem| Err(anyhow!(problem)))
        };
        self.retry(self.timeout() + PROMOTION_TIMEOUT, has_joined).map_err(|error| {
            anyhow!("{}: it did not join: {error:#}. Check that it reaches the servers' addresses{}", host.name, journal_tail(Remote(host)))
        })
    }

    /// With `eligible_after`, the leader ends the drain's effect if this process dies.
    pub(super) fn drain(&self, id: &str, eligible_after: Option<Nanos>) -> anyhow::Result<()> {
        let mut meta = StringMap::from([("message".to_owned(), "floe cluster apply".to_owned())]);
        meta.extend(eligible_after.map(|time| (floe_state::drain::ELIGIBLE_AFTER_KEY.to_owned(), time.to_string())));
        let deadline = self.apply.args.drain_deadline;
        let request =
            NodeDrainRequest { drain_spec: Some(DrainSpec { deadline, ignore_system_jobs: false }), meta, ..NodeDrainRequest::default() };
        self.retry(self.timeout(), || self.apply.api.write("PUT", &format!("/v1/node/{id}/drain"), &request))?;
        self.retry(deadline.to_std() + self.timeout(), || {
            let view = self.apply.api.view()?;
            let remaining = view.allocs.iter().filter(|alloc| alloc.node_id.as_str() == id && !alloc.client_status.is_terminal());
            let names: Vec<_> = remaining.map(|alloc| alloc.name.as_str()).take(5).collect();
            ensure!(
                !view.nodes.iter().any(|node| node.id.as_str() == id && node.drain),
                "draining: waiting for {}; what no other node can run stays until -drain-deadline ({deadline})",
                names.join(", ")
            );
            Ok(())
        })
    }

    pub(super) fn undrain(&self, host: &Host, id: &str) -> anyhow::Result<()> {
        let request = NodeDrainRequest { mark_eligible: true, ..NodeDrainRequest::default() };
        self.retry(self.timeout(), || self.apply.api.write("PUT", &format!("/v1/node/{id}/drain"), &request))?;
        Remote(host).run(&["drained", "no"]).map(drop)
    }

    /// Transfers leadership away from `id`, if it is the leader and another healthy voter exists.
    pub(super) fn transfer_leadership(&self, id: &str) -> anyhow::Result<()> {
        self.retry(self.timeout(), || {
            let servers = self.apply.api.view()?.health.servers;
            let candidates = servers.iter().filter(|server| server.id != id && server.voter && server.healthy);
            let successor = candidates.max_by_key(|server| self.prepared.machines.contains_key(&server.name));
            let Some(successor) = successor.filter(|_| servers.iter().any(|server| server.id == id && server.leader)) else {
                return Ok(());
            };
            self.apply.api.write("PUT", &format!("/v1/operator/raft/transfer-leadership?id={}", successor.id), &())?;
            bail!("transferring leadership to {}", successor.name)
        })
    }

    fn remove(&self, id: &str, is_server: bool, drain: bool) -> anyhow::Result<()> {
        let api = &self.apply.api;
        if drain {
            self.drain(id, None)?;
        }
        if is_server {
            self.transfer_leadership(id)?;
            // No quorum check is needed here: the leader refuses a removal that would lose quorum.
            self.retry(self.timeout(), || match api.view()?.health.servers.iter().any(|server| server.id == id) {
                true => api.write("DELETE", &format!("/v1/operator/raft/peer?id={id}"), &()),
                false => Ok(()),
            })?;
        }
        self.retry(self.timeout(), || {
            if api.view()?.nodes.iter().any(|node| node.id.as_str() == id) {
                if !is_server {
                    api.write("PUT", &format!("/v1/operator/node/{id}/revoke"), &())?;
                }
                // After an error the node stays listed as down, and the next run removes it again.
                let _ = api.write("PUT", &format!("/v1/node/{id}/purge"), &());
            }
            Ok(())
        })
    }

    fn finalize(&self) -> anyhow::Result<()> {
        let api = &self.apply.api;
        let finalize = || match api.upgrade_status()? {
            // That would cut these connections a moment after naming them.
            status if status.can_finalize() && !status.refused_connections.is_empty() => {
                for connection in &status.refused_connections {
                    let (from, to) = crate::commands::operator::upgrade::ends(connection);
                    crate::output::warning(&format!("connections from {from} to {to} will be refused. {}", connection.remedy));
                }
                crate::output::warning(
                    "the upgrade is not final yet. It becomes final within a day, or with: floe operator upgrade finalize",
                );
                Ok(())
            }
            status if status.can_finalize() => api.write("PUT", "/v1/operator/upgrade/finalize", &()),
            status if !status.outdated_servers.is_empty() => {
                crate::output::warning(&format!(
                    "the upgrade is not final: the flake gives {} an older floe",
                    status.outdated_servers.join(", ")
                ));
                Ok(())
            }
            _ => Ok(()),
        };
        self.retry(self.timeout(), finalize).context("the hosts are up to date, but the upgrade is not final")
    }
}

/// The tail of a host's activation log and agent journal, for appending to an error.
pub(super) fn journal_tail(remote: Remote<'_>) -> String {
    quote_log(&remote.run(&["journal"]).unwrap_or_default())
}

pub(super) fn quote_log(text: &str) -> String {
    // Replace control characters: the text comes from the host, and must not control the terminal.
    text.lines().map(|line| format!("\n  | {}", line.replace(char::is_control, " "))).collect()
}
