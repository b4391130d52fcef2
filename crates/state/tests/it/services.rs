//! Service registration with ordered tasks and host names, across cluster versions.

use crate::support::{NODE, StateMachine, alloc, job, key};
use floe_model::{
    AllocClientStatus::Running,
    JobType, TaskState, Timestamp,
    alloc::TaskPhase,
    service::{feed::Instance, routes::Ingress},
    task::{
        LifecycleHook::{Poststart, Poststop, Prestart},
        TaskLifecycle,
    },
};
use floe_state::versions;
use floe_state::{Command, command::AllocUpdate};

#[test]
fn group_services_follow_the_main_tasks() {
    let phase = |state, failed| TaskState { state, failed, started_at: Timestamp(7), ..TaskState::default() };
    let unstarted = TaskState::default();
    let (running, restarting, done, failed) =
        (phase(TaskPhase::Running, false), phase(TaskPhase::Pending, false), phase(TaskPhase::Dead, false), phase(TaskPhase::Dead, true));
    // The states of the prestart, main, sidecar and poststop tasks, and whether the group's service is registered.
    let cases = [
        ([&running, &unstarted, &unstarted, &unstarted], false),
        ([&done, &unstarted, &running, &unstarted], false),
        ([&done, &running, &running, &unstarted], true),
        ([&done, &restarting, &running, &unstarted], true),
        ([&done, &running, &restarting, &unstarted], true),
        ([&done, &running, &failed, &unstarted], false),
        ([&failed, &unstarted, &running, &unstarted], false),
        ([&done, &done, &running, &unstarted], false),
        ([&done, &done, &done, &running], false),
    ];
    for (version, always_listed) in [(versions::TASK_ORDERING, false), (versions::TASK_ORDERING - 1, true)] {
        for (states, listed) in cases {
            let mut m = StateMachine::with_node();
            m.run(Command::SetClusterVersion { version });
            let mut j = job("a", JobType::Batch);
            let hooks = [Some((Prestart, false)), None, Some((Poststart, true)), Some((Poststop, false))];
            let names = ["init", "server", "proxy", "bye"];
            let tasks = names.iter().zip(hooks).map(|(name, hook)| floe_model::Task {
                name: (*name).to_owned(),
                lifecycle: hook.map(|(hook, sidecar)| TaskLifecycle { hook, sidecar }),
                ..j.task_groups[0].tasks[0].clone()
            });
            j.task_groups[0].tasks = tasks.collect();
            m.register(j.clone());
            m.place(vec![alloc("x", &j, 0)], &j);
            let update = AllocUpdate {
                id: "x".into(),
                node_id: NODE.into(),
                client_status: Running,
                task_states: names.iter().map(|n| (*n).to_owned()).zip(states.map(TaskState::clone)).collect(),
                ..AllocUpdate::default()
            };
            m.run(Command::UpdateAllocs { updates: vec![update] });
            assert_eq!(m.state.services().count(), usize::from(listed || always_listed), "version {version}: {states:?}");
        }
    }
}

#[test]
fn a_running_older_version_keeps_its_host_name_from_cluster_version_14() {
    let hosted = |id: &str, host: &str| {
        let mut j = job(id, JobType::Service);
        j.task_groups[0].services[0].hostnames = vec![host.to_owned()];
        j
    };
    for (version, is_accepted) in [(versions::INGRESS_ROUTES_SINCE - 1, true), (versions::INGRESS_ROUTES_SINCE, false)] {
        let mut m = StateMachine::with_node();
        m.run(Command::SetClusterVersion { version });
        let old = hosted("a", "a.test");
        m.register(old.clone());
        m.place(vec![alloc("x", &old, 0)], &old);
        m.report("x", Running);
        m.register(hosted("a", "b.test"));
        m.register(hosted("rival", "a.test"));
        assert_eq!(m.state.job(&key("rival")).is_some(), is_accepted, "version {version}");
    }
}

#[test]
fn host_name_with_settings_is_hidden_from_older_ingress_nodes() {
    for (allow, expected) in [(vec![], 1), (vec!["192.0.2.1".to_owned()], 0)] {
        let mut m = StateMachine::with_node();
        m.run(Command::SetClusterVersion { version: versions::INGRESS_ROUTES_SINCE });
        let mut j = job("a", JobType::Service);
        j.task_groups[0].services[0].hostnames = vec!["a.test".to_owned()];
        j.task_groups[0].services[0].ingress = Some(Box::new(Ingress { allow, ..Ingress::default() }));
        m.register(j.clone());
        m.place(vec![alloc("x", &j, 0)], &j);
        m.report("x", Running);
        let instance = Instance::for_node(m.state.services().next().unwrap(), &NODE.into());
        assert_eq!((instance.hostnames.len(), instance.exposure.iter().count()), (expected, 1 - expected));
    }
}
