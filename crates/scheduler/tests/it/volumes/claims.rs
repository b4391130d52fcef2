//! Tests that volume claims keep a replacement on the node that holds its predecessor's data.

use super::{placed, volume_job, volume_request, with_volume};
use crate::support::{World, constraint, key, service, with_new_env};
use floe_model::{
    AllocClientStatus, Job, JobType, Nanos, Node, NodeStatus, TaskState, Timestamp,
    alloc::AllocUpdate,
    canonical::canonicalize,
    data_volume::LOCAL_ATTRIBUTE,
    group::{Affinity, DisconnectStrategy},
    volume::VolumeMount,
};
use floe_state::versions;
use floe_state::{Command, State, drain::DrainChange, host_volumes::HostVolumeChange, volume_claims::MAX_RETAINED_CLAIMS};

fn volume_node(i: usize, is_local: bool) -> Node {
    let mut node = with_volume(i, "data");
    node.attributes.insert(format!("{LOCAL_ATTRIBUTE}data"), is_local.to_string());
    node.attributes
        .extend(["driver.docker", floe_model::container::requirements::EXTENDED_CONFIG].map(|name| (name.to_owned(), "true".to_owned())));
    node
}

/// A job with a host volume, and an affinity against `n1`.
fn database() -> Job {
    let (l_target, r_target) = ("${node.unique.name}".to_owned(), "node-1".to_owned());
    Job { affinities: vec![Affinity { l_target, r_target, operand: "!=".to_owned(), weight: Some(100) }], ..volume_job(1, false) }
}

fn named_volume_job() -> Job {
    let mut job = Job { affinities: database().affinities, ..service(1) };
    let task = &mut job.task_groups[0].tasks[0];
    task.driver = "docker".to_owned();
    task.config.insert("mount".to_owned(), [("source", "data"), ("target", "/data")].into_iter().collect());
    job
}

fn with_lost_after(seconds: i64) -> Job {
    let mut job = database();
    job.task_groups[0].disconnect = Some(DisconnectStrategy { lost_after: Some(Nanos::from_secs(seconds)), ..Default::default() });
    job
}

fn report(w: &mut World, status: AllocClientStatus, started_at: Timestamp, only_stopped: bool) {
    let allocs = w.state.allocs().filter(|a| !a.client_status.is_terminal() && a.is_server_terminal() == only_stopped);
    let update = |a: &std::sync::Arc<floe_model::Allocation>| AllocUpdate {
        id: a.id.clone(),
        node_id: a.node_id.clone(),
        client_status: status,
        task_states: [("task".to_owned(), TaskState { started_at, finished_at: w.now, ..TaskState::default() })].into(),
        ..AllocUpdate::default()
    };
    let updates = allocs.filter(|a| !w.state.is_unreachable(&a.node_id)).map(update).collect();
    w.run(Command::UpdateAllocs { updates });
}

/// Schedules, and returns the nodes of the live allocations.
fn schedule_and_list_nodes(w: &mut World) -> String {
    w.process_due_evals();
    w.process_blocked_evals();
    let now = w.now;
    report(w, AllocClientStatus::Complete, now, true);
    w.report_running("web", Some(true));
    w.state = State::decode(&w.state.encode()).unwrap();
    placed(w).into_iter().map(|(_, node)| node).collect::<Vec<_>>().join(" ")
}

/// The job runs on `n1`, and `n2` has a volume of the same name.
fn running_at(version: u32, job: &Job, node: fn(usize) -> Node) -> World {
    let mut w = World::at(version, 0);
    w.add_node(node(1));
    w.register(job);
    assert_eq!(schedule_and_list_nodes(&mut w), "n1");
    w.add_node(node(2));
    w
}

fn running(job: &Job) -> World {
    running_at(versions::DATA_CLAIMS, job, |i| volume_node(i, true))
}

fn update(w: &mut World, job: &Job) -> String {
    w.register(&with_new_env(job, "next"));
    schedule_and_list_nodes(w)
}

