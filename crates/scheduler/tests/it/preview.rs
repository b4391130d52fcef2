//! Checks that a preview matches the registration that follows it.

use crate::support::{World, constraint, job, key, node, with_max_parallel, with_new_env};
use floe_model::{AllocClientStatus, Job, JobType, NodeStatus, canonical::canonicalize, change::spec_changed, diff::DiffType};
use floe_scheduler::{Preview, Request, explanation::Explanation, preview, schedule};
use floe_state::Command;
use proptest::prelude::*;

fn canonical(job: &Job) -> Job {
    let mut job = job.clone();
    canonicalize(&mut job);
    job
}

/// Previews a job, then registers and schedules it. Asserts that both agree, and that the preview changed nothing.
fn preview_and_register(w: &mut World, job: &Job) -> Preview {
    let job = canonical(job);
    let seed = w.seed();
    let before = (w.state.index(), w.state.digest());
    let predicted = preview(&w.state, &job, w.now, seed).unwrap();
    assert_eq!((w.state.index(), w.state.digest()), before, "a preview changes nothing");
    assert_eq!(predicted, preview(&w.state, &job, w.now, seed).unwrap(), "a preview is deterministic");
    let current = w.state.job(&job.key()).cloned();
    assert_eq!(predicted.current, current);

    let old_evals: Vec<_> = w.state.evals().map(|e| e.id.clone()).collect();
    w.register(&job);
    let eval = w.state.evals().find(|e| !old_evals.contains(&e.id)).expect("a registration creates an evaluation").clone();
    let actual = schedule(Request { view: &w.state, eval: &eval, now: w.now, seed });
    assert_eq!(predicted.explanation, actual.explanation);
    let processed = actual.plan.on_commit.iter().find(|e| e.id == eval.id).unwrap();
    assert_eq!(predicted.failed, processed.failed_tg_allocs);
    let kinds = |evals: Vec<&floe_model::Evaluation>| evals.iter().map(|e| (e.triggered_by, e.status, e.wait_until)).collect::<Vec<_>>();
    let others = actual.plan.evals.iter().chain(actual.plan.on_commit.iter().filter(|e| e.id != eval.id));
    assert_eq!(kinds(predicted.evals.iter().collect()), kinds(others.collect()));

    // The counts must match the plan too.
    let desired = predicted.desired();
    let sum = |field: fn(&floe_model::diff::DesiredUpdates) -> u64| desired.values().map(field).sum::<u64>();
    let created = actual.plan.placements.iter().filter(|p| w.state.alloc(&p.id).is_none()).count() as u64;
    let failed: u64 = processed.failed_tg_allocs.values().map(|m| 1 + m.coalesced_failures).sum();
    assert_eq!(sum(|d| d.place) + sum(|d| d.migrate) + sum(|d| d.destructive_update), created + failed);
    assert_eq!(sum(|d| d.in_place_update), actual.plan.placements.len() as u64 - created);
    w.apply(&actual.plan);

    let job_diff = predicted.diff();
    let differs = current.as_deref().is_none_or(|old| spec_changed(old, &job) || old.stop != job.stop);
    assert_eq!(job_diff.diff_type != DiffType::None, differs);
    predicted
}

fn counts(predicted: &Preview) -> (u64, u64, u64, u64, u64) {
    let d = predicted.desired().remove("g").unwrap_or_default();
    (d.place, d.stop, d.in_place_update, d.destructive_update, d.ignore)
}

fn running(nodes: usize, job: &Job) -> World {
    let mut w = World::with_nodes(nodes);
    w.register(job);
    w.process_due_evals();
    w.report_running(job.id.as_str(), Some(true));
    w.process_due_evals();
    w
}

#[test]
fn a_new_job_is_placed() {
    let mut w = World::with_nodes(2);
    let predicted = preview_and_register(&mut w, &crate::support::service(3));
    assert_eq!((predicted.current.is_none(), counts(&predicted)), (true, (3, 0, 0, 0, 0)));
    let job_diff = predicted.diff();
    assert_eq!((job_diff.diff_type, job_diff.task_groups[0].updates["create"]), (DiffType::Added, 3));
}

#[test]
fn resubmitting_the_same_job_changes_nothing() {
    let mut w = running(2, &crate::support::service(3));
    let predicted = preview_and_register(&mut w, &crate::support::service(3));
    assert_eq!(counts(&predicted), (0, 0, 0, 0, 3));
    assert!(predicted.desired()["g"].is_noop());
    assert_eq!(predicted.diff().diff_type, DiffType::None);
}

