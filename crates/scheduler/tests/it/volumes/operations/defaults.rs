//! The default backup policy.

use super::{data, data_node, database, named_database, running, settle};
use crate::support::World;
use floe_control::volumes::schedule::{FIRST_BACKUP_DELAY, is_first_backup_due};
use floe_model::{
    DATA_SAFETY_SINCE, Job, Nanos, TaskGroup, backup_policy::BackupPolicy, data_volume::LOCAL_ATTRIBUTE, group::DisconnectStrategy,
    stage::STAGE_KEY, tenancy::NamespaceSpec,
};
use floe_state::{
    Command,
    tenancy::TenancyChange,
    volume_operations::{Advance, DataChange},
};

fn changed(mut job: Job, change: impl FnOnce(&mut TaskGroup)) -> Job {
    job.task_groups[0].backup = None;
    change(&mut job.task_groups[0]);
    job
}

fn make_stage(w: &mut World) {
    let meta = [(STAGE_KEY.to_owned(), "qa".to_owned())].into();
    let stage = NamespaceSpec { name: "default".into(), meta, ..NamespaceSpec::default() };
    w.run(Command::Tenancy(Box::new(TenancyChange::PutNamespace(stage))));
}

fn has_default(w: &World) -> bool {
    w.state.due_policies().iter().any(|(_, policy)| policy.is_default && policy.is_scheduled() && policy.policy.keep_daily == 14)
}

#[test]
fn a_written_volume_has_the_default_policy_unless_its_job_has_decided() {
    let manual = BackupPolicy { schedule: "manual".to_owned(), ..BackupPolicy::default() };
    let cache = DisconnectStrategy { lost_after: Some(Nanos::ZERO), ..DisconnectStrategy::default() };
    for (job, expected) in [
        (changed(database(), |_| {}), true),
        (changed(named_database(), |_| {}), true),
        (database(), false),
        (changed(database(), |group| group.backup = Some(manual)), false),
        (changed(database(), |group| group.disconnect = Some(cache)), false),
        (changed(database(), |group| group.volumes.values_mut().for_each(|volume| volume.read_only = true)), false),
    ] {
        assert_eq!(has_default(&running(&job)), expected, "{:?}", job.task_groups[0]);
    }
}

#[test]
fn a_share_and_a_stage_have_no_default_policy() {
    let mut w = running(&changed(database(), |_| {}));
    let mut node = data_node(1);
    node.attributes.insert(format!("{LOCAL_ATTRIBUTE}data"), "false".to_owned());
    w.add_node(node);
    assert!(!has_default(&w));

    let mut w = running(&changed(database(), |_| {}));
    make_stage(&mut w);
    assert!(!has_default(&w));
}

#[test]
fn a_stored_job_is_listed_before_the_upgrade_is_final_and_then_saved_soon() {
    let mut w = World::at(DATA_SAFETY_SINCE - 1, 0);
    w.add_node(data_node(1));
    w.register(&changed(database(), |_| {}));
    settle(&mut w);
    assert!(!has_default(&w));
    let [(volume, policy)] = &w.state.default_policies()[..] else { panic!("one volume joins") };
    assert_eq!(*volume, data(1));
    w.run(Command::SetClusterVersion { version: DATA_SAFETY_SINCE });
    assert!(has_default(&w));

    let up = w.state.allocs().find_map(|alloc| alloc.up_since()).unwrap();
    let is_due = |after: Nanos| is_first_backup_due(&w.state, volume, policy, up.plus(after));
    assert_eq!([is_due(Nanos::from_secs(59)), is_due(FIRST_BACKUP_DELAY)], [false, true]);
    make_stage(&mut w);
    assert!(!is_first_backup_due(&w.state, volume, policy, up.plus(FIRST_BACKUP_DELAY)));
}

#[test]
fn a_backup_changes_its_method_only_in_cluster_version_18() {
    let since = |advance| Command::VolumeData(Box::new(DataChange::Advance(advance))).since();
    assert!(since(Advance::default()) < DATA_SAFETY_SINCE);
    assert_eq!(since(Advance { stops_for_database: true, ..Advance::default() }), DATA_SAFETY_SINCE);
    assert_eq!(since(Advance { policy: Some(Box::default()), ..Advance::default() }), DATA_SAFETY_SINCE);
}