fn drain(w: &mut World) -> String {
    w.run(Command::Drain(Box::new(DrainChange::Begin {
        node: "n1".into(),
        deadline: Nanos(-1),
        ignore_system_jobs: false,
        meta: [].into(),
    })));
    let allocs = w.live_allocs("web").iter().map(|a| a.id.clone()).collect();
    w.run(Command::Drain(Box::new(DrainChange::Move { allocs })));
    schedule_and_list_nodes(w)
}

fn lose_node(w: &mut World) -> String {
    w.set_node_status("n1", NodeStatus::Disconnected);
    w.process_due_evals();
    w.advance_clock(3_600);
    w.run(Command::ExpireDisconnected { node: "n1".into() });
    schedule_and_list_nodes(w)
}

fn fail_alloc(w: &mut World, started_at: Timestamp) -> String {
    report(w, AllocClientStatus::Failed, started_at, false);
    w.process_due_evals();
    w.advance_clock(3_600);
    schedule_and_list_nodes(w)
}

fn release_claim(w: &mut World) {
    let id = w.state.volume_claims().next().unwrap().id.clone();
    w.run(Command::HostVolume(Box::new(HostVolumeChange::DeleteClaim { id })));
}

fn garbage_collect(w: &mut World, id: &str) {
    let (evals, allocs) = (w.state.evals().map(|e| e.id.clone()).collect(), w.state.allocs().map(|a| a.id.clone()).collect());
    let deployments = w.state.deployments().map(|d| d.id.clone()).collect();
    w.run(Command::Collect { evals, allocs, jobs: vec![key(id)], deployments });
    assert!(w.state.job(&key(id)).is_none());
}

fn warnings(w: &World, job: &Job) -> Vec<String> {
    let mut job = job.clone();
    canonicalize(&mut job);
    floe_scheduler::volumes::data_left_behind(&w.state, &job, w.now, (1, 2))
}

#[test]
fn the_problem_of_a_drained_database_does_not_advise_giving_up_its_data() {
    let problem = |w: &World| {
        let mut found = floe_problems::find::in_jobs(&w.state, w.now).into_iter().map(|finding| finding.problem);
        found.find(|problem| problem.kind == "placement-blocked")
    };
    let mut w = running(&database());
    let begin = DrainChange::Begin { node: "n1".into(), deadline: Nanos::from_hours(1), ignore_system_jobs: false, meta: [].into() };
    w.run(Command::Drain(Box::new(begin)));
    let allocs = w.live_allocs("web").iter().map(|a| a.id.clone()).collect();
    w.run(Command::Drain(Box::new(DrainChange::Move { allocs })));
    assert_eq!(schedule_and_list_nodes(&mut w), "n1");
    let serving = problem(&w).unwrap();
    assert_eq!(serving.summary, "Job \"web\" cannot leave node node-1, which has its data");
    assert_eq!((serving.node_name.as_str(), serving.command.as_str()), ("node-1", "floe node drain -disable node-1"));
    assert!(serving.next_step.contains("floe volume move") && !format!("{serving:?}").contains("claim delete"), "{serving:?}");

    let mut w = running(&database());
    assert_eq!(drain(&mut w), "");
    assert_eq!(problem(&w).unwrap().summary, "Job \"web\" waits for node node-1, which has its data");
    release_claim(&mut w);
    assert_eq!((schedule_and_list_nodes(&mut w).as_str(), problem(&w)), ("n2", None));
}

#[test]
fn replacement_stays_on_the_data_node_or_waits() {
    for job in [database(), named_volume_job(), Job { job_type: JobType::Batch, ..database() }] {
        assert_eq!(update(&mut running(&job), &job), "n1");
        let mut w = running(&job);
        let now = w.now;
        assert_eq!(fail_alloc(&mut w, now), "n1");

        let mut w = running(&job);
        assert_eq!(drain(&mut w), "");
        assert!(
            w.log.contains("(the data is on node node-1, which is draining; make the node eligible, or run `floe volume move`"),
            "{}",
            w.log
        );
        assert!(w.state.node(&"n1".into()).unwrap().events.iter().any(|event| event.message.contains("cannot move")));
        release_claim(&mut w);
        assert_eq!(schedule_and_list_nodes(&mut w), "n2");

        let mut w = running(&job);
        assert_eq!(lose_node(&mut w), "");
        w.add_node(volume_node(1, true));
        assert_eq!(schedule_and_list_nodes(&mut w), "n1");

        let mut w = running(&job);
        w.deregister("web", false);
        schedule_and_list_nodes(&mut w);
        garbage_collect(&mut w, "web");
        w.set_node_status("n1", NodeStatus::Down);
        w.run(Command::DeleteNodes { ids: vec!["n1".into()] });
        assert_eq!(update(&mut w, &job), "");
        assert!(w.log.contains("node-1, which is gone"), "{}", w.log);
        // The machine is back under a new ID.
        w.add_node(Node { id: "again".into(), ..volume_node(1, true) });
        assert_eq!(schedule_and_list_nodes(&mut w), "");
        w.run(Command::RefuseClient { id: "n1".to_owned() });
        assert_eq!(schedule_and_list_nodes(&mut w), "again");
    }
}

