//! Releases, with the real state, scheduler and leader logic.

mod apps;
mod data;
pub(crate) mod placement;
mod review;

use crate::{
    rollouts::{tick, with_group_fields},
    support::{World, job, key, service, with_new_env},
};
use floe_control::releases::{self, Deploy, KEPT_RECORDS, KEPT_SPECS};
use floe_model::{
    AllocClientStatus::{self, Complete, Failed, Running},
    Job, JobType, NodeStatus, TaskState,
    alloc::{AllocUpdate, TaskPhase},
    canonical::canonicalize,
    job::PeriodicConfig,
    release::{Release, ReleaseStatus as Status, StepStatus, dependencies_first},
};
use floe_state::{Command, Outcome};
use proptest::prelude::*;
use serde_json::json;
use std::{collections::BTreeSet, sync::Arc};

fn after(job: &Job, other: &str) -> Job {
    with_group_fields(job, json!({"DependsOn": [{"Job": other}]}))
}

/// A database that never changes, and this version of a migration, a site and a periodic job.
fn app(version: &str) -> Vec<Job> {
    let periodic = Some(PeriodicConfig { spec: "@daily".to_owned(), ..PeriodicConfig::default() });
    let report = Job { periodic, ..job("report", JobType::Batch, 1) };
    let own = [after(&service(2), "migrate"), after(&job("migrate", JobType::Batch, 1), "db"), report];
    own.iter().map(|job| with_new_env(job, version)).chain([job("db", JobType::Service, 1)]).collect()
}

fn request(mut jobs: Vec<Job>) -> Deploy {
    jobs.iter_mut().filter(|job| job.id == "migrate").for_each(|job| floe_admission::migration::apply_defaults(job, None));
    jobs.iter_mut().for_each(canonicalize);
    let (jobs, migrations) = (dependencies_first(jobs), ["migrate".into()].into());
    Deploy { namespace: "default".into(), app: "shop".to_owned(), jobs, migrations, ..Deploy::default() }
}

fn latest(w: &World) -> Arc<Release> {
    w.state.latest_release(&"default".into(), "shop").unwrap().clone()
}

/// Runs the leader and the scheduler until they wait for the nodes.
fn settle(w: &mut World) {
    for _ in 0..50 {
        tick(w);
        let next = Some(latest(w)).filter(|release| release.is_running()).and_then(|release| releases::advance(&w.state, &release, w.now));
        let Some(change) = next else { return };
        assert_eq!(w.run(change.into()), Outcome::Done);
    }
    panic!("the release keeps changing: {:?}", latest(w));
}

fn begin(w: &mut World, release: Release) -> Result<(), String> {
    assert_eq!(w.run(releases::begin(&w.state, release)?.into()), Outcome::Done);
    settle(w);
    Ok(())
}

fn start(w: &mut World, request: &Deploy) -> Result<(), String> {
    begin(w, releases::deploy(&w.state, request)?)
}

fn deploy(w: &mut World, version: &str) -> Result<(), String> {
    start(w, &request(app(version)))
}

fn roll_back(w: &mut World) -> Result<(), String> {
    let target = releases::rollback_target(&w.state, &"default".into(), "shop").ok_or("no target")?;
    begin(w, releases::rollback(&w.state, target))
}

fn migrate(w: &mut World, status: AllocClientStatus) {
    w.live_allocs("migrate").iter().for_each(|alloc| w.report_alloc(alloc, status, None));
    settle(w);
}

/// Reports the health of the services' allocations that have none yet.
fn report(w: &mut World, is_healthy: bool) {
    let new = ["db", "web", "worker"]
        .into_iter()
        .flat_map(|id| w.live_allocs(id))
        .filter(|alloc| alloc.deployment_status.as_ref().is_none_or(|status| status.healthy.is_none()));
    new.collect::<Vec<_>>().iter().for_each(|alloc| w.report_alloc(alloc, Running, Some(is_healthy || alloc.job_id != "web")));
    settle(w);
}

