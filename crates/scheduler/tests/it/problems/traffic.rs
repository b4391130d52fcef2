//! Problems and rollouts that depend on requests, and the history of problems.

mod alarms;

use super::*;
use crate::support::key;
use floe_control::traffic::{Judge, Traffic};
use floe_model::{
    deployment::{AWAITS_REQUESTS, DeploymentStatus},
    problem::Problem,
    traffic::{LoggedRequest, RequestCounts, Site, TrafficReport, TrafficRow, UnreachableInstance},
};
use floe_state::versions;
use floe_state::{Table, problems::MAX_ENDED_PROBLEMS};

/// A site with one instance, and the leader's view of its requests.
struct Shop {
    cluster: Cluster,
    traffic: Traffic,
    judge: Judge,
    clock: Nanos,
    unreachable: Vec<UnreachableInstance>,
    /// What the failing requests get.
    failure: LoggedRequest,
}

fn public_shop() -> Job {
    let mut job = shop(1);
    job.task_groups[0].services[0].hostnames = vec!["shop.test".to_owned()];
    job.task_groups[0].update.get_or_insert_default().max_error_rate = Some(5);
    job.task_groups[0].update.get_or_insert_default().max_success_drop = Some(50);
    job
}

impl Shop {
    fn new() -> Self {
        let mut shop = Self {
            cluster: Cluster::new(1),
            traffic: Traffic::default(),
            judge: Judge::default(),
            clock: Nanos::ZERO,
            unreachable: vec![],
            failure: LoggedRequest { status: 500, ..Default::default() },
        };
        let (hostname, service) = ("shop.test".to_owned(), "shop".to_owned());
        shop.cluster.observed.hostnames =
            vec![Hostname { hostname, service, namespace: "default".into(), job_id: "web".into(), ..Default::default() }];
        shop.deploy("first");
        assert_eq!(shop.deployment(0), "Deployment completed successfully", "a first version does not wait");
        shop
    }

    fn deploy(&mut self, label: &str) {
        self.cluster.submit(&with_new_env(&public_shop(), label));
        self.cluster.report_all("web", None);
        self.cluster.world.process_due_evals();
    }

    fn deployment(&self, version: u64) -> String {
        self.cluster.world.state.deployments_of_job(&key("web")).find(|d| d.job_version == version).unwrap().status_description.clone()
    }

    /// Each second, each listed version serves 100 requests, of which this many fail. Returns the titles of the messages.
    fn serve(&mut self, seconds: usize, versions: &[(u64, u64)]) -> Vec<String> {
        let mut titles = Vec::new();
        for _ in 0..seconds {
            let (state, nodes) = (self.cluster.world.state.clone(), ["n1".into()]);
            let row = |&(version, failures): &(u64, u64)| TrafficRow {
                site: Site { namespace: "default".into(), hostname: "shop.test".to_owned(), service: "shop".to_owned() },
                alloc_id: state
                    .allocs_of_job(&key("web"))
                    .find(|alloc| alloc.job_version() == version)
                    .map(|alloc| alloc.id.clone())
                    .unwrap_or_default(),
                requests: {
                    let mut counts = RequestCounts { successful: 100 - failures, ..Default::default() };
                    (0..failures).for_each(|_| counts.count(&self.failure));
                    counts
                },
            };
            let rows = versions.iter().map(|version| (Nanos::ZERO, row(version))).collect();
            self.traffic.add(
                &state,
                &nodes[0],
                TrafficReport { rows, unreachable: self.unreachable.clone(), ..Default::default() },
                self.clock,
            );
            self.cluster.observed.traffic = self.traffic.summarize(&state, &nodes, self.clock).into();
            for verdict in self.judge.step(&state, &self.traffic, &[], (self.cluster.world.now, self.clock)) {
                self.cluster.world.run(verdict);
            }
            titles.extend(self.cluster.titles(1));
            self.clock.0 += Nanos::from_secs(1).0;
        }
        titles
    }
}

