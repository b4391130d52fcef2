//! Keeps a stage that has a copy of production's data from showing it, and from acting on it by itself.

use super::{services_mut, written_volumes};
use crate::{
    Job, JobType,
    backup_policy::BackupPolicy,
    container::image_setting,
    data_volume::DataVolume,
    service::routes::{Ingress, services},
};

/// The variable with the password of the stage's sites. A stage has it from its first `-from` on.
pub const PASSWORD_VARIABLE: &str = "stage/login";
/// The key of that password.
pub const PASSWORD_KEY: &str = "PASSWORD";
/// The user name that goes with it.
pub const USER: &str = "stage";

const AUTHORIZATION: &str = "Authorization";
/// The key of a periodic job's `meta` which says that its file lets it run in such a stage.
const CRON_KEY: &str = "floe_stage_cron";

/// Whether a route's job has not said who may visit it.
pub fn is_open(rules: &Ingress) -> bool {
    rules.allow.is_empty() && rules.basic_auth.is_empty()
}

fn open_routes(job: &mut Job) -> impl Iterator<Item = &mut Ingress> {
    let routed = job.task_groups.iter_mut().flat_map(services_mut).filter(|service| service.all_hostnames().next().is_some());
    routed.map(|service| &mut **service.ingress.get_or_insert_default()).filter(|rules| is_open(rules))
}

/// Puts a password in front of the open routes. Returns whether there are any.
pub fn require_password(job: &mut Job, hash: &str) -> bool {
    let mut has_any = false;
    for rules in open_routes(job) {
        rules.basic_auth.insert(USER.to_owned(), hash.to_owned());
        // An app with logins of its own, such as Gitea, would refuse the request as a wrong one. An empty value removes the header.
        if !rules.request_headers.keys().any(|name| name.eq_ignore_ascii_case(AUTHORIZATION)) {
            rules.request_headers.insert(AUTHORIZATION.to_owned(), String::new());
        }
        has_any = true;
    }
    has_any
}

/// States that the open routes admit everyone, because ingress does not serve them otherwise.
pub fn publish(job: &mut Job) {
    open_routes(job).for_each(|rules| rules.allow = ["0.0.0.0/0", "::/0"].map(str::to_owned).into());
}

/// Suspends a periodic job, unless it `is_wanted` or its file states `enabled`. Returns whether it did.
pub fn suspend(job: &mut Job, is_wanted: bool) -> bool {
    let Some(periodic) = &mut job.periodic else { return false };
    let suspends = !is_wanted && periodic.enabled.is_none();
    if suspends {
        periodic.enabled = Some(false);
    } else {
        job.meta.insert(CRON_KEY.to_owned(), true.to_string());
    }
    suspends
}

/// Whether a periodic job may launch in such a stage. A version from before the stage was filled may not.
pub fn may_launch(job: &Job) -> bool {
    job.meta.contains_key(CRON_KEY)
}

/// The volumes of a job that runs Redis or Valkey. A copy would have production's queue, which the stage's workers then run.
pub fn queue_volumes(job: &Job) -> Vec<DataVolume> {
    const PROGRAMS: [&str; 5] = ["redis", "redis-stack", "redis-stack-server", "valkey", "keydb"];
    let is_queue = |image: &str| {
        image.split('@').next().and_then(|name| name.rsplit('/').next()?.split(':').next()).is_some_and(|name| PROGRAMS.contains(&name))
    };
    let mut tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    // That is its name in the short form, whatever the image is called.
    let has_queue = job.id == "redis" || tasks.any(|task| image_setting(task, "image").is_some_and(is_queue));
    if has_queue { written_volumes([job]) } else { Vec::new() }
}

/// Whether the job keeps running without being called, as one does that takes its work from a table.
pub fn is_worker(job: &Job) -> bool {
    let is_database = job.task_groups.iter().filter_map(|group| group.backup.as_ref()).any(BackupPolicy::uses_scratch);
    let is_called = is_database || services(job).any(|service| !service.port_label.is_empty());
    job.job_type == JobType::Service && !job.stop && !is_called && queue_volumes(job).is_empty()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::{Value, json};

    fn job(value: Value) -> Job {
        crate::wire::from_value(value).unwrap().value
    }

    #[test]
    fn what_the_file_states_stays() {
        for (ingress, expected) in [(json!(null), true), (json!({ "Compress": true }), true), (json!({ "Allow": ["0.0.0.0/0"] }), false)] {
            let mut site =
                job(json!({ "TaskGroups": [{ "Services": [{ "Hostnames": ["a.com"], "Ingress": ingress }, { "Name": "db" }] }] }));
            assert_eq!(require_password(&mut site, "hash"), expected);
            assert_eq!(
                services(&site).flat_map(|service| &service.ingress).flat_map(|rules| &rules.basic_auth).count(),
                usize::from(expected)
            );
            let removed = services(&site).flat_map(|service| &service.ingress).filter_map(|rules| rules.request_headers.get(AUTHORIZATION));
            assert_eq!(removed.collect::<Vec<_>>(), Vec::from_iter(expected.then_some("")));
        }
        let suspends = |periodic| suspend(&mut job(json!({ "Periodic": periodic })), false);
        assert_eq!([json!({}), json!({ "Enabled": true }), json!(null)].map(suspends), [true, false, false]);
    }

    #[test]
    fn a_queue_is_known_by_its_image() {
        let volumes = |image| {
            let config = json!({ "image": image, "mount": [{ "type": "volume", "source": "v", "target": "/data" }] });
            queue_volumes(&job(json!({ "TaskGroups": [{ "Tasks": [{ "Driver": "docker", "Config": config }] }] }))).len()
        };
        assert_eq!(["redis:8", "localhost:5000/valkey/valkey@sha256:00", "redis/redisinsight", "postgres"].map(volumes), [1, 1, 0, 0]);
    }
}