/// Lets everything succeed, and returns how the release ends.
fn finish(w: &mut World) -> Status {
    for _ in 0..8 {
        w.advance_clock(5);
        report(w, true);
        migrate(w, Complete);
    }
    latest(w).status
}

fn released(versions: &[&str]) -> World {
    let mut w = World::with_nodes(3);
    for version in versions {
        deploy(&mut w, version).unwrap();
        assert_eq!(finish(&mut w), Status::Successful, "{:?}", latest(&w).description);
    }
    w
}

fn version_of(job: &Job) -> String {
    job.task_groups[0].tasks[0].env["V"].clone()
}

/// The versions of the site and of the periodic job.
fn registered(w: &World) -> [String; 2] {
    ["web", "report"].map(|id| version_of(w.state.job(&key(id)).unwrap()))
}

fn serving(w: &World) -> Vec<String> {
    w.live_allocs("web").iter().map(|alloc| version_of(alloc.job.as_ref().unwrap())).collect()
}

fn runs(w: &World) -> usize {
    w.state.allocs_of_job(&key("migrate")).count()
}

#[test]
fn a_job_without_a_release_keeps_its_digest() {
    let plain = serde_json::to_value(service(1)).unwrap();
    assert_eq!((plain.get("Release"), plain.get("SecretIndexes")), (None, None));
}

#[test]
fn each_job_is_registered_at_its_turn() {
    let mut w = released(&[]);
    let ids = |w: &World| w.state.jobs().map(|job| job.id.to_string()).collect::<Vec<_>>();
    deploy(&mut w, "1").unwrap();
    assert_eq!(ids(&w), ["db"]);
    report(&mut w, true);
    assert_eq!(ids(&w), ["db", "migrate"]);
    migrate(&mut w, Complete);
    assert_eq!((ids(&w).len(), latest(&w).status), (4, Status::Running));
    report(&mut w, true);
    assert_eq!(latest(&w).status, Status::Successful);

    deploy(&mut w, "1").unwrap();
    assert_eq!((latest(&w).status, runs(&w), w.state.job(&key("web")).unwrap().version), (Status::Successful, 1, 0));
}

#[test]
fn failed_migration_changes_nothing_and_runs_once_per_deploy() {
    let mut w = released(&["1"]);
    for attempt in 1..=2 {
        deploy(&mut w, "2").unwrap();
        migrate(&mut w, Failed);
        w.advance_clock(3600);
        assert_eq!((finish(&mut w), runs(&w)), (Status::Failed, 1 + attempt));
        assert_eq!(registered(&w), ["1", "1"]);
    }
    // The old version does not wait for the new migration when it needs a replacement.
    let node = w.live_allocs("web")[0].node_id.clone();
    w.set_node_status(node.as_str(), NodeStatus::Down);
    finish(&mut w);
    assert_eq!(serving(&w), ["1", "1"]);

    deploy(&mut w, "2").unwrap();
    assert_eq!(finish(&mut w), Status::Successful);
    assert_eq!(serving(&w), ["2", "2"]);
}

#[test]
fn problem_of_a_failed_migration_ends_with_the_rollback() {
    let has_problem = |w: &World| floe_problems::find::in_jobs(&w.state, w.now).iter().any(|found| found.problem.kind == "run-failed");
    let mut w = released(&["1"]);
    deploy(&mut w, "2").unwrap();
    migrate(&mut w, Failed);
    assert!(has_problem(&w));
    w.advance_clock(5);
    roll_back(&mut w).unwrap();
    assert_eq!(finish(&mut w), Status::Successful);
    assert!(!has_problem(&w));
}

#[test]
fn job_that_is_stopped_before_its_turn_stays_stopped() {
    let mut w = released(&["1"]);
    deploy(&mut w, "2").unwrap();
    w.deregister("web", false);
    assert_eq!((finish(&mut w), w.state.job(&key("web")).unwrap().stop), (Status::Failed, true));
    deploy(&mut w, "3").unwrap();
    assert_eq!(finish(&mut w), Status::Successful);
    assert_eq!(serving(&w), ["3", "3"]);
}

