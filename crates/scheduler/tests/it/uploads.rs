//! Uploads are kept while a job can run or be reverted to them, and garbage-collected afterwards.

use crate::support::{World, service};
use floe_model::{AllocClientStatus, Job, Nanos, upload::Upload};
use floe_state::{
    Command, Outcome,
    command::Refusal,
    state::TRACKED_JOB_VERSIONS,
    uploads::{MAX_UPLOADS, Retention, UploadChange, UploadRefusal},
};

const RETENTION: Retention = Retention { tagged: Nanos::from_hours(168), untagged: Nanos::from_hours(1) };

fn digest(n: usize) -> String {
    format!("sha256:{n:064x}")
}

fn change(w: &mut World, change: UploadChange) -> Outcome {
    w.run(Command::Uploads(Box::new(change)))
}

fn push(w: &mut World, n: usize, tags: &[&str]) -> Outcome {
    let tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
    change(w, UploadChange::Put(Upload { namespace: "default".into(), digest: digest(n), tags, ..Upload::default() }))
}

fn remove(w: &mut World, n: usize, tag: Option<&str>) -> Outcome {
    change(w, UploadChange::Remove { namespace: "default".into(), digest: digest(n), tag: tag.map(str::to_owned) })
}

/// Collects now and after `hours`. Returns the numbers of the remaining uploads.
fn kept_after(w: &mut World, hours: i64) -> Vec<usize> {
    change(w, UploadChange::Collect(RETENTION));
    w.advance_clock(hours * 3600);
    change(w, UploadChange::Collect(RETENTION));
    assert_eq!(w.state.upload_collection(w.now, RETENTION), [], "the leader would keep writing");
    w.state.uploads().map(|upload| usize::from_str_radix(&upload.digest[7..], 16).unwrap()).collect()
}

fn cluster() -> World {
    let (mut w, mut node) = (crate::support::World::default(), crate::support::node(1));
    node.drivers.insert("nix".to_owned(), node.drivers["exec"].clone());
    w.add_node(node);
    w
}

fn using(n: usize) -> Job {
    let mut job = service(1);
    job.task_groups[0].tasks[0].driver = "nix".to_owned();
    job.task_groups[0].tasks[0].config.insert("closure".to_owned(), digest(n).into());
    job
}

#[test]
fn running_and_revertible_versions_keep_their_uploads() {
    let mut w = cluster();
    push(&mut w, 0, &[]);
    w.register(&using(0));
    w.process_due_evals();
    w.report_running("web", None);
    // The later versions are not scheduled, so the first keeps running after it has left the history.
    let last = TRACKED_JOB_VERSIONS + 1;
    for n in 1..=last {
        push(&mut w, n, &[]);
        w.register(&using(n));
    }
    assert_eq!(kept_after(&mut w, 1000), [0].into_iter().chain(2..=last).collect::<Vec<_>>());
    assert_eq!(remove(&mut w, 0, None), Outcome::Refused(Refusal::Upload(UploadRefusal::InUse("\"web\"".to_owned()))));
    w.report("web.g[0]", AllocClientStatus::Complete);
    w.deregister("web", true);
    assert_eq!(kept_after(&mut w, 0).len(), TRACKED_JOB_VERSIONS + 1, "the retention starts when the use ends");
    assert_eq!(kept_after(&mut w, 1), [0; 0]);
}

#[test]
fn a_tag_keeps_its_image_for_a_week_after_the_last_use() {
    let mut w = cluster();
    push(&mut w, 1, &["web:v1"]);
    push(&mut w, 2, &["web:v1"]);
    push(&mut w, 3, &["db:a", "db:b"]);
    assert_eq!(kept_after(&mut w, 167), [2, 3], "the tag has moved");
    w.register(&using(2));
    assert_eq!(remove(&mut w, 3, Some("db:a")), Outcome::Done);
    assert_eq!(w.state.upload(&"default".into(), &digest(3)).unwrap().tags, ["db:b"]);
    assert_eq!(kept_after(&mut w, 1), [2]);
    w.deregister("web", true);
    assert_eq!(kept_after(&mut w, 167), [2]);
    assert_eq!(kept_after(&mut w, 1), [0; 0]);
}

#[test]
fn a_namespace_has_a_limited_number_of_uploads() {
    let mut w = cluster();
    (0..MAX_UPLOADS).for_each(|n| assert_eq!(push(&mut w, n, &[]), Outcome::Done));
    assert_eq!(push(&mut w, MAX_UPLOADS, &[]), Outcome::Refused(Refusal::Upload(UploadRefusal::TooMany)));
    assert_eq!(push(&mut w, 0, &["web:v1"]), Outcome::Done);
}
