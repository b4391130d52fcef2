//! Where a release puts an app's new volumes, and that its jobs meet there.

use crate::{
    rollouts::tick,
    support::{World, constraint, job, key},
    volumes::operations::{change, data_node, end_stopped, start},
};
use floe_control::releases::{self, Deploy, placement};
use floe_model::{
    Job, JobType, Node,
    backup_policy::DATABASES_ATTRIBUTE,
    canonical::canonicalize,
    child_job::CHILD_JOBS_ATTRIBUTE,
    console::CONSOLE_ATTRIBUTE,
    release::Release,
    service::requirements::SERVICE_HEALTH,
    volume_backup::{RESTIC_ATTRIBUTE, STEPS_ATTRIBUTE},
    volume_operation::{DataOperation, OperationKind, VolumeKind, VolumeRef},
};
use floe_state::{Command, Outcome, host_volumes::HostVolumeChange, volume_operations::DataChange};
use serde_json::json;

pub(crate) fn capable(number: usize) -> Node {
    let mut node = data_node(number);
    let attributes = [RESTIC_ATTRIBUTE, STEPS_ATTRIBUTE, DATABASES_ATTRIBUTE, CONSOLE_ATTRIBUTE, CHILD_JOBS_ATTRIBUTE, SERVICE_HEALTH];
    node.attributes.extend(attributes.map(|name| (name.to_owned(), "true".to_owned())));
    node
}

pub(crate) fn three_nodes() -> World {
    let mut w = World::default().upgraded();
    (1..=3).for_each(|number| w.add_node(capable(number)));
    w
}

/// A service with these named volumes. One whose name starts with `shared` has several writers.
pub(crate) fn writer(id: &str, count: i64, memory_mb: i64, volumes: &[&str]) -> Job {
    let mount = |name: &&str| {
        let options = if name.starts_with("shared") { json!({ "access_mode": "single-node-multi-writer" }) } else { json!({}) };
        json!({ "type": "volume", "source": name, "target": format!("/{}", &name[..2]), "volume_options": options })
    };
    let mut job = job(id, JobType::Service, count);
    let task = &mut job.task_groups[0].tasks[0];
    task.driver = "docker".to_owned();
    task.resources.as_mut().unwrap().memory_mb = Some(memory_mb);
    task.config = serde_json::from_value(json!({ "image": id, "mount": volumes.iter().map(mount).collect::<Vec<_>>() })).unwrap();
    canonicalize(&mut job);
    job
}

fn on(mut job: Job, node: &str) -> Job {
    job.constraints.push(constraint("${node.unique.id}", "=", node));
    job
}

fn request(app: &str, jobs: Vec<Job>) -> Deploy {
    Deploy { namespace: "default".into(), app: app.to_owned(), jobs, ..Deploy::default() }
}

fn places(w: &World, deploy: &Deploy) -> String {
    let mut all: Vec<_> =
        placement::place(&w.state, deploy, &[], None, w.now).volumes.iter().map(|v| format!("{}@{}", v.name, v.node_id)).collect();
    all.sort();
    all.join(" ")
}

/// Registers the app's jobs at once, without scheduling them.
fn begin(w: &mut World, deploy: &Deploy) {
    let new_volumes = placement::place(&w.state, deploy, &[], None, w.now).volumes;
    let change = releases::begin(&w.state, Release { new_volumes, ..releases::deploy(&w.state, deploy).unwrap() }).unwrap();
    assert_eq!(w.run(change.into()), Outcome::Done);
}

/// Decides all evaluations on one state, as parallel workers do. Returns how many plans were rejected.
fn race(w: &mut World) -> usize {
    let plans: Vec<_> = w.due_evals().iter().map(|eval| w.decide(eval).plan).collect();
    let outcomes: Vec<_> = plans.into_iter().map(|plan| w.run(Command::Plan(Box::new(plan)))).collect();
    w.process_due_evals();
    outcomes.iter().filter(|outcome| !matches!(outcome, Outcome::Plan { rejected } if rejected.is_empty())).count()
}

fn nodes(w: &World, ids: &[&str]) -> String {
    ids.iter().flat_map(|id| w.live_allocs(id)).map(|alloc| alloc.node_id.to_string()).collect::<Vec<_>>().join(" ")
}

#[test]
fn new_volumes_go_together_where_their_jobs_fit() {
    let mut w = three_nodes();
    w.register(&on(writer("tenant", 1, 3_000, &[]), "n1"));
    w.process_due_evals();
    let migration = Job { job_type: JobType::Batch, ..writer("migrate", 1, 2_000, &["db"]) };
    for (jobs, expected) in [
        (vec![writer("db", 1, 100, &["db"]), writer("web", 2, 100, &["shared"])], "db@n1 shared@n1"),
        (vec![writer("web", 2, 2_000, &["shared"]), writer("worker", 1, 2_000, &["shared"])], "shared@n2"),
        (vec![writer("db", 1, 4_000, &["db"]), migration], "db@n2"),
        (vec![writer("a", 1, 4_500, &["one"]), writer("b", 1, 4_500, &["two"])], "one@n1 two@n2"),
        (vec![writer("a", 1, 100, &["one", "two"]), on(writer("b", 1, 100, &["two"]), "n3")], "one@n3 two@n3"),
        (vec![writer("a", 1, 3_000, &["one"]), writer("b", 1, 3_000, &["two"])], "one@n2 two@n2"),
        (vec![writer("etcd", 3, 100, &["own"])], ""),
        (vec![on(writer("a", 1, 100, &["one"]), "n1"), on(writer("b", 1, 100, &["one"]), "n2")], ""),
        (vec![writer("huge", 1, 9_000, &["db"])], ""),
    ] {
        assert_eq!(places(&w, &request("shop", jobs)), expected);
    }
}

