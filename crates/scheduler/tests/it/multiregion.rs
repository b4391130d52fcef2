//! Multiregion rollouts: one state machine and scheduler per region, and the leaders' decisions between them.

use crate::support::{World, key, service, with_new_env};
use floe_admission::rules::validate;
use floe_control::{
    garbage::{Thresholds, collect},
    multiregion::{active, progress},
};
use floe_model::{
    AllocClientStatus, Deployment, Job, JobType, NodeStatus,
    canonical::canonicalize,
    deployment::DeploymentStatus::{self, Blocked, Failed, Pending, Running, Successful},
    diff::DiffType,
    group::UpdateStrategy,
    job::{Multiregion, MultiregionRegion, MultiregionStrategy},
    multiregion::{MAX_JOB_REGIONS, Progress},
};
use floe_scheduler::diff::diff;
use floe_state::{
    Command, Outcome,
    multiregion::RegionStep,
    rollout::{DeploymentAction, RolloutChange},
    scaling::ScaleJob,
};

const REGIONS: [&str; 3] = ["fsn", "hel", "ash"];

/// A service whose regions have the counts 1, 2 and 3.
fn job(max_parallel: i64, on_failure: &str, auto_revert: bool) -> Job {
    let region = |(name, count): (&str, i64)| MultiregionRegion { name: name.to_owned(), count: Some(count), ..Default::default() };
    let strategy = MultiregionStrategy { max_parallel: Some(max_parallel), on_failure: on_failure.to_owned() };
    let regions = REGIONS.into_iter().zip(1..).map(region).collect();
    Job {
        multiregion: Some(Multiregion { strategy: Some(strategy), regions, ..Multiregion::default() }),
        update: Some(UpdateStrategy { max_parallel: Some(3), auto_revert: Some(auto_revert), ..UpdateStrategy::default() }),
        ..service(0)
    }
}

struct Federation {
    worlds: Vec<World>,
    /// The region that no other can reach.
    isolated: Option<usize>,
    submissions: u64,
}

impl Federation {
    fn new() -> Self {
        Self { worlds: (1..=3).map(|seed| World::with_nodes(3).seeded(seed).upgraded()).collect(), isolated: None, submissions: 0 }
    }

    /// A federation in which version 0 of `job` is stable everywhere.
    fn running(job: &Job) -> Self {
        let mut federation = Self::new();
        federation.submit(job);
        (0..3).for_each(|region| federation.finish(region));
        assert_eq!(federation.statuses(), [Successful; 3]);
        federation
    }

    fn submit(&mut self, job: &Job) {
        self.submit_to(job, &[0, 1, 2]);
    }

    fn submit_to(&mut self, job: &Job, regions: &[usize]) {
        for &region in regions {
            let mut copy = Job { version: self.submissions, ..job.clone() };
            copy.localize(REGIONS[region]).unwrap();
            copy.multiregion.as_mut().unwrap().rollout_id = format!("rollout-{}", self.submissions);
            self.worlds[region].register(&copy);
        }
        self.submissions += 1;
        self.settle();
    }

    /// Runs the schedulers and the leaders until nothing changes.
    fn settle(&mut self) {
        for _ in 0..20 {
            let mut is_quiet = true;
            for (own, own_name) in REGIONS.into_iter().enumerate() {
                self.worlds[own].process_due_evals();
                for rollout in active(&self.worlds[own].state) {
                    let command = rollout.decide(&self.worlds[own].state, self.worlds[own].now, own_name, |name| {
                        let peer = REGIONS.iter().position(|region| *region == name).unwrap();
                        if self.isolated.is_some_and(|isolated| [own, peer].contains(&isolated)) {
                            return Progress::Unreachable;
                        }
                        progress(&self.worlds[peer].state, &key("web"), rollout.job.rollout_id().unwrap(), own_name, self.worlds[peer].now)
                    });
                    if let Some(command) = command {
                        assert!(matches!(self.worlds[own].run(command), Outcome::Deployment { .. }));
                        is_quiet = false;
                    }
                }
            }
            if is_quiet {
                return;
            }
        }
        panic!("the regions do not converge");
    }

    /// Reports the region's allocations as healthy, for as many steps as an update takes.
    fn finish(&mut self, region: usize) {
        for _ in 0..4 {
            self.worlds[region].report_running("web", Some(true));
            self.settle();
        }
    }

