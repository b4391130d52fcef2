//! Deleting namespaces, across cluster versions.

use crate::support::{StateMachine, alloc, job};
use floe_model::{AllocClientStatus, Job, JobType, tenancy::NamespaceSpec};
use floe_state::versions;
use floe_state::{Command, Outcome, tenancy::TenancyChange};

#[test]
fn stopping_tasks_do_not_block_namespace_deletion_from_version_14() {
    let mut m = StateMachine::with_node();
    m.run(Command::SetClusterVersion { version: versions::DELETE_WHILE_STOPPING - 1 });
    m.run(Command::Tenancy(Box::new(TenancyChange::PutNamespace(NamespaceSpec { name: "brief".into(), ..NamespaceSpec::default() }))));
    let job = Job { namespace: "brief".into(), ..job("a", JobType::Service) };
    m.register(job.clone());
    m.place(vec![alloc("x", &job, 0)], &job);
    m.report("x", AllocClientStatus::Running);
    m.run(Command::DeregisterJob { key: job.key(), purge: true, no_shutdown_delay: false });
    let delete = Command::Tenancy(Box::new(TenancyChange::DeleteNamespace("brief".into())));
    let refused = m.run(delete.clone()).outcome;
    assert!(matches!(&refused, Outcome::Refused(refusal) if refusal.to_string().contains("non-terminal allocations")), "{refused:?}");
    m.run(Command::SetClusterVersion { version: versions::DELETE_WHILE_STOPPING });
    assert_eq!(m.run(delete).outcome, Outcome::Done);
}