#[test]
fn apps_are_spread_and_no_existing_job_moves() {
    let mut w = three_nodes();
    for app in ["a", "b", "c", "d"] {
        begin(&mut w, &request(app, vec![writer(app, 1, 100, &[&format!("{app}-data")])]));
    }
    w.process_due_evals();
    assert_eq!(nodes(&w, &["a", "b", "c", "d"]), "n1 n2 n3 n1");
    assert_eq!(places(&w, &request("c", vec![writer("c", 1, 100, &["c-data"]), writer("queue", 1, 100, &["queue"])])), "queue@n3");
    w.register(&on(writer("old", 1, 100, &[]), "n1"));
    w.process_due_evals();
    assert_eq!(places(&w, &request("old", vec![writer("old", 1, 100, &["cache"])])), "cache@n1");
}

#[test]
fn a_new_app_leaves_room_for_one_whose_volume_is_not_ready() {
    use floe_model::data_step::{DataAction, DataStep};
    let mut w = three_nodes();
    let big = request("big", vec![writer("big", 1, 6_000, &["big-data"])]);
    let new_volumes = placement::place(&w.state, &big, &[], None, w.now).volumes;
    let steps = vec![DataStep::new(DataAction::Create, new_volumes[0].clone())];
    w.run(releases::begin(&w.state, Release { new_volumes, steps, ..releases::deploy(&w.state, &big).unwrap() }).unwrap().into());
    for app in ["b", "c"] {
        begin(&mut w, &request(app, vec![writer(app, 1, 100, &[&format!("{app}-data")])]));
    }
    w.process_due_evals();
    assert_eq!(nodes(&w, &["big", "b", "c"]), "n2 n3");
    assert_eq!(places(&w, &request("small", vec![writer("small", 1, 100, &["data"])])), "data@n1");
    assert_eq!(places(&w, &request("large", vec![writer("large", 1, 4_000, &["data"])])), "data@n2");
}

#[test]
fn a_site_and_its_worker_meet_although_they_are_scheduled_at_once() {
    let (mut rejections, jobs) = (0, || vec![writer("web", 2, 100, &["shared"]), writer("worker", 1, 100, &["shared"])]);
    for seed in 0..8 {
        let mut w = three_nodes().seeded(seed * 1_000 + 1_000);
        begin(&mut w, &request("shop", jobs()));
        assert_eq!((race(&mut w), nodes(&w, &["web", "worker"])), (0, "n1 n1 n1".to_owned()));

        let mut w = three_nodes().seeded(seed * 1_000 + 1_000);
        jobs().iter().for_each(|job| w.register(job));
        rejections += race(&mut w);
        let found = nodes(&w, &["web", "worker"]);
        assert_eq!(found, [&found[..2]; 3].join(" "), "without a release");
    }
    assert!(rejections > 0);
}

#[test]
fn a_job_waits_for_a_volume_that_is_being_filled() {
    let mut w = three_nodes();
    let target =
        VolumeRef { namespace: "default".into(), kind: VolumeKind::Named, name: "db".into(), node_id: "n2".into(), ..VolumeRef::default() };
    let volume = VolumeRef { node_id: Default::default(), ..target.clone() };
    let id =
        start(&mut w, DataOperation { kind: OperationKind::Restore, volume, target: Some(target), ..DataOperation::default() }).unwrap();
    w.register(&writer("db", 1, 100, &["db"]));
    w.process_due_evals();
    assert!(w.log.contains("a restore is filling it") && nodes(&w, &["db"]).is_empty(), "{}", w.log);
    super::data::complete(&mut w, &id);
    w.process_blocked_evals();
    assert_eq!(nodes(&w, &["db"]), "n2");
}

