//! What `-unattended` leaves to an operator, and its notification.

use super::{Apply, Prepared, run::StepRunner, silence};
use crate::commands::cluster::remote::Probe;
use anyhow::{Context, bail, ensure};
use floe_api::problems::UpdateReport;
use floe_inventory::deploy::{Activation, Step};
use floe_model::{
    Timestamp,
    problem::{Problem, Severity, Silence},
};
use std::{collections::BTreeMap, time::Duration};

const BY_HAND: &str = "run floe cluster apply without -unattended";
/// A problem ends a few seconds after its cause, and later under a new leader.
const PROBLEM_LAG: Duration = Duration::from_secs(20);

impl Apply<'_> {
    /// Fails unless every host is in the cluster and has its secrets.
    pub(super) fn require_members(&self, probes: &BTreeMap<String, Probe>) -> anyhow::Result<()> {
        for (host, probe) in self.hosts.iter().zip(probes.values()) {
            ensure!(probe.facts.is_installed && probe.facts.has_joined, "{}: it is not in the cluster yet: {BY_HAND}", host.name);
            if let Some(missing) = self.store.missing_on(&self.project.declared, host, probe)?.first() {
                bail!("{}: it lacks the secret {}: {BY_HAND}", host.name, missing.path);
            }
        }
        Ok(())
    }

    pub(super) fn check_unattended(&self, prepared: &Prepared<'_>) -> anyhow::Result<()> {
        let steps = &prepared.deployment.steps;
        if let Some(step) = steps.iter().find(|step| changes_membership(step)) {
            bail!("the plan has a step that needs an operator ({step}): {BY_HAND}");
        }
        if self.require_no_critical_problem().is_ok() {
            return Ok(());
        }
        // The cause may be a node that an interrupted run left drained, which would then block every later run.
        let runner = StepRunner { apply: self, prepared };
        let mut patience = PROBLEM_LAG;
        for step in steps {
            let (Step::Undrain { host, id } | Step::Activate(Activation { host, id: Some(id), .. })) = step else { continue };
            let (host, machine) = runner.host(host)?;
            if machine.facts.is_drained && !self.args.dry_run {
                self.report.preparing(&host.name, "ending the drain of an interrupted run");
                runner.undrain(host, id)?;
                patience = runner.timeout();
            }
        }
        runner.retry(patience, || self.require_no_critical_problem())
    }

    pub(super) fn require_no_critical_problem(&self) -> anyhow::Result<()> {
        let (problems, silences) = self.api.problems().context("list the cluster's problems")?;
        let critical = blocking(&problems, &silences, Timestamp(crate::output::now_nanos()));
        ensure!(
            critical.is_empty(),
            "a critical problem is open: {}. Fix it, add a silence of your own, or {BY_HAND}",
            critical.join("; ")
        );
        Ok(())
    }
}

fn changes_membership(step: &Step) -> bool {
    match step {
        Step::Install { .. } | Step::Join { .. } | Step::Repair { .. } | Step::Remove { .. } => true,
        Step::Activate(activation) => activation.id.is_none(),
        Step::Undrain { .. } | Step::Finalize | Step::Jobs => false,
    }
}

/// The summaries of the critical problems that no operator has silenced. A killed run leaves its own silence behind.
fn blocking<'a>(problems: &'a [Problem], silences: &[Silence], now: Timestamp) -> Vec<&'a str> {
    let is_accepted = |problem| silences.iter().any(|silence| silence.comment != silence::COMMENT && silence.covers(problem, now));
    let critical = problems.iter().filter(|problem| problem.severity == Severity::Critical && !is_accepted(*problem));
    critical.map(|problem| problem.summary.as_str()).collect()
}

/// Describes a run by its finished steps and its error.
pub(super) fn outcome(done: &[Step], skipped: &[String], error: Option<&anyhow::Error>) -> UpdateReport {
    let mut lines = Vec::from_iter(error.map(|error| format!("{error:#}")));
    lines.extend(done.iter().map(|step| format!("Done: {step}")));
    if lines.is_empty() {
        lines.push("The hosts were already up to date.".to_owned());
    }
    lines.extend(skipped.iter().map(|host| format!("Skipped, and not updated: {host}")));
    let mut report = UpdateReport::new(lines.join("\n"));
    report.has_failed = error.is_some();
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_operators_silence_lets_a_critical_problem_pass() {
        let problem = |severity: Severity| Problem { severity, summary: severity.to_string(), ..Problem::default() };
        let problems = [Severity::Warning, Severity::Critical].map(problem);
        let under = |comment: &str| {
            let silence = Silence { comment: comment.to_owned(), end_time: Timestamp(9), ..Silence::default() };
            blocking(&problems, &[silence], Timestamp(1))
        };
        assert_eq!(under(silence::COMMENT), ["critical"]);
        assert!(under("known").is_empty());
    }
}
