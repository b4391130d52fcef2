//! What a release takes and leaves, in new and in upgraded clusters.

use super::*;
use crate::support::node;
use floe_control::apps::{self, Consent, Intent, health::BREAKING_PROBLEMS};
use floe_model::{data_volume::LOCAL_ATTRIBUTE, problem::Problem};
use floe_problems::Kind;
use floe_state::{
    apps::{App, AppChange},
    problems::{ProblemChange, ProblemUpdate},
};

fn database(id: &str, volume: &str) -> Job {
    let fields = json!({"Volumes": {"v": {"Type": "host", "Source": volume}}, "Services": [{"Name": "db", "Provider": "nomad"}]});
    let mut job = with_group_fields(&job(id, JobType::Service, 1), fields);
    canonicalize(&mut job);
    job
}

/// The app at this cluster version, with its database on the volume `old`.
fn with_data(version: u32) -> World {
    let mut w = at_cluster_version(2, version);
    let mut host = node(2);
    for name in ["old", "new"] {
        host.host_volumes.insert(name.to_owned(), Default::default());
        host.attributes.insert(format!("{LOCAL_ATTRIBUTE}{name}"), "true".to_owned());
    }
    w.add_node(host);
    start(&mut w, &request([&app("1")[..3], &[database("db", "old")]].concat())).unwrap();
    assert_eq!(finish(&mut w), Status::Successful);
    w
}

#[test]
fn apps_wait_for_cluster_version_16_and_are_adopted_without_a_restart() {
    let mut w = with_data(15);
    let row = |w: &World| w.state.app(&"default".into(), "shop").unwrap();
    let change = |w: &World| Command::from(releases::begin(&w.state, releases::removal(&w.state, &row(w))).unwrap());
    assert_eq!((row(&w).create_index, change(&w).since()), (0, 15));
    let before = w.live_allocs("db")[0].id.clone();
    w = w.upgraded();
    assert_eq!([change(&w).since(), Command::from(AppChange::Create(App::default())).since()], [16, 16]);
    start(&mut w, &request([&app("1")[..3], &[database("db", "old")]].concat())).unwrap();
    assert_eq!((finish(&mut w), &w.live_allocs("db")[0].id, runs(&w)), (Status::Successful, &before, 1));
    let data: Vec<_> = row(&w).data.into_iter().map(|used| (used.mount.volume, used.first_release, used.last_release)).collect();
    assert_eq!(data, [("old".to_owned(), 1, 2)]);
}

#[test]
fn an_existing_cluster_is_refused_only_what_was_wrong_in_silence() {
    let mut reader = database("reader", "old");
    reader.task_groups[0].services.clear();
    for (name, job, prunes, was_silent) in [
        ("shop", database("db", "new"), false, false),
        ("shop", database("db17", "new"), true, true),
        ("blog", database("db", "old"), false, false),
        ("blog", reader, false, false),
        ("blog", database("blog-db", "new"), false, true),
    ] {
        for (w, is_new) in [(with_data(15), false), (with_data(15).upgraded(), false), (with_data(16), true)] {
            let intent = Intent { jobs: vec![&job], stopped: Vec::from_iter(prunes.then(|| "db".into())), ..Intent::default() };
            let review = |consent| apps::review(&w.state, &w.state.app_or_new(&"default".into(), name), &intent, &consent);
            let warnings = review(Consent::default()).ok().map(|review| review.warnings.len());
            assert_eq!(warnings, (!is_new && !was_silent).then_some(1), "{name} {}", job.id);
            let allowed = review(Consent { source: None, take_over: vec!["shop".to_owned()], leave: vec!["old".to_owned()] });
            assert_eq!(allowed.unwrap().warnings, [""; 0]);
        }
    }
}

#[test]
fn an_automatic_rollback_leaves_the_job_with_newer_data_alone() {
    let mut w = with_data(16);
    let mut jobs = app("2");
    jobs[0] = with_group_fields(&jobs[0], json!({"Update": {"AutoRevert": true}}));
    jobs[3] = database("db", "new");
    start(&mut w, &request(jobs)).unwrap();
    for _ in 0..3 {
        report(&mut w, false);
        migrate(&mut w, Complete);
    }
    w.advance_clock(3600);
    assert_eq!((finish(&mut w), latest(&w).restores, serving(&w)), (Status::Successful, 1, vec!["1".to_owned(); 2]));
    assert_eq!(w.state.job(&key("db")).unwrap().task_groups[0].volumes["v"].source, "new");
    assert!(latest(&w).job("db").unwrap().description.contains("volume \"new\""));
}

#[test]
fn auto_revert_does_not_return_a_job_to_its_old_volume() {
    for (version, expected) in [(15, "old"), (16, "new")] {
        let mut w = with_data(version);
        let reverting = with_group_fields(&database("db", "new"), json!({"Update": {"AutoRevert": true}}));
        start(&mut w, &request(vec![reverting])).unwrap();
        w.live_allocs("db").iter().for_each(|alloc| w.report_alloc(alloc, Running, Some(false)));
        w.advance_clock(3600);
        settle(&mut w);
        assert_eq!(w.state.job(&key("db")).unwrap().task_groups[0].volumes["v"].source, expected);
        assert_eq!(w.state.release(&"default".into(), "shop", 2).unwrap().status, Status::Failed);
    }
}

#[test]
fn a_release_that_stopped_working_is_not_the_last_good_one() {
    assert_eq!(BREAKING_PROBLEMS, [Kind::CrashLoop, Kind::OutOfMemory, Kind::RequestsFailing].map(Kind::name));
    // Release 2 has not changed the database.
    for (job, expected) in [("web", 1), ("db", 2)] {
        let mut w = released(&["1", "2"]);
        let problem =
            Problem { kind: Kind::CrashLoop.name().to_owned(), namespace: "default".into(), job_id: job.into(), ..Problem::default() };
        w.run(Command::Problems(Box::new(ProblemChange::Update(ProblemUpdate { put: vec![problem], ..ProblemUpdate::default() }))));
        deploy(&mut w, "3").unwrap();
        migrate(&mut w, Failed);
        roll_back(&mut w).unwrap();
        assert_eq!(latest(&w).restores, expected);
    }
}