#[test]
fn work_without_local_data_moves() {
    let (mut reader, mut mounted_read_only) = (database(), database());
    volume_request(&mut reader).read_only = true;
    let mount = VolumeMount { volume: "v".to_owned(), read_only: Some(true), ..VolumeMount::default() };
    mounted_read_only.task_groups[0].tasks[0].volume_mounts.push(mount);
    for job in [reader, mounted_read_only, with_lost_after(0)] {
        assert_eq!(drain(&mut running(&job)), "n2");
    }
    assert_eq!(drain(&mut running_at(versions::DATA_CLAIMS, &database(), |i| volume_node(i, false))), "n2", "shared storage");
    assert_eq!(drain(&mut running_at(versions::DATA_CLAIMS, &database(), |i| with_volume(i, "data"))), "n2", "an older client");
    let mut w = running(&database());
    w.add_node(volume_node(1, false));
    assert_eq!(drain(&mut w), "n2", "declared as shared later");
    assert_eq!(running(&Job { job_type: JobType::System, affinities: Vec::new(), ..database() }).state.volume_claims().count(), 0);

    let mut w = World::default().upgraded();
    w.add_node(volume_node(1, true));
    w.register(&database());
    w.process_due_evals();
    w.add_node(volume_node(2, true));
    assert_eq!(fail_alloc(&mut w, Timestamp::NEVER), "n2", "it never started");
}

#[test]
fn disconnect_block_allows_moving_only_on_node_loss() {
    let job = with_lost_after(60);
    assert_eq!(drain(&mut running(&job)), "");
    let mut w = running(&job);
    assert!(warnings(&w, &job).concat().contains("set replace = false"));
    assert_eq!(warnings(&running_at(versions::DATA_CLAIMS, &job, |i| volume_node(i, false)), &job), [""; 0], "shared storage");
    assert_eq!(w.find_alloc("web.g[0]").desired_description, "");
    assert_eq!(lose_node(&mut w), "n2");
    assert_eq!(w.find_alloc("web.g[0]").desired_description, "started without the data in host volume \"data\" on node node-1");
    // The original allocation reconnects and is kept, so the claim returns to its node.
    let mut w = running(&job);
    w.set_node_status("n1", NodeStatus::Disconnected);
    w.process_due_evals();
    assert_eq!(w.state.volume_claims().next().unwrap().node_id, "n2");
    w.add_node(volume_node(1, true));
    assert_eq!(schedule_and_list_nodes(&mut w), "n1");
    assert_eq!(update(&mut w, &job), "n1");
}

#[test]
fn released_claim_is_preferred_and_moving_away_warns() {
    let job = database();
    let elsewhere = Job { constraints: vec![constraint("${node.unique.name}", "=", "node-2")], ..job.clone() };
    let mut w = running(&job);
    w.deregister("web", true);
    schedule_and_list_nodes(&mut w);
    assert_eq!(warnings(&w, &job), [""; 0]);
    assert_eq!(warnings(&w, &elsewhere), ["web.g[0] leaves node node-1 without the data in host volume \"data\", which stays there"]);
    let nowhere = Job { constraints: vec![constraint("${node.unique.name}", "=", "later")], ..job.clone() };
    assert!(warnings(&w, &nowhere)[0].contains("on node node-1, so it may start empty"));
    assert_eq!(update(&mut w, &job), "n1");
    assert_eq!(update(&mut w, &elsewhere), "n1", "it is claimed again");

    let mut renamed = job.clone();
    "other".clone_into(&mut renamed.task_groups[0].name);
    assert_eq!(update(&mut running(&job), &renamed), "n1");
    assert_eq!(
        warnings(&w, &named_volume_job()),
        ["group \"g\" changes from host volume \"data\" to named volume \"data\"; the data is not copied"]
    );
}

