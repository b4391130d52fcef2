//! Apps that another app or an open namespace has called without their consent.

use crate::{Finding, Kind, finding::Object, text::job_command};
use floe_control::network_policy::refusals::{self, Refusal};
use floe_model::{CLOSED_APPS_SINCE, problem::Severity};
use floe_state::State;
use std::collections::BTreeMap;

pub(super) fn check(state: &State) -> Vec<Finding> {
    if state.cluster_version() < CLOSED_APPS_SINCE {
        return Vec::new();
    }
    let mut by_job = BTreeMap::<_, Vec<Refusal>>::new();
    for refusal in refusals::seen(state).into_iter().filter(|refusal| refusal.is_between_apps) {
        by_job.entry(refusal.job.clone()).or_default().push(refusal);
    }
    let finding = |(key, all): (Option<_>, Vec<Refusal>)| {
        let (job, first) = (state.job(&key?)?, all.first()?);
        let summary = format!("Job {:?} refuses connections from {}", job.id, first.from.as_ref()?);
        let causes =
            all.iter().filter_map(|own| Some(format!("A task in namespace {} has called its {}.", own.from.as_ref()?, own.destination)));
        let finding = Finding::new(Object::job(job), Kind::ConnectionRefused, Severity::Warning, &summary).causes(causes);
        Some(finding.next(&first.remedy, job_command("job status", job)))
    };
    by_job.into_iter().filter_map(finding).collect()
}