#[test]
fn update_follows_max_parallel() {
    let service = with_max_parallel(crate::support::service(3), 1);
    let mut w = running(2, &service);
    assert_eq!(counts(&preview_and_register(&mut w, &with_new_env(&service, "2"))), (0, 0, 0, 1, 2));
    let mut w = running(2, &service);
    let mut longer_timeout = service.clone();
    longer_timeout.task_groups[0].tasks[0].kill_timeout = Some(floe_model::Nanos::from_secs(9));
    assert_eq!(counts(&preview_and_register(&mut w, &longer_timeout)), (0, 0, 3, 0, 0));
    let mut w = running(2, &service);
    // The remaining allocation is updated in place.
    assert_eq!(counts(&preview_and_register(&mut w, &with_max_parallel(crate::support::service(1), 1))), (0, 2, 1, 0, 0));
}

#[test]
fn unplaceable_allocations_count_as_desired() {
    // 500 MHz each: eight fit on a node.
    let mut w = World::with_nodes(1);
    let predicted = preview_and_register(&mut w, &crate::support::service(10));
    assert_eq!((counts(&predicted).0, predicted.failed["g"].coalesced_failures), (10, 1));
    assert_eq!(predicted.evals.len(), 1, "one blocked evaluation is expected");
    let mut w = running(1, &crate::support::service(2));
    let mut too_big = with_new_env(&crate::support::service(2), "2");
    too_big.task_groups[0].tasks[0].resources.as_mut().unwrap().cpu = Some(9000);
    let predicted = preview_and_register(&mut w, &too_big);
    assert_eq!(counts(&predicted).3, 1, "the old allocation keeps running until there is capacity: {}", predicted.explanation);
}

#[test]
fn a_stopped_job_is_started_again_and_a_running_one_stopped() {
    let service = crate::support::service(2);
    let mut w = running(1, &service);
    w.deregister("web", false);
    w.process_due_evals();
    let predicted = preview_and_register(&mut w, &service);
    assert_eq!(counts(&predicted).0, 2);
    let mut w = running(1, &service);
    assert_eq!(counts(&preview_and_register(&mut w, &Job { stop: true, ..service })).1, 2);
}

/// An arbitrary small job.
fn any_job(job_type: JobType) -> impl Strategy<Value = Job> {
    let cpu = prop_oneof![Just(300i64), Just(1500), Just(3000)];
    (0..7i64, 0..3u8, cpu, 0..4i64, any::<bool>(), any::<bool>()).prop_map(move |(count, version, cpu, max_parallel, linux, stop)| {
        let count = if job_type.is_system() { count.min(1) } else { count };
        let mut j = with_new_env(&job("web", job_type, count), &version.to_string());
        j.task_groups[0].tasks[0].resources.as_mut().unwrap().cpu = Some(cpu);
        if linux {
            j.task_groups[0].constraints.push(constraint("${attr.kernel.name}", "=", "linux"));
        }
        j.stop = stop && version == 2;
        if job_type.is_batch() { j } else { with_max_parallel(j, max_parallel) }
    })
}

/// Builds a random history of registrations, node changes and client reports.
fn apply_history(w: &mut World, jobs: &[Job], rolls: &[u8]) {
    for (job, roll) in jobs.iter().zip(rolls) {
        w.register(job);
        w.process_due_evals();
        for alloc in w.live_allocs("web") {
            let status = if roll % 5 == 0 { AllocClientStatus::Failed } else { AllocClientStatus::Running };
            w.report_alloc(&alloc, status, (roll % 3 == 0).then_some(roll % 2 == 0));
        }
        match roll % 7 {
            0 => w.set_node_status("n1", NodeStatus::Down),
            1 => w.add_node(node(4)),
            2 => w.deregister("web", false),
            3 => w.advance_clock(120),
            _ => {}
        }
        if roll % 2 == 0 {
            w.process_due_evals();
        }
    }
}

proptest! {
    #[test]
    fn registration_matches_its_preview(
        seed in any::<u64>(),
        (jobs, next) in prop::sample::select(JobType::ALL).prop_flat_map(|t| (prop::collection::vec(any_job(t), 0..5), any_job(t))),
        rolls in prop::collection::vec(any::<u8>(), 5),
    ) {
        let mut w = World::with_nodes(3).seeded(seed);
        apply_history(&mut w, &jobs, &rolls);
        let predicted = preview_and_register(&mut w, &next);
        prop_assert!(predicted.explanation != Explanation::default() || next.task_groups[0].count() == 0 || next.stop || w.live_allocs("web").is_empty());
    }
}

#[test]
fn other_jobs_are_not_touched() {
    let mut w = running(1, &job("other", JobType::Service, 2));
    let predicted = preview_and_register(&mut w, &crate::support::service(1));
    assert_eq!(predicted.desired().keys().collect::<Vec<_>>(), ["g"]);
    assert_eq!(w.state.allocs_of_job(&key("other")).filter(|a| !a.is_terminal()).count(), 2);
    w.run(Command::DeregisterJob { key: key("web"), purge: true, no_shutdown_delay: false });
    assert!(preview(&w.state, &canonical(&crate::support::service(1)), w.now, (1, 1)).unwrap().current.is_none());
}