    /// Lets the region's deployment miss its progress deadline.
    fn fail(&mut self, region: usize) {
        let world = &mut self.worlds[region];
        world.advance_clock(3600);
        for command in floe_control::deadline::expired(&world.state, world.now) {
            world.run(command);
        }
        self.settle();
    }

    fn act(&mut self, region: usize, action: DeploymentAction) -> Outcome {
        let id = self.deployment(region).id;
        let outcome = self.worlds[region].run(Command::Rollout(Box::new(RolloutChange::Deployment(id, action))));
        self.settle();
        outcome
    }

    /// The region's newest multiregion deployment.
    fn deployment(&self, region: usize) -> Deployment {
        let all = self.worlds[region].state.deployments().filter(|deployment| deployment.is_multiregion);
        (**all.max_by_key(|deployment| deployment.create_index).unwrap()).clone()
    }

    fn statuses(&self) -> [DeploymentStatus; 3] {
        [0, 1, 2].map(|region| self.deployment(region).status)
    }

    /// The job versions of the region's live allocations.
    fn versions(&self, region: usize) -> Vec<u64> {
        self.worlds[region].live_allocs("web").iter().map(|alloc| alloc.job_version()).collect()
    }

    fn stored(&self, region: usize) -> &Job {
        self.worlds[region].state.job(&key("web")).unwrap()
    }

    /// Whether each region's current version is the changed one.
    fn keep_update(&self) -> [bool; 3] {
        [0, 1, 2].map(|region| self.stored(region).task_groups[0].tasks[0].env.contains_key("V"))
    }
}

#[test]
fn regions_deploy_in_order_and_succeed_together() {
    let mut federation = Federation::new();
    federation.submit(&job(1, "", false));
    assert_eq!(federation.statuses(), [Running, Pending, Pending]);
    assert_eq!([0, 1, 2].map(|region| federation.versions(region).len()), [1, 0, 0]);
    assert_eq!(federation.deployment(2).status_description, "Deployment is pending, waiting for peer region \"fsn\"");
    federation.finish(0);
    assert_eq!(federation.statuses(), [Blocked, Running, Pending]);
    assert!(!federation.stored(0).stable);
    federation.finish(1);
    assert_eq!(federation.statuses(), [Blocked, Blocked, Running]);
    federation.finish(2);
    assert_eq!(federation.statuses(), [Successful; 3]);
    assert_eq!(
        [0, 1, 2].map(|region| (federation.versions(region).len(), federation.stored(region).stable)),
        [(1, true), (2, true), (3, true)]
    );
}

#[test]
fn max_parallel_bounds_the_running_regions() {
    let mut federation = Federation::new();
    federation.submit(&job(2, "", false));
    assert_eq!(federation.statuses(), [Running, Running, Pending]);
    federation.finish(1);
    assert_eq!(federation.statuses(), [Running, Blocked, Running]);
    federation.submit(&job(0, "", false));
    assert_eq!(federation.statuses(), [Running; 3]);
}

#[test]
fn a_waiting_region_keeps_and_reschedules_its_old_version() {
    let mut first = job(1, "", false);
    first.task_groups.push(floe_model::TaskGroup { name: "old".to_owned(), count: Some(1), ..first.task_groups[0].clone() });
    let mut federation = Federation::running(&first);
    let mut second = with_new_env(&job(1, "", false), "2");
    second.multiregion.as_mut().unwrap().regions[1].count = Some(1);
    federation.submit(&second);
    assert_eq!((federation.statuses(), federation.versions(1)), ([Running, Pending, Pending], vec![0; 3]));

    let world = &mut federation.worlds[1];
    world.report("web.g[0]", AllocClientStatus::Failed);
    world.process_due_evals();
    world.advance_clock(60);
    federation.settle();
    assert_eq!(federation.versions(1), [0; 3]);

    let world = &mut federation.worlds[2];
    let spared = world.find_alloc("web.old[0]").node_id.clone();
    let node = world.live_allocs("web").iter().map(|alloc| alloc.node_id.clone()).find(|node| *node != spared).unwrap();
    world.set_node_status(node.as_str(), NodeStatus::Down);
    federation.settle();
    assert_eq!(federation.versions(2), [0; 4]);

    (0..3).for_each(|region| federation.finish(region));
    assert_eq!((federation.statuses(), federation.versions(1)), ([Successful; 3], vec![1]));
}