#[test]
fn cluster_version_13_claims_no_data_and_14_claims_what_runs() {
    for job in [database(), named_volume_job()] {
        let old = || running_at(versions::DATA_CLAIMS - 1, &job, |i| volume_node(i, true));
        let mut w = old();
        assert_eq!((drain(&mut w).as_str(), w.state.volume_claims().count()), ("n2", 0));
        let mut w = old();
        w.run(Command::SetClusterVersion { version: versions::DATA_CLAIMS });
        assert_eq!(drain(&mut w), "");
    }
    let mut w = running_at(versions::DATA_CLAIMS, &database(), |i| with_volume(i, "data"));
    w.add_node(volume_node(1, true));
    assert_eq!(drain(&mut w), "", "the client was upgraded");
}

#[test]
fn claims_of_removed_jobs_are_bounded() {
    let mut w = World::default().upgraded();
    w.add_node(volume_node(1, true));
    for (id, claims) in [("first", MAX_RETAINED_CLAIMS), ("second", 1)] {
        let mut job = Job { id: id.into(), ..named_volume_job() };
        let mount = |n: usize| [("source", format!("v{n}"))].into_iter().collect::<floe_model::Value>();
        job.task_groups[0].tasks[0].config.insert("mount".to_owned(), (0..claims).map(mount).collect());
        w.register(&job);
        w.process_due_evals();
        w.deregister(id, true);
        w.process_due_evals();
        assert_eq!((w.state.volume_claims().count(), w.state.claims_of_job(&key(id)).count()), (MAX_RETAINED_CLAIMS, claims));
    }
}

fn single_writer(id: &str) -> Job {
    let mut job = Job { id: id.into(), ..database() };
    "single-node-single-writer".clone_into(&mut volume_request(&mut job).access_mode);
    job
}

#[test]
fn renamed_single_writer_waits_for_the_running_job() {
    let mut w = running_at(versions::MARKS_SINCE, &single_writer("web"), |i| volume_node(i, true));
    assert_eq!(update(&mut w, &single_writer("new")), "n1");
    assert!(w.log.contains("stop that job to take it over") && !w.log.contains("claim delete"), "{}", w.log);
    w.deregister("web", false);
    schedule_and_list_nodes(&mut w);
    assert_eq!(schedule_and_list_nodes(&mut w), "n1");
    assert_eq!(w.live_allocs("new").len(), 1);
}

#[test]
fn other_jobs_start_on_another_node_with_a_warning() {
    let mut w = running_at(versions::MARKS_SINCE, &database(), |i| volume_node(i, true));
    let mut plain = Job { id: "new".into(), ..database() };
    canonicalize(&mut plain);
    assert!(floe_scheduler::volumes::second_writers(&w.state, &plain).unwrap().concat().contains("lacks that job's data"));
    let elsewhere = Job { constraints: vec![constraint("${node.unique.name}", "=", "node-2")], ..single_writer("new") };
    assert_eq!(update(&mut w, &elsewhere), "n2 n1");
    w.deregister("web", false);
    w.deregister("new", true);
    schedule_and_list_nodes(&mut w);
    assert!(warnings(&w, &plain).concat().contains("stopped job \"web\" instead, constrain it to node node-1"));
    assert_eq!(warnings(&w, &elsewhere), [""; 0]);
}

#[test]
fn blocked_canary_names_the_writer_and_keeps_the_claim() {
    let mut job = single_writer("web");
    job.task_groups[0].update.get_or_insert_default().canary = Some(1);
    let mut w = running_at(versions::MARKS_SINCE, &job, |i| volume_node(i, true));
    assert_eq!(update(&mut w, &job), "n1");
    assert!(w.log.contains("in use by allocation") && !w.log.contains("claim delete"), "{}", w.log);
}