#[test]
fn lost_migration_is_repeated_only_on_request() {
    let mut w = released(&["1"]);
    deploy(&mut w, "2").unwrap();
    migrate(&mut w, Running);
    let node = w.live_allocs("migrate")[0].node_id.clone();
    w.set_node_status(node.as_str(), NodeStatus::Down);
    settle(&mut w);
    assert_eq!((finish(&mut w), latest(&w).job("migrate").unwrap().status, runs(&w)), (Status::Failed, StepStatus::Unknown, 2));
    roll_back(&mut w).unwrap();
    assert!(deploy(&mut w, "2").unwrap_err().contains("is unknown"));
    start(&mut w, &Deploy { forces_migration: true, ..request(app("2")) }).unwrap();
    assert_eq!((finish(&mut w), runs(&w)), (Status::Successful, 3));
}

#[test]
fn running_migration_is_never_superseded() {
    let mut w = released(&["1"]);
    deploy(&mut w, "2").unwrap();
    for refused in [deploy(&mut w, "3"), roll_back(&mut w)] {
        assert!(refused.unwrap_err().contains("is running its migration"));
    }
    migrate(&mut w, Complete);
    roll_back(&mut w).unwrap();
    assert_eq!(w.state.release(&"default".into(), "shop", 2).unwrap().status, Status::Superseded);
    assert_eq!((finish(&mut w), runs(&w)), (Status::Successful, 2));
    assert_eq!(serving(&w), ["1", "1"]);
}

#[test]
fn each_rollback_goes_further_back_and_runs_no_migration() {
    let mut w = released(&["1", "2", "2"]);
    start(&mut w, &request([app("3"), vec![job("worker", JobType::Service, 1)]].concat())).unwrap();
    finish(&mut w);
    for version in ["2", "1"] {
        roll_back(&mut w).unwrap();
        assert_eq!((finish(&mut w), runs(&w), w.live_allocs("worker").len()), (Status::Successful, 3, 0));
        assert_eq!([registered(&w).to_vec(), serving(&w)].concat(), [version; 4]);
    }
    assert!(roll_back(&mut w).is_err());
}

#[test]
fn auto_revert_of_one_job_takes_all_back() {
    let mut w = released(&["1"]);
    let mut jobs = app("2");
    jobs[0] = with_group_fields(&jobs[0], json!({"Update": {"AutoRevert": true}}));
    start(&mut w, &request(jobs)).unwrap();
    migrate(&mut w, Complete);
    report(&mut w, false);
    w.advance_clock(3600);
    assert_eq!((finish(&mut w), latest(&w).restores, latest(&w).person.as_str()), (Status::Successful, 1, releases::AUTOMATIC));
    assert_eq!([registered(&w).to_vec(), serving(&w)].concat(), ["1"; 4]);
}

#[test]
fn unplaced_migration_does_not_start_after_its_release_has_ended() {
    let mut w = released(&["1"]);
    let mut jobs = app("2");
    jobs[1].constraints.push(crate::support::constraint("${node.unique.name}", "=", "node-9"));
    start(&mut w, &request(jobs)).unwrap();
    assert_eq!(latest(&w).job("migrate").unwrap().status, StepStatus::Unplaced);
    w.now = w.now.plus(releases::START_DEADLINE);
    assert_eq!(finish(&mut w), Status::Failed);
    w.add_node(crate::support::node(9));
    w.process_blocked_evals();
    assert_eq!(runs(&w), 1);
}

#[test]
fn history_is_bounded_and_keeps_the_last_good_release() {
    let mut w = released(&["1"]);
    for _ in 0..KEPT_RECORDS + 5 {
        deploy(&mut w, "2").unwrap();
        migrate(&mut w, Failed);
    }
    let whole = w.state.releases().filter(|release| release.specs().count() > 0).count();
    assert_eq!((w.state.releases().count(), whole), (KEPT_RECORDS + 1, KEPT_SPECS + 2));
    roll_back(&mut w).unwrap();
    assert_eq!((finish(&mut w), latest(&w).restores), (Status::Successful, 1));
}