/// Updates a stable job, and fails the update in the second region.
fn failed_in_second_region(on_failure: &str, auto_revert: bool) -> Federation {
    let job = job(1, on_failure, auto_revert);
    let mut federation = Federation::running(&job);
    federation.submit(&with_new_env(&job, "2"));
    federation.finish(0);
    federation.fail(1);
    federation
}

#[test]
fn by_default_later_regions_fail_and_earlier_ones_wait_for_an_operator() {
    let mut federation = failed_in_second_region("", true);
    assert_eq!((federation.statuses(), federation.keep_update()), ([Blocked, Failed, Failed], [true, false, false]));
    assert_eq!(federation.deployment(0).hold_reason(), Some("region \"hel\" failed"));
    let description = "Failed because of an error in peer region \"hel\" - rolling back to job version 0";
    assert_eq!(federation.deployment(2).status_description, description);
    // A rollback is local, and does not wait for the other regions.
    federation.finish(1);
    assert!(federation.stored(1).stable && federation.stored(1).rollout_id().is_none());
    assert!(matches!(federation.act(0, DeploymentAction::Pause(true)), Outcome::Refused(_)));
    federation.act(0, DeploymentAction::Region(RegionStep::Unblock));
    assert!(federation.deployment(0).status == Successful && federation.stored(0).stable);
}

#[test]
fn fail_all_rolls_back_a_region_that_had_completed() {
    let mut federation = failed_in_second_region("fail_all", true);
    assert_eq!((federation.statuses(), federation.keep_update()), ([Failed; 3], [false; 3]));
    federation.finish(0);
    assert_eq!(federation.versions(0), [2]);
}

#[test]
fn fail_local_lets_the_other_regions_complete() {
    let mut federation = failed_in_second_region("fail_local", false);
    assert_eq!(federation.statuses(), [Blocked, Failed, Running]);
    federation.finish(2);
    assert_eq!((federation.statuses(), federation.versions(2)), ([Blocked, Failed, Blocked], vec![1; 3]));
}

#[test]
fn a_region_that_failed_before_its_turn_never_runs_the_new_version() {
    let mut federation = failed_in_second_region("", false);
    assert_eq!(federation.statuses(), [Blocked, Failed, Failed]);
    federation.worlds[2].report("web.g[0]", AllocClientStatus::Failed);
    federation.settle();
    federation.worlds[2].advance_clock(60);
    federation.worlds[2].evaluate("web");
    federation.settle();
    assert_eq!(federation.versions(2), [0; 3]);
    let scale = ScaleJob {
        key: key("web"),
        group: "g".to_owned(),
        count: Some(4),
        message: String::new(),
        error: false,
        meta: [].into(),
        enforce_index: None,
    };
    assert!(matches!(federation.worlds[2].run(Command::ScaleJob(Box::new(scale))), Outcome::Refused(_)));
    federation.submit(&with_new_env(&job(1, "", false), "3"));
    (0..3).for_each(|region| federation.finish(region));
    assert_eq!((federation.statuses(), federation.versions(2)), ([Successful; 3], vec![2; 3]));
}

#[test]
fn canaries_are_promoted_region_by_region() {
    let mut job = job(1, "", false);
    job.update.as_mut().unwrap().canary = Some(1);
    let mut federation = Federation::running(&job);
    federation.submit(&with_new_env(&job, "2"));
    federation.finish(0);
    assert_eq!((federation.statuses(), federation.versions(1)), ([Running, Pending, Pending], vec![0; 2]));
    federation.act(0, DeploymentAction::Promote(Vec::new()));
    federation.finish(0);
    assert_eq!((federation.statuses(), federation.versions(0)), ([Blocked, Running, Pending], vec![1]));
    assert_eq!(federation.deployment(1).task_groups["g"].desired_canaries, 1);
}

#[test]
fn a_partition_holds_the_rollout_until_it_heals() {
    let mut federation = Federation::new();
    federation.submit(&job(1, "fail_all", false));
    federation.isolated = Some(2);
    federation.finish(0);
    assert_eq!(federation.statuses(), [Blocked, Pending, Pending]);
    assert_eq!(federation.deployment(1).status_description, "Deployment is held: region \"ash\" is unreachable");
    let world = &federation.worlds[0];
    let problems: Vec<_> = floe_problems::find::in_jobs(&world.state, world.now).into_iter().map(|found| found.problem).collect();
    assert_eq!(problems.iter().map(|problem| problem.kind.as_str()).collect::<Vec<_>>(), ["deployment-stuck"]);
    assert_eq!(problems[0].cause, ["The rollout cannot continue: region \"ash\" is unreachable."]);
    federation.isolated = None;
    (1..3).for_each(|region| {
        federation.settle();
        federation.finish(region);
    });
    assert_eq!(federation.statuses(), [Successful; 3]);
}