#[test]
fn an_outage_lasts_until_requests_succeed_and_is_remembered() {
    let mut shop = Shop::new();
    assert_eq!(shop.serve(60, &[(0, 2)]), NONE);
    assert_eq!(shop.serve(45, &[(0, 100)]), ["Critical: Most requests to shop.test fail"]);
    let index = shop.cluster.world.state.table_index(Table::Problems);
    assert!(shop.cluster.world.state.problem("hostname/default/shop.test/shop/requests").unwrap().cause[1].contains("Version 0"));
    assert_eq!(shop.serve(30, &[(0, 90)]), NONE);
    (shop.traffic, shop.cluster.tracker) = Default::default();
    assert_eq!(shop.serve(300, &[]), NONE, "a new leader without requests keeps it open");
    assert_eq!(shop.cluster.world.state.table_index(Table::Problems), index);
    assert_eq!(shop.serve(40, &[(0, 0)]), ["Resolved: Most requests to shop.test fail"]);
    let ended: Vec<_> = shop.cluster.world.state.ended_problems().map(|p| p.end_time.unwrap().since(p.start_time)).collect();
    assert_eq!(ended.len(), 1);
    assert!((360_000..=375_000).contains(&ended[0].as_millis()), "{ended:?}");
}

#[test]
fn a_short_interruption_notifies_nothing() {
    let mut shop = Shop::new();
    for _ in 0..5 {
        assert_eq!([shop.serve(130, &[(0, 0)]), shop.serve(12, &[(0, 100)])].concat(), NONE);
    }
}

#[test]
fn a_rollout_is_compared_with_the_old_version() {
    for (before, during, expected) in [
        (0, &[(1, 30)][..], "Failed due to request errors: group \"g\" failed 30 of 100 requests, against 0 of 6000 before - rolling back"),
        (0, &[(1, 4)], "Deployment completed successfully - 64 of 1600 requests failed"),
        // Version 9 has no instance.
        (0, &[(1, 0), (9, 1)], "Deployment completed successfully - 16 requests failed while no instance ran; then 0 of"),
        (20, &[(1, 22)], "Deployment completed successfully - 352 of"),
        (0, &[], "Deployment completed successfully - too few requests"),
        (0, &[(0, 90), (1, 90)], "Deployment completed successfully - 1440 of"),
    ] {
        let mut shop = Shop::new();
        shop.serve(60, &[(0, before)]);
        shop.deploy("second");
        assert_eq!(shop.deployment(1), AWAITS_REQUESTS);
        shop.serve(65, during);
        assert!(shop.deployment(1).starts_with(expected), "{}", shop.deployment(1));
        let job = shop.cluster.world.state.job(&key("web")).unwrap();
        assert_eq!((job.version, job.stable), if expected.starts_with("Failed") { (2, false) } else { (1, true) });
    }
}

#[test]
fn a_version_that_hangs_or_does_not_listen_fails() {
    let mut hanging = Shop::new();
    hanging.serve(10, &[(0, 0)]);
    hanging.deploy("hangs");
    hanging.serve(30, &[]);
    hanging.serve(1, &[(1, 100)]);
    assert!(hanging.deployment(1).contains("rolling back"));

    let mut deaf = Shop::new();
    deaf.deploy("deaf");
    let alloc_id = deaf.cluster.world.live_allocs("web").iter().find(|alloc| alloc.job_version() == 1).unwrap().id.clone();
    deaf.unreachable.push(UnreachableInstance { alloc_id, is_refused: true, ..Default::default() });
    deaf.serve(65, &[]);
    assert!(deaf.deployment(1).contains("refuses connections from ingress - rolling back"));
}

#[test]
fn a_deployment_ends_if_its_stable_version_goes_while_it_waits() {
    use floe_state::rollout::{RolloutChange, VersionAction};
    let mut shop = Shop::new();
    shop.deploy("second");
    shop.cluster.world.run(Command::Rollout(RolloutChange::Version(key("web"), Some(0), VersionAction::SetStable(false)).into()));
    shop.serve(2, &[]);
    assert!(shop.deployment(1).contains("successfully - max_error_rate was not checked"), "{}", shop.deployment(1));
}

