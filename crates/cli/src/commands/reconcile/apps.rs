//! Finds the apps among the declared jobs, and releases each as `floe deploy` would.

use super::{Outcome, OutcomeCounts, Reconciler};
use crate::{
    commands::{generated::Secrets, job::ensure_same_region, plan, release, scope, source::Source},
    output::{self, diff},
};
use anyhow::{bail, ensure};
use floe_api::{ApiError, releases::ReleaseRequest, route::endpoint};
use floe_model::{
    Job, JobId,
    app::membership::{self, variable_owner},
    declared::Step,
    release::ReleaseAction,
};

/// Has the commit of the flake that declares the jobs.
const COMMIT_VARIABLE: &str = "FLOE_DECLARED_COMMIT";

impl Reconciler<'_> {
    /// The app that the namespace's files name. It has all the jobs there.
    pub(super) fn named_app(&self) -> Option<&str> {
        self.declared.jobs.values().find_map(|(_, source)| source.app.as_deref())
    }

    fn apps(&self) -> Vec<Vec<&Job>> {
        let declared = self.declared.jobs.values().map(|(file, source)| (file.as_str(), &source.job));
        if self.named_app().is_some() { vec![declared.map(|(_, job)| job).collect()] } else { membership::partition(declared) }
    }

    fn sources(&self, jobs: &[&Job]) -> Vec<&Source> {
        jobs.iter().filter_map(|job| self.declared.jobs.get(&job.id)).map(|(_, source)| source).collect()
    }

    async fn query(&self, jobs: &[&Job]) -> Result<scope::Query, ApiError> {
        let mut query = scope::consent(&Default::default());
        query.push(("named", self.named_app().is_some().to_string()));
        let upgrade = scope::due_upgrade(&self.client, self.sources(jobs)).await?;
        query.extend(upgrade.into_iter().flat_map(|volume| [("upgrade", volume.clone()), ("leave", volume)]));
        Ok(query)
    }

    /// Whether a named app cannot be released without the operator. Its jobs must then keep running where they were.
    pub(super) async fn is_held_back(&self) -> Result<bool, ApiError> {
        if self.named_app().is_none() {
            return Ok(false);
        }
        let request = self.request(&self.apps().concat(), &self.steps().await?);
        let query = [self.query(&self.apps().concat()).await?, vec![("review", "true".to_owned())]].concat();
        // The release itself reports the error.
        Ok(self.client.call(endpoint::PlanRelease, &query, &request).await.is_err())
    }

    /// Applies the steps: first those of single jobs, which apps may depend on, then the apps, and then what is left to prune.
    pub(super) async fn apply(&self, mut steps: Vec<Step>, counts: &mut OutcomeCounts) {
        let mut apps = self.apps();
        apps.retain(|jobs| jobs.iter().any(|job| self.is_in_scope(&job.id)));
        let is_in_app = |step: &Step| apps.iter().flatten().any(|job| job.id == *step.id());
        let is_single = |step: &mut Step| !is_in_app(step) && matches!(step, Step::Submit { .. } | Step::Refuse { .. });
        for step in steps.extract_if(.., is_single).collect::<Vec<_>>() {
            self.step(step, counts).await;
        }
        for jobs in &apps {
            let mut ids: Vec<JobId> = jobs.iter().map(|job| job.id.clone()).collect();
            match self.release(jobs, &steps, &mut ids, counts).await {
                Ok(()) => {}
                Err(error) => {
                    // The job with the data may be one that is no longer declared.
                    if error.downcast_ref().is_some_and(scope::needs_consent) {
                        steps.retain(|step| !matches!(step, Step::Prune { .. }));
                    }
                    counts.differences.extend(ids.iter().map(|id| self.difference(Outcome::Failed, id, &format!("{error:#}"))));
                    counts.record(Outcome::Failed, &ids.iter().map(JobId::as_str).collect::<Vec<_>>().join(", "), &format!("{error:#}"))
                }
            }
            steps.retain(|step| !ids.contains(step.id()));
        }
        for step in steps {
            self.step(step, counts).await;
        }
    }

    /// Releases an app if it has changed. Adds the jobs that its release prunes to `ids`.
    async fn release(&self, jobs: &[&Job], steps: &[Step], ids: &mut Vec<JobId>, counts: &mut OutcomeCounts) -> anyhow::Result<()> {
        if let Some(Step::Refuse { id, reason }) = steps.iter().find(|step| matches!(step, Step::Refuse { id, .. } if ids.contains(id))) {
            bail!("job {id:?} is refused: {reason}");
        }
        for job in jobs {
            ensure_same_region(&self.client, job).await?;
        }
        let (request, query, secrets) = (self.request(jobs, steps), self.query(jobs).await?, Secrets::of(&self.client, self.sources(jobs)));
        let mut planned = self.client.call(endpoint::PlanRelease, &query, &request).await?.value;
        if !self.scope.is_quiet {
            planned.warnings.iter().filter(|warning| !secrets.explains(warning)).for_each(|warning| output::warning(warning));
        }
        let mut outcomes = Vec::new();
        for job in planned.release.jobs.iter().filter(|job| job.action != ReleaseAction::Keep) {
            let outcome = match planned.plans.get(job.id.as_str()) {
                _ if job.action == ReleaseAction::Stop => Outcome::Pruned,
                Some(plan) if plan.job_modify_index == 0 => Outcome::Created,
                Some(plan) if job.is_migration() || plan::differs(plan) => Outcome::Changed,
                _ => Outcome::Unchanged,
            };
            ids.extend((outcome == Outcome::Pruned).then(|| job.id.clone()));
            outcomes.push((outcome, &job.id));
        }
        let mut detail = String::new();
        let has_changes = outcomes.iter().any(|(outcome, _)| *outcome != Outcome::Unchanged);
        if self.args.dry_run {
            let retry = release::hint(&self.client, "releases retry", &planned.release);
            ensure!(!(has_changes && planned.is_existing), "the last release had these jobs and did not succeed; {retry} repeats it");
            for job in jobs {
                let Some(plan) = planned.plans.get_mut(job.id.as_str()).filter(|plan| plan::differs(plan)) else { continue };
                plan::count_whole_rollouts(plan);
                plan.diff.iter().for_each(|found| counts.print(&diff::job(found, job.job_type, false)));
            }
        } else if has_changes {
            if let Some(name) = self.named_app() {
                scope::create_app(&self.client, name, &Vec::new()).await?;
            }
            self.generate(&secrets).await?;
            let started = self.client.call(endpoint::StartRelease, &query, &request).await?.value;
            let (made, retry) = (&started.release, release::hint(&self.client, "releases retry", &started.release));
            detail = format!("release {} of app {:?}", made.number, made.app);
            if started.is_existing && !made.is_running() {
                counts.unrepeated.extend(ids.iter().map(|id| self.key(id)));
                let cause = if made.description.is_empty() { String::new() } else { format!(" ({})", made.description) };
                bail!("{detail} had these jobs and ended as {}{cause}; {retry} repeats it", made.status);
            }
        } else {
            self.generate(&secrets).await?;
        }
        for (outcome, id) in outcomes {
            self.record(counts, outcome, id, if outcome == Outcome::Unchanged { "" } else { &detail });
        }
        Ok(())
    }

    fn request(&self, jobs: &[&Job], steps: &[Step]) -> ReleaseRequest {
        let is_pruned = |step: &&Step| matches!(step, Step::Prune { id, .. } if self.shared.skipped_file_defining(id.as_str()).is_none());
        let kept = self.declared.jobs.keys().chain(steps.iter().filter(|step| !is_pruned(step)).map(Step::id));
        let mut submissions = jobs.iter().map(|job| self.declared.jobs.get(&job.id).and_then(|(_, source)| source.submission.as_ref()));
        let first = submissions.next().flatten();
        ReleaseRequest {
            app: self.named_app().or(variable_owner(jobs)).unwrap_or_default().to_owned(),
            jobs: jobs.iter().map(|job| (*job).clone()).collect(),
            submission: first.filter(|_| submissions.all(|other| other == first)).cloned(),
            person: self.owner.name().to_owned(),
            commit: std::env::var(COMMIT_VARIABLE).unwrap_or_default(),
            prune: self.args.prune && self.declared.is_complete,
            keep: kept.filter(|id| jobs.iter().all(|job| job.id != **id)).cloned().collect(),
            // Every server reconciles, at each boot and after each failure.
            no_retry: true,
            ..ReleaseRequest::default()
        }
    }
}