/// Updates a stable job. The first region completes during a partition, and then its allocation fails and is replaced.
fn crashed_while_blocked() -> Federation {
    let job = job(1, "fail_all", true);
    let mut federation = Federation::running(&job);
    federation.submit(&with_new_env(&job, "2"));
    federation.isolated = Some(0);
    federation.finish(0);
    crash_and_replace(&mut federation);
    federation.isolated = None;
    federation.settle();
    federation
}

/// Fails the first region's allocation, and waits until its replacement has just started.
fn crash_and_replace(federation: &mut Federation) {
    federation.worlds[0].report("web.g[0]", AllocClientStatus::Failed);
    federation.settle();
    for _ in 0..300 {
        if !federation.versions(0).is_empty() {
            break;
        }
        federation.worlds[0].advance_clock(1);
        federation.settle();
    }
    assert_eq!(federation.versions(0), [1]);
    federation.worlds[0].report_running("web", None);
    federation.settle();
}

#[test]
fn a_blocked_region_holds_the_rollout_until_it_is_steadily_healthy_again() {
    let mut federation = crashed_while_blocked();
    assert_eq!(federation.statuses(), [Blocked, Pending, Pending]);
    assert_eq!(federation.deployment(0).hold_reason(), Some("group \"g\" is no longer healthy in region \"fsn\""));
    federation.worlds[0].advance_clock(10);
    federation.settle();
    assert_eq!((federation.statuses(), federation.deployment(0).hold_reason()), ([Blocked, Running, Pending], None));
}

#[test]
fn a_blocked_region_in_a_crash_loop_fails_at_its_progress_deadline() {
    let mut federation = crashed_while_blocked();
    let held = federation.deployment(0);
    crash_and_replace(&mut federation);
    assert_eq!(federation.deployment(0), held);
    federation.worlds[0].report("web.g[0]", AllocClientStatus::Failed);
    federation.worlds[0].advance_clock(600);
    federation.settle();
    assert_eq!((federation.statuses(), federation.keep_update()), ([Failed; 3], [false; 3]));
}

#[test]
fn an_operator_can_unblock_an_unhealthy_region() {
    let mut federation = crashed_while_blocked();
    federation.act(0, DeploymentAction::Region(RegionStep::Unblock));
    assert_eq!(federation.statuses(), [Successful, Running, Pending]);
}

#[test]
fn a_failure_survives_garbage_collection_during_a_partition() {
    for auto_revert in [true, false] {
        let job = job(0, "fail_all", auto_revert);
        let mut federation = Federation::running(&job);
        federation.submit(&with_new_env(&job, "2"));
        federation.isolated = Some(1);
        federation.fail(1);
        federation.finish(1);
        let world = &mut federation.worlds[1];
        for command in collect(&world.state, world.now, Thresholds::ZERO) {
            world.run(command);
        }
        assert!(world.state.deployments().all(|deployment| deployment.job_version > 0));
        federation.isolated = None;
        federation.settle();
        assert_eq!((federation.statuses(), federation.keep_update()), ([Failed; 3], [!auto_revert; 3]));
    }
}

#[test]
fn nothing_starts_until_every_region_has_the_version() {
    let job = job(0, "", false);
    let mut federation = Federation::running(&job);
    federation.submit_to(&with_new_env(&job, "2"), &[0, 1]);
    assert_eq!(federation.deployment(0).hold_reason(), Some("region \"ash\" does not have this version of the job"));
    assert!(matches!(federation.act(0, DeploymentAction::Pause(false)), Outcome::Refused(_)));
    assert!(matches!(federation.act(0, DeploymentAction::Region(RegionStep::Unblock)), Outcome::Refused(_)));
    assert_eq!(federation.versions(0), [0]);
    federation.submit(&with_new_env(&job, "2"));
    assert_eq!((federation.statuses(), [0, 1, 2].map(|region| federation.stored(region).version)), ([Running; 3], [2; 3]));
    federation.worlds[2].deregister("web", false);
    federation.finish(0);
    assert_eq!(federation.deployment(0).hold_reason(), Some("the job was stopped or replaced in region \"ash\""));
}