#[test]
fn migration_of_a_failed_release_is_not_repeated_until_a_rollback() {
    let mut w = released(&["1"]);
    deploy(&mut w, "2").unwrap();
    migrate(&mut w, Complete);
    w.run(releases::cancel(&w.state, &latest(&w)).into());
    assert_eq!(releases::retry(&w.state, &latest(&w)).job("migrate").unwrap().status, StepStatus::Skipped);
    assert!(w.state.has_abandoned_change(w.state.job(&key("web")).unwrap()));
    deploy(&mut w, "2").unwrap();
    assert_eq!((finish(&mut w), runs(&w)), (Status::Successful, 2));
    roll_back(&mut w).unwrap();
    finish(&mut w);
    deploy(&mut w, "2").unwrap();
    assert_eq!((finish(&mut w), runs(&w)), (Status::Successful, 3));
}

#[test]
fn rollback_keeps_a_job_that_was_upgraded_by_hand_and_needs_no_migration_job() {
    let mut w = released(&["1"]);
    w.register(&with_new_env(&job("db", JobType::Service, 1), "17"));
    finish(&mut w);
    for version in ["2", "3"] {
        start(&mut w, &request(app(version)[..1].to_vec())).unwrap();
        finish(&mut w);
    }
    w.deregister("migrate", true);
    roll_back(&mut w).unwrap();
    assert_eq!((finish(&mut w), version_of(w.state.job(&key("db")).unwrap()).as_str()), (Status::Successful, "17"));
    assert_eq!(serving(&w), ["2", "2"]);
}

#[test]
fn earlier_failure_of_an_unchanged_batch_job_fails_no_release() {
    let mut w = released(&[]);
    let seed = with_group_fields(&job("seed", JobType::Batch, 1), json!({"ReschedulePolicy": {"Attempts": 0}}));
    crate::rollouts::submit(&mut w, &seed);
    w.report("seed.g[0]", Failed);
    start(&mut w, &request([app("1"), vec![seed]].concat())).unwrap();
    assert_eq!(finish(&mut w), Status::Successful);
}

#[test]
fn renamed_database_is_stopped_before_its_successor_starts() {
    let mut w = released(&["1"]);
    let database = |id| with_group_fields(&job(id, JobType::Service, 1), json!({"Volumes": {"v": {"Type": "host", "Source": "data"}}}));
    w.register(&database("db"));
    let jobs = app("2");
    let renamed = request(vec![jobs[0].clone(), after(&jobs[1], "postgres"), database("postgres")]);
    start(&mut w, &Deploy { removed: vec!["db".into(), "report".into()], ..renamed }).unwrap();
    assert_eq!(["db", "postgres", "report"].map(|id| w.state.job(&key(id)).unwrap().stop), [true, false, false]);
}

fn with_worker(version: &str) -> Deploy {
    request([app(version), vec![with_new_env(&job("worker", JobType::Service, 1), version)]].concat())
}

#[test]
fn a_new_service_waits_for_the_migration_once_the_app_has_worked() {
    for (history, starts_early) in [(&[][..], true), (&["1"], false)] {
        let mut w = released(history);
        start(&mut w, &with_worker("2")).unwrap();
        assert_eq!(w.state.job(&key("worker")).is_some(), starts_early, "{history:?}");
        report(&mut w, true);
        migrate(&mut w, Failed);
        assert_eq!((finish(&mut w), w.state.job(&key("worker")).is_some()), (Status::Failed, starts_early), "{history:?}");
    }
}

