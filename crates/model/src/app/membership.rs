//! Which jobs form an app, and which app that is. The servers, the CLI and the inventory all ask here.

use crate::{
    Job, JobId,
    release::{app_name, main_job},
    service::ingress::claimed_hostnames,
};
use std::collections::BTreeSet;

/// What tells the app of some jobs.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Evidence {
    /// The name from the file, the Compose project or `-app`.
    pub name: Option<String>,
    /// The job that stands for the app.
    pub main: Option<JobId>,
    /// The jobs.
    pub jobs: Vec<JobId>,
    /// Jobs that are left out on purpose.
    pub kept: Vec<JobId>,
    hosts: BTreeSet<String>,
    /// The apps whose variables the jobs read.
    variables: BTreeSet<String>,
}

impl Evidence {
    /// That of a file's jobs.
    pub fn of(jobs: &[Job]) -> Self {
        Self {
            main: main_job(jobs).map(|job| job.id.clone()),
            jobs: jobs.iter().map(|job| job.id.clone()).collect(),
            hosts: jobs.iter().flat_map(claimed_hostnames).map(|(host, _)| host.to_ascii_lowercase()).collect(),
            variables: jobs.iter().flat_map(Job::named_apps).map(str::to_owned).collect(),
            ..Self::default()
        }
    }
}

/// An app that the cluster has.
#[derive(Clone, Debug)]
pub struct Known {
    name: String,
    jobs: Vec<JobId>,
    hosts: Vec<String>,
}

impl Known {
    /// An app with the jobs that are not stopped, and its host names.
    pub fn new(name: &str, jobs: Vec<JobId>, hosts: Vec<String>) -> Self {
        Self { name: name.to_owned(), jobs, hosts }
    }
}

/// The app of the jobs, which may be a new one. `owner` looks up the app that a job is in now.
pub fn app_of(evidence: &Evidence, owner: impl Fn(&JobId) -> Option<Known>) -> Option<String> {
    // With a new main job, this is either a renamed app, or another project that also has a job such as `migrate`.
    let is_same_app = |app: &Known| {
        evidence.variables.contains(&app.name)
            || app.hosts.iter().any(|host| evidence.hosts.contains(&host.to_ascii_lowercase()))
            || app.jobs.iter().all(|id| evidence.jobs.contains(id) || evidence.kept.contains(id))
    };
    let main = evidence.main.as_ref();
    let current = || main.and_then(&owner).or_else(|| evidence.jobs.iter().filter_map(&owner).find(is_same_app));
    evidence.name.clone().or_else(|| current().map(|app| app.name)).or_else(|| main.map(app_name))
}

/// The migrations among an app's jobs. The steps of a batch pipeline are none: they are retried and replaced.
pub fn migrations(jobs: &[&Job]) -> BTreeSet<JobId> {
    if jobs.iter().all(|job| job.runs_once()) {
        return BTreeSet::new();
    }
    jobs.iter().filter(|job| jobs.iter().any(|other| other.awaits_completion_of(job))).map(|job| job.id.clone()).collect()
}

/// The app whose variable the jobs read, if there is exactly one.
pub fn variable_owner<'j>(jobs: &[&'j Job]) -> Option<&'j str> {
    let mut names = jobs.iter().flat_map(|job| job.named_apps());
    names.next().filter(|first| names.all(|name| name == *first))
}

/// The unnamed apps among declared jobs, each given with its file: the sets that share a file, a migration or an app's variable, if they
/// have one of the last two.
pub fn partition<'j>(declared: impl Iterator<Item = (&'j str, &'j Job)>) -> Vec<Vec<&'j Job>> {
    let mut sets: Vec<Vec<(&str, &Job)>> = Vec::new();
    for (file, job) in declared {
        let variable = variable_owner(&[job]);
        let is_related = |(name, other): &(&str, &Job)| {
            let shares_variable = variable.is_some() && variable_owner(&[other]) == variable;
            *name == file || shares_variable || job.awaits_completion_of(other) || other.awaits_completion_of(job)
        };
        let joined = sets.extract_if(.., |set| set.iter().any(is_related)).flatten().chain([(file, job)]).collect();
        sets.push(joined);
    }
    let is_app = |set: &Vec<&Job>| set.iter().any(|job| job.named_apps().next().is_some()) || !migrations(set).is_empty();
    sets.into_iter().map(|set| set.into_iter().map(|(_, job)| job).collect()).filter(is_app).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_common_job_alone_does_not_make_the_same_app() {
        let shop = Known::new("shop", vec!["web".into(), "db".into()], vec!["Shop.test".to_owned()]);
        // The main job comes first.
        for (name, jobs, host, variable, expected) in [
            (None, "web", "", "", "shop"),
            (None, "blog db", "blog.test", "blog", "blog"),
            (None, "site db", "shop.test", "", "shop"),
            (None, "site db", "", "shop", "shop"),
            (None, "admin web db", "", "", "shop"),
            (None, "a.b", "shop.test", "", "a-b"),
            (Some("blog"), "web db", "shop.test", "shop", "blog"),
        ] {
            let jobs: Vec<_> = jobs.split(' ').map(JobId::new).collect();
            let evidence = Evidence {
                name: name.map(str::to_owned),
                main: jobs.first().cloned(),
                jobs,
                kept: Vec::new(),
                hosts: [host.to_owned()].into(),
                variables: [variable.to_owned()].into(),
            };
            assert_eq!(app_of(&evidence, |id| shop.jobs.contains(id).then(|| shop.clone())).as_deref(), Some(expected), "{evidence:?}");
        }
    }
}
