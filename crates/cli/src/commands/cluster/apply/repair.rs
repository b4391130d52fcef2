//! Brings back the leader of a cluster whose servers do not start, so that an ordinary plan can follow.

use super::{
    Apply, Prepared,
    report::{self, Disks},
    run::{StepRunner, quote_log},
};
use crate::{
    commands::cluster::remote::{Locks, Remote},
    output,
};
use anyhow::{anyhow, ensure};
use floe_inventory::{
    Host, PlanError,
    deploy::{DeployError, Target, repair},
};
use std::collections::BTreeMap;

/// Whether planning failed because the cluster has no leader.
pub(super) fn is_leaderless(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref(),
        Some(DeployError::NoCluster { .. } | DeployError::Cluster(PlanError::NoLeader | PlanError::NoQuorum { .. }))
    )
}

impl Apply<'_> {
    /// Fails with `cause` if there is nothing to repair.
    pub(super) fn repair(&self, cause: anyhow::Error, targets: &BTreeMap<String, Target>, locks: &mut Locks<'_>) -> anyhow::Result<()> {
        let mut prepared = self.observe(targets)?;
        prepared.deployment.steps = repair(&self.project.declared, &prepared.machines);
        let steps = &prepared.deployment.steps;
        ensure!(!steps.is_empty(), "{cause:#}{}", self.server_logs(&prepared));
        output::warning(&format!("no server responds with a leader{}", self.server_logs(&prepared)));
        self.check_secrets(&prepared)?;
        self.report.plan(&prepared.machines, steps, &Disks::new(), false);
        if self.args.dry_run {
            return Ok(());
        }
        report::confirm(steps, &Disks::new(), self.args.yes, &[])?;
        self.copy_systems(&prepared)?;
        let runner = StepRunner { apply: self, prepared: &prepared };
        runner.run_all(locks)?;
        let has_leader = || self.api.has_leader().then_some(()).ok_or_else(|| anyhow!("the repaired servers have elected no leader"));
        runner
            .retry(runner.timeout(), runner.require_stable(has_leader))
            .map_err(|error| anyhow!("{error}: {cause:#}{}", self.server_logs(&prepared)))
    }

    /// The last messages of each server's agent, to end a message.
    fn server_logs(&self, prepared: &Prepared<'_>) -> String {
        let log = |host: &Host| Remote(host).run(&["agent_log"]).unwrap_or_else(|error| format!("{error:#}"));
        self.joined_servers(&prepared.machines).iter().map(|host| format!("\nThe log of {}:{}", host.name, quote_log(&log(host)))).collect()
    }
}