#[test]
fn delayed_restarts_fail_the_release_once_their_attempts_are_used_up() {
    for (crashes, expected) in [(3, Status::Running), (4, Status::Failed)] {
        let mut w = released(&["1"]);
        let policies = json!({"RestartPolicy": {"Attempts": 3, "Mode": "delay"}, "ReschedulePolicy": {"Attempts": 5, "Unlimited": false}});
        start(&mut w, &request(vec![with_group_fields(&with_new_env(&job("db", JobType::Service, 1), "2"), policies)])).unwrap();
        tick(&mut w);
        let alloc = w.live_allocs("db").into_iter().find(|alloc| alloc.job.as_ref().unwrap().version == 1).unwrap();
        let task = TaskState { state: TaskPhase::Pending, started_at: w.now, restarts: crashes, ..TaskState::default() };
        let (id, node_id, task_states) = (alloc.id.clone(), alloc.node_id.clone(), [("task".to_owned(), task)].into());
        let update = AllocUpdate { id, node_id, client_status: Running, task_states, ..AllocUpdate::default() };
        w.run(Command::UpdateAllocs { updates: vec![update] });
        w.advance_clock(30);
        settle(&mut w);
        assert_eq!(latest(&w).status, expected, "{crashes}");
    }
}

#[test]
fn service_that_fails_beside_the_migration_gets_one_more_try() {
    for (failures, expected) in [(1, Status::Successful), (2, Status::Failed)] {
        let mut w = released(&[]);
        start(&mut w, &with_worker("2")).unwrap();
        for _ in 0..failures {
            w.live_allocs("worker").iter().for_each(|alloc| w.report_alloc(alloc, Running, Some(false)));
            report(&mut w, true);
            w.advance_clock(900);
            settle(&mut w);
            migrate(&mut w, Complete);
        }
        assert_eq!((finish(&mut w), w.state.job(&key("worker")).unwrap().version), (expected, 1));
    }
}

#[test]
fn deploy_of_other_jobs_waits_unless_an_operator_must_act() {
    let mut w = released(&["1"]);
    let waits = |w: &World, jobs: &[Job]| {
        releases::unrelated_running(&w.state, &releases::deploy(&w.state, &request(jobs.to_vec())).unwrap()).is_some()
    };
    let mut jobs = app("2");
    jobs[0] = with_group_fields(&jobs[0], json!({"Update": {"Canary": 1}}));
    start(&mut w, &request(jobs[..2].to_vec())).unwrap();
    assert_eq!([&jobs[1..3], &jobs[..2], &app("3")[1..3]].map(|jobs| waits(&w, jobs)), [true, false, false]);
    migrate(&mut w, Complete);
    assert!(!waits(&w, &jobs[1..3]));
}

#[test]
fn repeated_deploy_of_a_migration_does_not_wait_to_run_it_again() {
    let mut w = released(&["1"]);
    let request = request(app("2")[1..2].to_vec());
    start(&mut w, &request).unwrap();
    assert!(latest(&w).is_running());
    assert!(releases::unrelated_running(&w.state, &releases::deploy(&w.state, &request).unwrap()).is_none());
}

#[test]
fn releases_of_purged_apps_are_bounded() {
    let mut w = released(&["1"]);
    for name in (0..25).map(|number| format!("p{number}")) {
        w.advance_clock(1);
        let request = Deploy { app: name.clone(), migrations: [].into(), ..request(vec![job(&name, JobType::Service, 1)]) };
        w.run(releases::begin(&w.state, releases::deploy(&w.state, &request).unwrap()).unwrap().into());
        for _ in 0..5 {
            let release = w.state.latest_release(&"default".into(), &name).filter(|release| release.is_running());
            if let Some(change) = release.and_then(|release| releases::advance(&w.state, release, w.now)) {
                w.run(change.into());
            }
            if w.state.job(&key(&name)).is_some() {
                w.run(Command::DeregisterJob { key: key(&name), purge: true, no_shutdown_delay: false });
            }
        }
    }
    for command in floe_control::garbage::collect(&w.state, w.now, Default::default()) {
        w.run(command);
    }
    assert_eq!(["shop", "p4", "p5"].map(|name| w.state.app(&"default".into(), name).is_some()), [true, false, true]);
}