#[test]
fn a_rollback_is_not_judged_and_a_failed_version_is_no_baseline() {
    let mut shop = Shop::new();
    for version in [1, 3] {
        shop.deploy(&format!("bad {version}"));
        shop.serve(3, &[(version, 100)]);
        assert!(shop.deployment(version).contains("rolling back"), "{}", shop.deployment(version));
        shop.cluster.report_all("web", None);
        shop.cluster.world.process_due_evals();
        assert_eq!(shop.deployment(version + 1), "Deployment completed successfully");
    }
}

#[test]
fn a_rollback_gets_a_message_of_its_own() {
    let mut cluster = Cluster::with_shop(1, 1);
    let mut bad = with_new_env(&shop(1), "bad");
    bad.task_groups[0].update.get_or_insert_default().auto_revert = Some(true);
    cluster.submit(&bad);
    cluster.run_out_of_memory("web", 1);
    assert_eq!(cluster.titles(60).len(), 1);
    let id = cluster.world.state.latest_deployment(&key("web")).unwrap().id.clone();
    cluster.world.run(Command::UpdateDeployment { id, status: DeploymentStatus::Failed, description: "Failed".to_owned() });
    assert!(cluster.titles(35).contains(&"Warning: The deployment of job web version 1 failed and was rolled back".to_owned()));
    cluster.report_all("web", None);
    cluster.world.process_due_evals();
    cluster.submit(&with_new_env(&bad, "worse"));
    let id = cluster.world.state.latest_deployment(&key("web")).unwrap().id.clone();
    cluster.world.run(Command::UpdateDeployment { id, status: DeploymentStatus::Failed, description: "Failed".to_owned() });
    assert_eq!(cluster.titles(120), ["Warning: The deployment of job web version 3 failed and was rolled back"]);
}

#[test]
fn runs_pile_up_only_if_they_take_much_longer_than_usual() {
    let (mut cluster, mut report) = (Cluster::new(3), job("report", JobType::Batch, 1));
    report.periodic = Some(PeriodicConfig { specs: vec!["0 0 1 1 *".to_owned()], ..PeriodicConfig::default() });
    cluster.submit(&report);
    let launch = |cluster: &mut Cluster| {
        cluster.world.run(Command::LaunchChild(Box::new(LaunchChild { parent: report.key(), cause: LaunchCause::Force })));
        assert_eq!(cluster.titles(1), NONE);
        let run = cluster.world.state.children_of(&report).last().unwrap().id.to_string();
        cluster.world.report_running(&run, None);
        cluster.world.live_allocs(&run).remove(0)
    };
    let first = launch(&mut cluster);
    cluster.pass(100);
    cluster.world.report_alloc(&first, AllocClientStatus::Complete, None);
    (0..3).for_each(|_| drop(launch(&mut cluster)));
    assert_eq!(cluster.titles(190), NONE);
    assert_eq!(cluster.titles(60), ["Warning: The runs of job report pile up"]);
}

#[test]
fn ended_problems_are_kept_from_version_15_up_to_a_limit() {
    let mut world = World::at(versions::TRAFFIC_SINCE - 1, 0);
    let open_and_end = |world: &mut World, id: &str| {
        for (put, remove) in [(vec![Problem { id: id.to_owned(), ..Problem::default() }], vec![]), (vec![], vec![id.to_owned()])] {
            let update = ProblemUpdate { check_index: world.state.table_index(Table::Problems), put, remove, notify: vec![] };
            world.run(Command::Problems(Box::new(ProblemChange::Update(update))));
        }
    };
    open_and_end(&mut world, "early");
    world = world.upgraded();
    open_and_end(&mut world, "once");
    (0..MAX_ENDED_PROBLEMS.1 + 5).for_each(|_| open_and_end(&mut world, "flaps"));
    let count = |id: &str| world.state.ended_problems().filter(|problem| problem.id == id).count();
    assert_eq!(["early", "once", "flaps"].map(count), [0, 1, MAX_ENDED_PROBLEMS.1]);
}
