//! Tests of declared jobs, which are managed from job files by a named owner: ownership marks and reconciliation steps.

use crate::generate::job_with;
use floe_model::{
    JobId,
    declared::{ExistingJob, MAX_OWNER_BYTES, OWNER_KEY, Owner, PrunePolicy, ReservedMetaKey, Step, owner_of, plan_steps},
};
use proptest::prelude::*;
use std::collections::BTreeSet;

fn test_owner() -> Owner {
    Owner::new("me").unwrap()
}

fn existing_job(id: &str, owner: Option<&str>, stop: bool) -> ExistingJob {
    ExistingJob { id: id.into(), index: 7, owner: owner.map(str::to_owned), stop }
}

#[test]
fn only_floe_sets_the_owner() {
    let mut job = job_with(&[]);
    assert_eq!(owner_of(&job.meta), None);
    test_owner().mark(&mut job).unwrap();
    assert_eq!(owner_of(&job.meta), Some("me"));
    assert_eq!(test_owner().mark(&mut job), Err(ReservedMetaKey));
    assert!(ReservedMetaKey.to_string().contains(OWNER_KEY));
    for good in ["a", "nixos-1.prod_x", &"x".repeat(MAX_OWNER_BYTES)] {
        assert_eq!(Owner::new(good).unwrap().name(), good);
    }
    for bad in ["", "a b", "ä", "a/b", "a\n", &"x".repeat(MAX_OWNER_BYTES + 1)] {
        assert!(Owner::new(bad).is_err(), "{bad:?}");
    }
}

#[test]
fn each_job_has_one_step() {
    let existing = [
        existing_job("same", Some("me"), false),
        existing_job("back", Some("me"), true),
        existing_job("foreign", Some("you"), false),
        existing_job("by-hand", None, false),
        existing_job("old", Some("me"), false),
        existing_job("old-and-over", Some("me"), true),
        existing_job("others", Some("you"), false),
    ];
    let declared: Vec<JobId> = ["new", "same", "back", "foreign", "by-hand", "twice", "twice"].map(JobId::new).to_vec();
    let describe = |prune_policy| {
        let lines = plan_steps(&test_owner(), &declared, &existing, prune_policy).into_iter().map(|s| match s {
            Step::Submit { id, index } => format!("submit {id} at {index}"),
            Step::Refuse { id, reason } => format!("refuse {id}: {}", reason.split([':', ' ']).take(3).collect::<Vec<_>>().join(" ")),
            Step::Prune { id, index } => format!("prune {id} at {index}"),
            Step::Keep { id } => format!("keep {id}"),
        });
        lines.collect::<Vec<_>>()
    };
    let common = [
        "submit new at 0",
        "submit same at 7",
        "submit back at 7",
        "refuse foreign: it is declared",
        "refuse by-hand: it was not",
        "refuse twice: several files declare",
        "refuse twice: several files declare",
    ];
    assert_eq!(describe(PrunePolicy::Prune), [common.as_slice(), &["prune old at 7"]].concat());
    assert_eq!(describe(PrunePolicy::Keep), [common.as_slice(), &["keep old"]].concat());
}

/// The cluster's jobs after applying the steps.
fn apply_steps(owner: &Owner, existing: &[ExistingJob], steps: &[Step]) -> Vec<ExistingJob> {
    let mut existing = existing.to_vec();
    for step in steps {
        match step {
            Step::Submit { id, index } => {
                let job_entry = existing.iter_mut().find(|p| p.id == *id);
                assert_eq!(job_entry.as_ref().map_or(0, |p| p.index), *index, "the step has the job's current index");
                match job_entry {
                    Some(job) => job.stop = false,
                    None => existing.push(ExistingJob { id: id.clone(), index: 9, owner: Some(owner.name().to_owned()), stop: false }),
                }
            }
            Step::Prune { id, index } => {
                let job = existing.iter_mut().find(|p| p.id == *id && p.index == *index).unwrap();
                job.stop = true;
            }
            Step::Refuse { .. } | Step::Keep { .. } => {}
        }
    }
    existing
}

proptest! {
    #[test]
    fn foreign_jobs_are_untouched_and_owned_jobs_converge(
        declared in prop::collection::vec(0..12u8, 0..10),
        existing in prop::collection::btree_map(0..12u8, (0..3u8, any::<bool>(), 1..99u64), 0..10),
        prune in any::<bool>(),
    ) {
        let id = |n: &u8| JobId::new(format!("j{n}"));
        let declared: Vec<JobId> = declared.iter().map(id).collect();
        let existing: Vec<ExistingJob> = existing
            .iter()
            .map(|(n, (owner, stop, index))| {
                let owner = [None, Some("me"), Some("you")][usize::from(*owner)].map(str::to_owned);
                ExistingJob { id: id(n), index: *index, owner, stop: *stop }
            })
            .collect();
        let prune_policy = if prune { PrunePolicy::Prune } else { PrunePolicy::Keep };
        let planned = plan_steps(&test_owner(), &declared, &existing, prune_policy);
        prop_assert!(declared.iter().zip(&planned).all(|(id, step)| step.id() == id), "one step each, in order");

        let wanted: BTreeSet<&JobId> = declared.iter().collect();
        let is_duplicate = |id: &JobId| declared.iter().filter(|d| *d == id).count() > 1;
        let result = apply_steps(&test_owner(), &existing, &planned);
        for job in &result {
            let before = existing.iter().find(|p| p.id == job.id);
            if before.is_some_and(|p| p.owner.as_deref() != Some("me")) {
                prop_assert_eq!(Some(job), before, "a job of another owner must not change");
            } else if wanted.contains(&job.id) && !is_duplicate(&job.id) {
                prop_assert!(!job.stop);
            } else if prune && !is_duplicate(&job.id) {
                prop_assert!(job.stop, "{} is no longer declared", job.id);
            } else {
                prop_assert_eq!(Some(job), before);
            }
        }
        // A second run has nothing to prune or create.
        let again = plan_steps(&test_owner(), &declared, &result, prune_policy);
        let is_noop = |s: &Step| !matches!(s, Step::Prune { .. } | Step::Submit { index: 0, .. });
        prop_assert!(again.iter().all(is_noop), "{:?}", again);
        prop_assert_eq!(planned.iter().filter(|s| matches!(s, Step::Refuse { .. })).count(), again.iter().filter(|s| matches!(s, Step::Refuse { .. })).count());
    }
}