#[test]
fn a_redacted_snapshot_has_no_secret_of_a_backup_block_a_route_or_a_failed_backup() {
    let mut w = released(&[]);
    let mut host = crate::support::node(4);
    host.attributes.insert(floe_model::service::requirements::SERVICE_HEALTH.to_owned(), "true".to_owned());
    w.add_node(host);
    let command = json!(["client", "-a", "s3cret"]);
    let map = json!({"Name": "s3cret"});
    let ingress = json!({"BasicAuth": map, "RequestHeaders": map, "ResponseHeaders": map});
    let fields = json!({
        "Backup": {"Before": command, "After": command, "Dump": command, "Load": command, "Check": command},
        "Networks": [{"DynamicPorts": [{"Label": "http"}]}],
        "Services": [{"Name": "www", "Provider": "nomad", "PortLabel": "http", "Hostnames": ["shop.test"], "Ingress": ingress}],
    });
    start(&mut w, &request(vec![with_group_fields(&service(1), fields)])).unwrap();
    assert_eq!(finish(&mut w), Status::Successful);
    let backups = vec![floe_model::release::ReleaseBackup::default()];
    let next = Release { backups, ..releases::deploy(&w.state, &request(app("2"))).unwrap() };
    begin(&mut w, next).unwrap();
    w.run(releases::fail_backup(&w.state, &latest(&w), &Default::default(), "bad row: s3cret").into());

    let redacted = w.state.redacted().unwrap();
    let has_secret = [&w.state, &redacted].map(|state| {
        let rows = [json!(Vec::from_iter(state.jobs())), json!(Vec::from_iter(state.services())), json!(Vec::from_iter(state.releases()))];
        rows.map(|rows| rows.to_string().contains("s3cret"))
    });
    assert_eq!(has_secret, [[true; 3], [false; 3]]);
    assert_eq!(redacted.job(&key("web")).unwrap().task_groups[0].backup.as_ref().unwrap().dump, ["client", "<redacted>", "<redacted>"]);
}

#[test]
fn earlier_runs_of_a_migration_are_collected() {
    let mut w = released(&["1", "2", "3"]);
    for command in floe_control::garbage::collect(&w.state, w.now, floe_control::garbage::Thresholds::ZERO) {
        w.run(command);
    }
    deploy(&mut w, "3").unwrap();
    assert_eq!((finish(&mut w), runs(&w)), (Status::Successful, 1));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn no_operator_starts_a_version_before_its_migration(actions in prop::collection::vec(0..12_u8, 1..30)) {
        let (mut w, mut migrated, mut deploys, mut nodes) = (released(&["0"]), BTreeSet::from(["0".to_owned()]), 1, 3);
        for (step, action) in actions.into_iter().enumerate() {
            match action {
                0..=2 => deploys += usize::from(deploy(&mut w, &(step / 2).to_string()).is_ok()),
                3 | 4 => {
                    migrated.extend(w.live_allocs("migrate").iter().map(|alloc| version_of(alloc.job.as_ref().unwrap())));
                    migrate(&mut w, Complete);
                }
                5 => migrate(&mut w, Failed),
                6..=8 => report(&mut w, action != 8),
                9 => drop(roll_back(&mut w)),
                10 if latest(&w).is_running() => drop(w.run(releases::cancel(&w.state, &latest(&w)).into())),
                _ => {
                    nodes += 1;
                    w.add_node(crate::support::node(nodes));
                    w.set_node_status(&format!("n{}", nodes - 3), NodeStatus::Down);
                }
            }
            w.advance_clock(1);
            settle(&mut w);
            prop_assert!(serving(&w).iter().chain(&registered(&w)).all(|version| migrated.contains(version)));
            prop_assert!(runs(&w) <= deploys && w.live_allocs("migrate").len() <= 1);
            prop_assert!(w.state.releases().filter(|release| release.is_running()).count() <= 1);
        }
        finish(&mut w);
        w.advance_clock(3600);
        prop_assert_ne!(finish(&mut w), Status::Running);
        start(&mut w, &Deploy { forces_migration: true, ..request(app("last")) }).unwrap();
        prop_assert_eq!(finish(&mut w), Status::Successful, "{}", &latest(&w).description);
        prop_assert_eq!(serving(&w), ["last"; 2]);
    }
}
