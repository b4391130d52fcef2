//! Registrations of scheduled allocations: interpolation, restarts and address changes, with and without older servers.

use crate::support::{World, node, service, static_port};
use floe_model::{
    AllocClientStatus, Job, TaskEvent, TaskState,
    alloc::{DEREGISTERS_DETAIL, GROUP_RESTART_DETAIL, TaskPhase, event},
    service::Service,
};
use floe_state::{Command, command::AllocUpdate};

/// A group service with this name and a port, and a task service without one.
fn web(name: &str) -> Job {
    let mut job = service(1);
    let group = &mut job.task_groups[0];
    group.networks = vec![static_port("http", 80)];
    group.services = vec![Service { name: name.to_owned(), port_label: "http".to_owned(), ..Service::default() }];
    group.tasks[0].services = vec![Service { name: "task".to_owned(), ..Service::default() }];
    job
}

fn running(version: u32, name: &str) -> World {
    let mut w = World::with_nodes(1);
    w.run(Command::SetClusterVersion { version });
    w.register(&web(name));
    w.settle();
    w.all_run("web", Some(true));
    w
}

fn report(w: &mut World, values: &[(&str, &str)], events: Vec<TaskEvent>) {
    let update = AllocUpdate {
        id: w.live("web")[0].id.clone(),
        node_id: "n1".into(),
        client_status: AllocClientStatus::Running,
        task_states: [("task".to_owned(), TaskState { state: TaskPhase::Running, events, ..TaskState::default() })].into(),
        service_values: [(String::new(), values.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect())].into(),
        ..AllocUpdate::default()
    };
    w.run(Command::UpdateAllocs { updates: vec![update] });
}

fn names(w: &World) -> Vec<&str> {
    w.state.services().map(|s| s.service_name.as_str()).collect()
}

#[test]
fn service_values_are_dropped_before_version_13() {
    for (version, name, kept) in [(12, "a-${X}", 0), (13, "a-1", 1)] {
        let mut w = running(version, "a-${X}");
        report(&mut w, &[("a-${X}", "a-1")], vec![]);
        assert_eq!((names(&w), w.live("web")[0].service_values.len()), (vec![name, "task"], kept));
    }
}

#[test]
fn an_update_in_place_never_registers_a_placeholder() {
    let mut w = running(13, "a");
    w.register(&web("b-${X}"));
    w.settle();
    assert_eq!(names(&w), ["a", "task"]);
    report(&mut w, &[("b-${X}", "b-1")], vec![]);
    assert_eq!(names(&w), ["b-1", "task"]);
}

#[test]
fn services_follow_the_nodes_address_from_version_13() {
    for (version, address) in [(12, "10.0.0.1"), (13, "10.0.0.2")] {
        let mut w = running(version, "a");
        w.add(floe_model::Node { id: "n1".into(), ..node(2) });
        assert_eq!(w.state.services().map(|s| s.address.as_str()).collect::<Vec<_>>(), [address; 2]);
        assert_eq!(w.live("web")[0].allocated_resources.shared.ports[0].host_ip, address);
    }
}

#[test]
fn a_restart_deregisters_until_the_next_start_from_version_13() {
    let [at_once, started] =
        [event::RESTART_SIGNALED, event::STARTED].map(|t| TaskEvent { event_type: t.to_owned(), ..TaskEvent::default() });
    let marked =
        |keys: &[&str]| TaskEvent { details: keys.iter().map(|key| ((*key).to_owned(), "true".to_owned())).collect(), ..at_once.clone() };
    let (of_task, of_group) = (marked(&[DEREGISTERS_DETAIL]), marked(&[DEREGISTERS_DETAIL, GROUP_RESTART_DETAIL]));
    for (version, events, listed) in [
        (13, vec![at_once], vec!["a", "task"]),
        (13, vec![started.clone(), of_task], vec!["a"]),
        (13, vec![of_group.clone()], vec![]),
        (13, vec![of_group.clone(), started], vec!["a", "task"]),
        (12, vec![of_group], vec!["a", "task"]),
    ] {
        let mut w = running(version, "a");
        report(&mut w, &[], events);
        assert_eq!(names(&w), listed);
    }
}
