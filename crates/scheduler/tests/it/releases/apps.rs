//! What a release takes and leaves, in new and in upgraded clusters.

use super::*;
use crate::support::node;
use floe_control::apps::{self, Consent, Intent, health::BREAKING_PROBLEMS};
use floe_model::{alloc::AllocDeploymentStatus, data_volume::LOCAL_ATTRIBUTE, problem::Problem};
use floe_problems::Kind;
use floe_state::problems::{ProblemChange, ProblemUpdate};

fn database(id: &str, volume: &str) -> Job {
    let fields = json!({"Volumes": {"v": {"Type": "host", "Source": volume}}, "Services": [{"Name": "db", "Provider": "nomad"}]});
    let mut job = with_group_fields(&job(id, JobType::Service, 1), fields);
    canonicalize(&mut job);
    job
}

/// The app at this cluster version, with its database on the volume `old`.
fn with_data() -> World {
    let mut w = World::with_nodes(2);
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
fn a_release_that_leaves_or_takes_data_needs_consent() {
    let mut reader = database("reader", "old");
    reader.task_groups[0].services.clear();
    for (name, job, prunes) in [
        ("shop", database("db", "new"), false),
        ("shop", database("db17", "new"), true),
        ("blog", database("db", "old"), false),
        ("blog", reader, false),
        ("blog", database("blog-db", "new"), false),
    ] {
        let w = with_data();
        let intent = Intent { jobs: vec![&job], stopped: Vec::from_iter(prunes.then(|| "db".into())), ..Intent::default() };
        let review = |consent| apps::review(&w.state, &w.state.app_or_new(&"default".into(), name), &intent, &consent);
        assert!(review(Consent::default()).is_err(), "{name} {}", job.id);
        let allowed = review(Consent { source: None, take_over: vec!["shop".to_owned()], leave: vec!["old".to_owned()] });
        assert_eq!(allowed.unwrap().warnings, [""; 0]);
    }
}

/// The database with each `VOLUME:PATH` of the list.
fn mounting(list: &str) -> Job {
    let mut job = database("db", "old");
    let group = &mut job.task_groups[0];
    let request = group.volumes.remove("v").unwrap();
    for (name, path) in list.split(' ').map(|mount| mount.split_once(':').unwrap_or((mount, ""))) {
        group.volumes.entry(name.to_owned()).or_insert(request.clone()).source = name.to_owned();
        if !path.is_empty() {
            group.tasks[0].volume_mounts.push(serde_json::from_value(json!({"Volume": name, "Destination": path})).unwrap());
        }
    }
    job
}

/// Reports that the allocation's task has run and crashed, and waits for its restart.
fn crash(w: &mut World, alloc: &floe_model::Allocation) {
    let task = TaskState { state: TaskPhase::Pending, started_at: w.now, restarts: 1, ..TaskState::default() };
    let update = AllocUpdate {
        id: alloc.id.clone(),
        node_id: alloc.node_id.clone(),
        client_status: Running,
        task_states: [("task".to_owned(), task)].into(),
        deployment_status: Some(AllocDeploymentStatus { healthy: Some(false), timestamp: w.now, ..AllocDeploymentStatus::default() }),
        ..AllocUpdate::default()
    };
    w.run(Command::UpdateAllocs { updates: vec![update] });
}

#[test]
fn a_volume_of_failed_releases_does_not_block_the_way_back() {
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Ending {
        DatabaseFails,
        /// The release fails, and the database comes up afterwards.
        DatabaseRecovers,
        SiteFails,
        Succeeds,
    }
    use Ending::*;
    const REFUSED: Option<usize> = None;
    // The releases after the first, which has the volume `old`; the mounts of the next one; and the number of its warnings.
    for (history, next, expected) in [
        (&[("old new:/extra", DatabaseFails)][..], "old", Some(1)),
        (&[("old new:/extra", SiteFails)], "old", Some(1)),
        (&[("old new:/extra", DatabaseFails), ("old", Succeeds)], "old", Some(1)),
        (&[("old new:/extra", DatabaseFails), ("old", Succeeds), ("old new:/extra", DatabaseFails)], "old", Some(1)),
        (&[("old:/moved", DatabaseFails)], "old", Some(0)),
        (&[("new", DatabaseFails)], "old", Some(1)),
        (&[("new", SiteFails)], "old", REFUSED),
        (&[("new", DatabaseRecovers)], "old", REFUSED),
        (&[("new", Succeeds)], "old", REFUSED),
        (&[("old new:/extra", Succeeds), ("old new:/extra", DatabaseFails)], "old", REFUSED),
        (&[("old new:/extra", Succeeds), ("old", Succeeds), ("old new:/other", DatabaseFails)], "old", REFUSED),
        (&[("new", DatabaseFails)], "old:/elsewhere", REFUSED),
    ] {
        let mut w = with_data();
        for (number, (list, ending)) in history.iter().enumerate() {
            let version = format!("v{number}");
            start(&mut w, &request([&app(&version)[..3], &[with_new_env(&mounting(list), &version)]].concat())).unwrap();
            for _ in 0..8 {
                w.advance_clock(5);
                if matches!(ending, DatabaseFails | DatabaseRecovers) {
                    let is_new =
                        |alloc: &floe_model::Allocation| alloc.job.as_ref().unwrap().task_groups[0].tasks[0].env.get("V") == Some(&version);
                    w.live_allocs("db").iter().filter(|alloc| is_new(alloc)).for_each(|alloc| crash(&mut w, alloc));
                }
                report(&mut w, *ending != SiteFails);
                migrate(&mut w, Complete);
            }
            if *ending != Succeeds {
                w.advance_clock(3600);
                settle(&mut w);
            }
            if *ending == DatabaseRecovers {
                w.live_allocs("db").iter().for_each(|alloc| w.report_alloc(alloc, Running, Some(false)));
            }
            assert_eq!(latest(&w).status, if *ending == Succeeds { Status::Successful } else { Status::Failed }, "{history:?}");
        }
        let job = mounting(next);
        let (row, intent) = (w.state.app_or_new(&"default".into(), "shop"), Intent { jobs: vec![&job], ..Intent::default() });
        let review = |leave: &[&str]| {
            apps::review(
                &w.state,
                &row,
                &intent,
                &Consent { leave: leave.iter().map(|name| (*name).to_owned()).collect(), ..Consent::default() },
            )
        };
        let warnings = review(&[]).map(|review| review.warnings);
        assert_eq!(warnings.as_ref().ok().map(Vec::len), expected, "{history:?}, then {next}: {warnings:?}");
        assert!(warnings.iter().flatten().all(|text| text.contains("without volume \"new\"")), "{warnings:?}");
        assert_eq!(review(&["old", "new"]).unwrap().warnings, [""; 0]);
    }
}

#[test]
fn an_automatic_rollback_leaves_the_job_with_newer_data_alone() {
    let mut w = with_data();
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
    let mut w = with_data();
    let reverting = with_group_fields(&database("db", "new"), json!({"Update": {"AutoRevert": true}}));
    start(&mut w, &request(vec![reverting])).unwrap();
    w.live_allocs("db").iter().for_each(|alloc| w.report_alloc(alloc, Running, Some(false)));
    w.advance_clock(3600);
    settle(&mut w);
    assert_eq!(w.state.job(&key("db")).unwrap().task_groups[0].volumes["v"].source, "new");
    assert_eq!(w.state.release(&"default".into(), "shop", 2).unwrap().status, Status::Failed);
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
