//! Decides the deployments of jobs with `update.max_error_rate` or `update.max_success_drop`.

use super::{Target, Traffic};
use floe_model::{
    Deployment, DeploymentId, Job, JobId, Nanos, TaskGroup, Timestamp,
    deployment::{AWAITS_REQUESTS, DeploymentStatus},
    service::{Service, requirements::group_services, routes::services},
    traffic::RequestCounts,
};
use floe_state::{
    Command, State,
    rollout::{DeploymentAction, RolloutChange},
};
use std::collections::BTreeMap;

/// How long the new version serves alone before it passes.
const WATCH_TIME: Nanos = Nanos::from_secs(15);
/// How long a verdict waits while there is doubt, or an ingress node does not report.
const MAX_WAIT: Nanos = Nanos::from_mins(1);
/// How far before the deployment the old version's requests count.
const BASELINE_TIME: Nanos = Nanos::from_mins(5);
/// Fewer requests prove nothing, whether they fail or not.
const MIN_REQUESTS: u64 = 5;

/// For each deployment that waits only for its requests: since when, and when its watch last began.
#[derive(Debug, Default)]
pub struct Judge(BTreeMap<DeploymentId, (Nanos, Nanos)>);

/// Whether the new error rate is more than `limit` percentage points above the old one, by two standard errors.
fn is_worse(new: &RequestCounts, old: &RequestCounts, limit: i64) -> bool {
    let variance = |counts: &RequestCounts| counts.error_rate() * (1.0 - counts.error_rate()) / counts.conclusive().max(1) as f64;
    let margin = 2.0 * (variance(new) + variance(old)).sqrt();
    new.failed() >= MIN_REQUESTS && new.error_rate() - old.error_rate() - margin > limit as f64 / 100.0
}

/// The same requests, with status 4xx counted as failed.
fn strictly(counts: &RequestCounts) -> RequestCounts {
    RequestCounts { client_errors: 0, server_errors: counts.server_errors.saturating_add(counts.client_errors), ..counts.clone() }
}

/// Whether the new version may exceed the limit. If it clearly does, the error has its failures and those of the old one.
fn may_exceed([new, old, beside]: &[RequestCounts; 3], limit: i64) -> Result<bool, String> {
    // If the old version fails beside the new one, the cause is elsewhere.
    if is_worse(new, old, limit) && (beside.failed() < MIN_REQUESTS || is_worse(new, beside, limit)) {
        return Err(format!("{} of {} requests, against {} of {} before", new.failed(), new.conclusive(), old.failed(), old.conclusive()));
    }
    Ok(new.error_rate() - old.error_rate().max(beside.error_rate()) > limit as f64 / 100.0)
}

impl Traffic {
    /// A group's requests since a time, to the selected versions of its job.
    fn of_group(&self, job: &Job, group: &TaskGroup, since: Nanos, is_selected: impl Fn(u64) -> bool) -> RequestCounts {
        self.of_sites(job, group, since, |target| target.is_some_and(|(id, version)| *id == job.id && is_selected(*version)))
    }

    /// The requests that found no instance, because the update had stopped the old one first.
    fn interrupted(&self, job: &Job, since: Nanos) -> u64 {
        job.task_groups.iter().map(|group| self.of_sites(job, group, since, |target| target.is_none()).failed()).sum()
    }

    fn of_sites(&self, job: &Job, group: &TaskGroup, since: Nanos, is_selected: impl Fn(Option<&(JobId, u64)>) -> bool) -> RequestCounts {
        let mut sum = RequestCounts::default();
        for (Target { site, version }, (window, _)) in self.targets.iter().filter(|(target, _)| target.site.namespace == job.namespace) {
            // A renamed service is recognized by its host name.
            let is_gone = || services(job).all(|service| service.name != site.service);
            let serves = |service: &Service| service.name == site.service || (service.hostnames.contains(&site.hostname) && is_gone());
            if is_selected(version.as_ref()) && group_services(group).any(serves) {
                window.since(since).for_each(|requests| sum.add(requests));
            }
        }
        sum
    }