#[test]
fn a_region_without_allocations_passes_its_turn() {
    let mut job = job(1, "", false);
    job.multiregion.as_mut().unwrap().regions[0].count = Some(0);
    let mut federation = Federation::new();
    federation.submit(&job);
    assert_eq!(federation.statuses(), [Blocked, Running, Pending]);
}

#[test]
fn only_listed_regions_learn_a_rollout_s_progress() {
    let federation = Federation::running(&job(1, "", false));
    let ask = |rollout, caller| progress(&federation.worlds[0].state, &key("web"), rollout, caller, federation.worlds[0].now);
    assert_eq!(
        [ask("rollout-0", "hel"), ask("rollout-0", "sin"), ask("", "hel")],
        [Progress::Complete, Progress::Missing, Progress::Missing]
    );
}

#[test]
fn a_copy_gets_its_region_s_settings() {
    let mut job = job(1, "", false);
    job.task_groups.push(floe_model::TaskGroup { name: "fixed".to_owned(), count: Some(7), ..job.task_groups[0].clone() });
    job.meta = [("team", "shop"), ("zone", "any")].map(|(k, v)| (k.to_owned(), v.to_owned())).into();
    let hel = &mut job.multiregion.as_mut().unwrap().regions[1];
    (hel.datacenters, hel.node_pool) = (vec!["hel1".to_owned()], "edge".to_owned());
    hel.meta.insert("zone".to_owned(), "north".to_owned());
    assert!(job.clone().localize("sin").unwrap_err().contains("\"sin\""));
    job.localize("hel").unwrap();
    assert_eq!(job.task_groups.iter().map(|group| group.count()).collect::<Vec<_>>(), [2, 7]);
    let settings = [&job.region, &job.datacenters[0], &job.node_pool, &job.meta["team"], &job.meta["zone"]];
    assert_eq!(settings, ["hel", "hel1", "edge", "shop", "north"]);
}

#[test]
fn invalid_blocks_are_refused_by_name() {
    let problems = |change: &dyn Fn(&mut Job)| {
        let mut job = job(1, "", false);
        job.task_groups[0].tasks[0].config.insert("command".to_owned(), "/bin/true".into());
        change(&mut job);
        canonicalize(&mut job);
        validate(&job).err().map(|found| found.0.join("\n")).unwrap_or_default()
    };
    let regions = |names: Vec<String>| {
        let listed: Vec<_> = names.into_iter().map(|name| MultiregionRegion { name, ..Default::default() }).collect();
        problems(&|job| job.multiregion.as_mut().unwrap().regions.clone_from(&listed))
    };
    let numbered = |count: usize| (0..count).map(|i| format!("r{i}")).collect();
    assert_eq!(regions(numbered(MAX_JOB_REGIONS)), "");
    for (found, expected) in [
        (regions(numbered(MAX_JOB_REGIONS + 1)), "32"),
        (regions(Vec::new()), "at least one region"),
        (regions(vec!["a".to_owned(); 2]), "\"a\""),
        (regions(vec!["a b".to_owned()]), "name"),
        (problems(&|found| found.multiregion = job(-1, "", false).multiregion), "max_parallel"),
        (problems(&|found| found.multiregion = job(1, "fail_al", false).multiregion), "did you mean \"fail_all\""),
        (problems(&|job| job.multiregion.as_mut().unwrap().regions[0].count = Some(-1)), "count"),
        (problems(&|job| (job.job_type, job.update) = (JobType::Batch, None)), "max_parallel is only for jobs of type service"),
    ] {
        assert!(found.starts_with("multiregion") && found.contains(expected), "{expected:?} is not in {found:?}");
    }
}

#[test]
fn the_diff_shows_region_order_but_not_the_rollout() {
    let old = job(1, "", false);
    let mut new = old.clone();
    new.multiregion.as_mut().unwrap().rollout_id = "other".to_owned();
    assert_eq!(diff(Some(&old), Some(&new)).diff_type, DiffType::None);
    new.multiregion.as_mut().unwrap().regions.reverse();
    assert_eq!(diff(Some(&old), Some(&new)).objects[0].fields[0].name, "Regions[order]");
}