#[test]
fn a_split_volume_is_a_problem_whose_repair_lasts() {
    let mut w = three_nodes();
    let old = request("shop", vec![on(writer("web", 1, 100, &["files"]), "n1"), on(writer("worker", 1, 100, &["files"]), "n2")]);
    w.run(releases::begin(&w.state, releases::deploy(&w.state, &old).unwrap()).unwrap().into());
    w.process_due_evals();
    ["web", "worker"].iter().for_each(|id| w.report_running(id, Some(true)));
    let problems = |w: &World| {
        let found = floe_problems::find::in_cluster(&w.state, &Default::default(), w.now).into_iter().map(|found| found.problem);
        found.filter(|problem| problem.kind == "volume-split").map(|problem| problem.command).collect::<Vec<_>>()
    };
    assert_eq!((placement::splits(&w.state, &old.jobs.iter().collect::<Vec<_>>()).len(), problems(&w).len()), (1, 0));

    let shared = |id: &str| {
        let mut job = writer(id, 1, 100, &["shared"]);
        job.task_groups[0].tasks[0].config =
            serde_json::from_str(&json!(job.task_groups[0].tasks[0].config).to_string().replace("shared", "files")).unwrap();
        job
    };
    ["web", "worker"].iter().for_each(|id| w.register(&shared(id)));
    tick(&mut w);
    ["web", "worker"].iter().for_each(|id| w.report_running(id, Some(true)));
    let claim = w.state.claims_of_job(&key("worker")).next().unwrap().clone();
    assert!(problems(&w)[0].contains(&format!("claim delete -namespace default {}", &claim.id[..8])));

    w.deregister("worker", false);
    w.process_due_evals();
    end_stopped(&mut w);
    w.run(Command::HostVolume(Box::new(HostVolumeChange::DeleteClaim { id: claim.id.clone() })));
    let copy = w.state.claimed_volume(&claim);
    change(&mut w, DataChange::Deleted(copy)).unwrap();
    // The node registers again after each change of its volumes.
    w.add_node(Node { node_class: "changed".to_owned(), ..capable(2) });
    w.register(&shared("worker"));
    w.process_due_evals();
    assert_eq!((nodes(&w, &["worker"]), problems(&w)), ("n1".to_owned(), vec![]));
}

/// A service that mounts the named volume read-only.
fn reader(id: &str, count: i64, memory_mb: i64, volume: &str) -> Job {
    let mut job = writer(id, count, memory_mb, &[volume]);
    job.task_groups[0].tasks[0].config.get_mut("mount").unwrap()[0]["readonly"] = true.into();
    job
}

fn run_all(w: &mut World, jobs: &[Job]) {
    for job in jobs {
        w.register(job);
        w.process_due_evals();
    }
}

#[test]
fn a_release_puts_a_volume_where_its_readers_fit_too() {
    let mut w = three_nodes();
    run_all(&mut w, &[on(writer("tenant", 1, 3_000, &[]), "n1")]);
    let elsewhere = request("photos", vec![on(writer("web", 1, 100, &["uploads"]), "n1"), on(reader("other", 1, 100, "uploads"), "n3")]);
    assert_eq!(places(&w, &elsewhere), "uploads@n1");
    begin(&mut w, &request("photos", vec![reader("static", 2, 2_500, "uploads"), writer("web", 1, 100, &["uploads"])]));
    race(&mut w);
    assert_eq!(nodes(&w, &["web", "static"]), "n2 n2 n2");
}

#[test]
fn a_reader_goes_to_the_written_copy_or_waits() {
    let mut w = three_nodes();
    let report = Job { job_type: JobType::Batch, update: None, ..reader("report", 2, 100, "uploads") };
    run_all(&mut w, &[on(writer("web", 1, 100, &["uploads"]), "n4"), reader("static", 3, 100, "uploads")]);
    assert_eq!(nodes(&w, &["static"]), "", "the writer has no node yet");
    w.add_node(capable(4));
    w.process_blocked_evals();
    w.process_blocked_evals();
    run_all(&mut w, &[report, on(reader("own-copy", 1, 100, "uploads"), "n1"), reader("unwritten", 1, 100, "other")]);
    assert_eq!(nodes(&w, &["web", "static", "report", "own-copy"]), "n4 n4 n4 n4 n4 n4 n1");
    assert_eq!(w.live_allocs("unwritten").len(), 1);

    w.deregister("web", false);
    w.set_node_status("n4", floe_model::NodeStatus::Down);
    w.process_due_evals();
    run_all(&mut w, &[reader("late", 1, 100, "uploads")]);
    assert!(["static", "late"].iter().flat_map(|id| w.live_allocs(id)).all(|alloc| alloc.node_id == "n4"), "{}", w.log);
    assert!(w.log.contains("it is written on node"), "{}", w.log);
}

#[test]
fn a_reader_that_runs_on_an_empty_copy_moves_once_there_is_room() {
    let mut w = three_nodes();
    run_all(&mut w, &[reader("static", 1, 3_000, "uploads")]);
    w.report_running("static", Some(true));
    w.add_node(capable(4));
    run_all(&mut w, &[on(writer("tenant", 1, 6_000, &[]), "n4"), on(writer("web", 1, 100, &["uploads"]), "n4")]);
    let misplaced = |w: &World| floe_scheduler::volumes::misplaced_reader(&w.state, w.now).map(|alloc| alloc.id.clone());
    assert_eq!(misplaced(&w), None);
    let tenant = w.live_allocs("tenant")[0].clone();
    w.deregister("tenant", false);
    w.process_due_evals();
    w.report_alloc(&tenant, floe_model::AllocClientStatus::Complete, None);
    w.run(Command::StopAlloc { id: misplaced(&w).unwrap(), no_shutdown_delay: false });
    w.process_due_evals();
    w.report_running("static", Some(true));
    assert_eq!((nodes(&w, &["static"]), misplaced(&w)), ("n4".to_owned(), None));
}