    /// The new version's requests and whether they leave doubt, or why they fail the deployment.
    fn compare(&self, state: &State, job: &Job, deployment: &Deployment, start: Nanos) -> Result<(RequestCounts, bool), String> {
        let (mut all, mut has_doubt, key) = (RequestCounts::default(), false, job.key());
        let has_failed = |version| state.deployments_of_job(&key).any(|d| d.job_version == version && d.status == DeploymentStatus::Failed);
        let is_old = |version| version < job.version && !has_failed(version);
        for group in deployment.task_groups.keys().filter_map(|name| job.group(name)).filter(|group| group.has_request_limit()) {
            let new = self.of_group(job, group, start, |version| version == job.version);
            let old = self.of_group(job, group, Nanos(start.0.saturating_sub(BASELINE_TIME.0)), is_old);
            // Without one, a scanner's 404s would fail the deployment of a site that has no visitors.
            let has_baseline = old.conclusive() >= MIN_REQUESTS;
            let counts = [new.clone(), old, self.of_group(job, group, start, is_old)];
            if let Some(limit) = group.max_error_rate() {
                has_doubt |= may_exceed(&counts, limit).map_err(|failures| format!("group {:?} failed {failures}", group.name))?;
            }
            if has_baseline && let Some(limit) = group.max_success_drop() {
                has_doubt |= may_exceed(&counts.each_ref().map(strictly), limit)
                    .map_err(|failures| format!("group {:?} gave status 4xx or failed for {failures}", group.name))?;
            }
            // Requests that hang are not counted yet, so a busy site seems to have gone quiet.
            let was_busy = self.of_group(job, group, Nanos(start.0.saturating_sub(WATCH_TIME.0)), is_old).conclusive() >= MIN_REQUESTS;
            has_doubt |= was_busy && new.conclusive() < MIN_REQUESTS;
            all.add(&new);
        }
        Ok((all, has_doubt))
    }

    /// Names an instance of the deployment that does not listen.
    fn refusal(&self, state: &State, job: &Job, deployment: &Deployment) -> Option<String> {
        let refusing = self.unreachable.values().flatten().filter(|instance| instance.is_refused);
        let mut own = refusing.filter_map(|instance| state.alloc(&instance.alloc_id)).filter(|alloc| alloc.deployment_id == deployment.id);
        let alloc = own.find(|alloc| !alloc.is_terminal() && job.group(&alloc.task_group).is_some_and(TaskGroup::has_request_limit))?;
        Some(format!("allocation {} refuses connections from ingress", alloc.id.short()))
    }
}

impl Judge {
    /// The verdicts that are due. `silent` names the ingress nodes that have not reported.
    pub fn step(&mut self, state: &State, traffic: &Traffic, silent: &[String], (wall, now): (Timestamp, Nanos)) -> Vec<Command> {
        let (watched, mut commands) = (std::mem::take(&mut self.0), Vec::new());
        for deployment in state.deployments().filter(|deployment| deployment.status == DeploymentStatus::Running) {
            let is_waiting = deployment.status_description == AWAITS_REQUESTS;
            let command = |action| Command::Rollout(RolloutChange::Deployment(deployment.id.clone(), action).into());
            let Some(job) = state.job_with_error_limit(deployment) else {
                // Nothing else would end the wait. The scheduler cancels the deployment of a replaced version.
                if is_waiting && state.job(&deployment.job_key()).is_some_and(|job| job.version == deployment.job_version) {
                    let remark = "max_error_rate was not checked, because the stable versions changed";
                    commands.push(command(DeploymentAction::PassRequests(remark.to_owned())));
                }
                continue;
            };
            let (since, watch) = watched.get(&deployment.id).copied().unwrap_or((now, now));
            let watch = if silent.is_empty() || now > since.saturating_add(MAX_WAIT) { watch } else { now };
            self.0.extend(is_waiting.then(|| (deployment.id.clone(), (since, watch))));
            let start = Nanos(now.0.saturating_sub(wall.since(Timestamp(deployment.create_time)).0)).min(since);
            let action = match (traffic.compare(state, job, deployment, start), traffic.refusal(state, job, deployment)) {
                (Err(reason), _) => DeploymentAction::FailRequests(reason),
                _ if !is_waiting || now < watch.saturating_add(WATCH_TIME) => continue,
                (Ok((_, true)), _) | (_, Some(_)) if now < since.saturating_add(MAX_WAIT) => continue,
                (_, Some(reason)) => DeploymentAction::FailRequests(reason),
                (Ok((new, _)), None) => DeploymentAction::PassRequests(remark(&new, traffic.interrupted(job, start), silent)),
            };
            commands.push(command(action));
        }
        commands
    }
}

fn remark(new: &RequestCounts, interrupted: u64, silent: &[String]) -> String {
    let counted = match new.conclusive() {
        count @ ..MIN_REQUESTS => format!("too few requests to check max_error_rate: {} of {count} failed", new.failed()),
        count if new.client_errors > 0 => format!("{} of {count} requests failed, and {} got status 4xx", new.failed(), new.client_errors),
        count => format!("{} of {count} requests failed", new.failed()),
    };
    let counted = if interrupted == 0 { counted } else { format!("{interrupted} requests failed while no instance ran; then {counted}") };
    if silent.is_empty() { counted } else { format!("{counted}; no report from ingress on {}", silent.join(", ")) }
}
