//! Problems of volume backups, and planned stops.

use super::{Cluster, NONE};
use crate::volumes::operations::{act, advance, backup, change, data, data_node, database, end_stopped, finish, start};
use floe_model::{NodeStatus, problem::Severity, volume_operation::OperationPhase};
use floe_problems::find;
use floe_state::volume_operations::{Advance, DataChange, HoldAction, RepositoryTask};

const HOUR: i64 = 3_600;

fn with_database() -> Cluster {
    let mut cluster = Cluster::new(0);
    cluster.world.add_node(data_node(1));
    cluster.submit(&database());
    cluster.report_all("web", None);
    assert_eq!(cluster.titles(5), NONE);
    cluster
}

/// The problems of volumes and the repository that exist now.
fn found(cluster: &Cluster) -> Vec<(String, Severity, String)> {
    let all = find::in_cluster(&cluster.world.state, &cluster.observed, cluster.world.now).into_iter().map(|finding| finding.problem);
    let of_volumes = all.filter(|problem| !problem.kind.starts_with("node-"));
    of_volumes.map(|problem| (problem.kind, problem.severity, problem.cause.join(" "))).collect()
}

#[track_caller]
fn assert_found(cluster: &Cluster, kind: &str, severity: Severity, cause: &str) {
    let found = found(cluster);
    assert!(matches!(&found[..], [only] if only.0 == kind && only.1 == severity && only.2.contains(cause)), "{found:?}");
}

fn back_up(cluster: &mut Cluster, error: Option<&str>) {
    let id = start(&mut cluster.world, backup(data(1))).unwrap();
    finish(&mut cluster.world, &id, error);
}

#[test]
fn a_failed_backup_is_notified_and_ends_with_the_next_good_one() {
    let mut cluster = with_database();
    back_up(&mut cluster, Some("wrong password"));
    assert_found(&cluster, "backup-failed", Severity::Warning, "wrong password");
    let titles = cluster.titles(700);
    assert!(matches!(&titles[..], [only] if only.contains("The backup of host volume data on node node-1 failed")), "{titles:?}");

    let id = start(&mut cluster.world, backup(data(1))).unwrap();
    advance(&mut cluster.world, &id, Advance { to: OperationPhase::Before, ..Advance::default() }).unwrap();
    finish(&mut cluster.world, &id, Some("PGPASSWORD=secret"));
    assert_found(&cluster, "backup-failed", Severity::Warning, "The before command failed");
    assert!(!found(&cluster)[0].2.contains("secret"));
    back_up(&mut cluster, None);
    assert_eq!(found(&cluster), []);
}

#[test]
fn a_backup_that_never_starts_becomes_overdue() {
    // The clock starts at 22:13 UTC, and the backup is due at midnight.
    let mut cluster = with_database();
    cluster.world.advance_clock(2 * HOUR);
    assert_eq!(found(&cluster), []);
    cluster.world.advance_clock(HOUR);
    assert_found(&cluster, "backup-overdue", Severity::Warning, "need a backup block with a repository");
    back_up(&mut cluster, None);
    assert_eq!(found(&cluster), []);

    cluster.world.set_node_status("n1", NodeStatus::Down);
    cluster.world.process_due_evals();
    cluster.world.advance_clock(48 * HOUR);
    assert_found(&cluster, "backup-overdue", Severity::Critical, "Its node is down.");
    cluster.world.deregister("web", false);
    assert_eq!(found(&cluster), []);
}

#[test]
fn a_planned_stop_is_notified_only_if_it_lasts() {
    let mut cluster = with_database();
    let stop = |cluster: &mut Cluster| {
        let id = start(&mut cluster.world, backup(data(1))).unwrap();
        act(&mut cluster.world, &id, HoldAction::Hold).unwrap();
        end_stopped(&mut cluster.world);
        assert_eq!(cluster.titles(600), NONE);
        id
    };
    let id = stop(&mut cluster);
    finish(&mut cluster.world, &id, None);
    assert_eq!(cluster.titles(2), NONE);
    cluster.world.process_blocked_evals();
    assert_eq!(cluster.titles(20), NONE);
    cluster.report_all("web", None);
    assert_eq!(cluster.titles(200), NONE);

    stop(&mut cluster);
    assert_ne!(cluster.titles(400), NONE);
    assert_found(&cluster, "volume-operation-stuck", Severity::Critical, "have been stopped for more than 15m");
}

#[test]
fn a_finished_stop_does_not_explain_a_later_problem() {
    let mut cluster = with_database();
    let id = start(&mut cluster.world, backup(data(1))).unwrap();
    act(&mut cluster.world, &id, HoldAction::Hold).unwrap();
    end_stopped(&mut cluster.world);
    finish(&mut cluster.world, &id, None);
    assert_eq!(cluster.titles(2), NONE);
    cluster.world.process_blocked_evals();
    cluster.report_all("web", None);
    let mut unplaceable = crate::support::with_new_env(&database(), "next");
    unplaceable.constraints.push(crate::support::constraint("${node.unique.name}", "=", "absent"));
    cluster.submit(&unplaceable);
    assert_ne!(cluster.titles(100), NONE);
}

#[test]
fn a_failed_repository_check_is_a_problem_until_one_passes() {
    let mut cluster = with_database();
    let record = |cluster: &mut Cluster, error: &str| {
        change(&mut cluster.world, DataChange::Repository { task: RepositoryTask::Check, error: error.to_owned() }).unwrap();
    };
    record(&mut cluster, "pack 1f2e is damaged");
    assert_found(&cluster, "repository-check-failed", Severity::Critical, "pack 1f2e is damaged");
    record(&mut cluster, "");
    assert_eq!(found(&cluster), []);
}
