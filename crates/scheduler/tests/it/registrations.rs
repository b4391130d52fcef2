//! Service registrations of scheduled allocations: interpolation, restarts and address changes, with and without older servers.

use crate::support::{World, node, service, static_port};
use floe_model::{
    AllocClientStatus, Job, TaskEvent, TaskState,
    alloc::{DEREGISTERS_DETAIL, GROUP_RESTART_DETAIL, TaskPhase, event},
    service::{CheckState, CheckStatus, Service, ServiceCheck, requirements::SERVICE_HEALTH},
};
use floe_state::{Command, command::AllocUpdate};

/// A job with a group service called `name` that has a port, and a task service that has none.
fn web(name: &str) -> Job {
    let mut job = service(1);
    let group = &mut job.task_groups[0];
    group.networks = vec![static_port("http", 80)];
    group.services = vec![Service { name: name.to_owned(), port_label: "http".to_owned(), ..Service::default() }];
    group.tasks[0].services = vec![Service { name: "task".to_owned(), ..Service::default() }];
    job
}

fn running(version: u32, name: &str) -> World {
    let mut w = World::at(version, 1);
    w.register(&web(name));
    w.process_due_evals();
    w.report_running("web", Some(true));
    w
}

fn report(w: &mut World, values: &[(&str, &str)], events: Vec<TaskEvent>) {
    let update = AllocUpdate {
        id: w.live_allocs("web")[0].id.clone(),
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
        assert_eq!((names(&w), w.live_allocs("web")[0].service_values.len()), (vec![name, "task"], kept));
    }
}

#[test]
fn in_place_update_never_registers_an_uninterpolated_name() {
    let mut w = running(13, "a");
    w.register(&web("b-${X}"));
    w.process_due_evals();
    assert_eq!(names(&w), ["a", "task"]);
    report(&mut w, &[("b-${X}", "b-1")], vec![]);
    assert_eq!(names(&w), ["b-1", "task"]);
}

#[test]
fn services_follow_the_nodes_address_from_version_13() {
    for (version, address) in [(12, "10.0.0.1"), (13, "10.0.0.2")] {
        let mut w = running(version, "a");
        w.add_node(floe_model::Node { id: "n1".into(), ..node(2) });
        assert_eq!(w.state.services().map(|s| s.address.as_str()).collect::<Vec<_>>(), [address; 2]);
        assert_eq!(w.live_allocs("web")[0].allocated_resources.shared.ports[0].host_ip, address);
    }
}

#[test]
fn a_restart_deregisters_until_the_next_start_from_version_13() {
    let [signaled, started] =
        [event::RESTART_SIGNALED, event::STARTED].map(|t| TaskEvent { event_type: t.to_owned(), ..TaskEvent::default() });
    let marked =
        |keys: &[&str]| TaskEvent { details: keys.iter().map(|key| ((*key).to_owned(), "true".to_owned())).collect(), ..signaled.clone() };
    let (task_restart, group_restart) = (marked(&[DEREGISTERS_DETAIL]), marked(&[DEREGISTERS_DETAIL, GROUP_RESTART_DETAIL]));
    for (version, events, listed) in [
        (13, vec![signaled], vec!["a", "task"]),
        (13, vec![started.clone(), task_restart], vec!["a"]),
        (13, vec![group_restart.clone()], vec![]),
        (13, vec![group_restart.clone(), started], vec!["a", "task"]),
        (12, vec![group_restart], vec!["a", "task"]),
    ] {
        let mut w = running(version, "a");
        report(&mut w, &[], events);
        assert_eq!(names(&w), listed);
    }
}

#[test]
fn check_statuses_are_dropped_before_version_13() {
    use CheckStatus::{Critical, Passing, Warning};
    // The cluster version, whether the client reports checks, and the status before and after a report.
    for (version, reports_checks, expected) in
        [(12, true, [None; 2]), (13, true, [Some(Critical), Some(Warning)]), (13, false, [Some(Passing); 2])]
    {
        let mut w = World::at(version, 1);
        let mut n = (**w.state.nodes().next().unwrap()).clone();
        n.attributes.extend(reports_checks.then(|| (SERVICE_HEALTH.to_owned(), "1".to_owned())));
        w.add_node(n);
        let mut job = web("a");
        job.task_groups[0].services[0].checks = vec![ServiceCheck { check_type: "tcp".to_owned(), ..ServiceCheck::default() }];
        w.register(&job);
        w.process_due_evals();
        w.report_running("web", Some(true));
        assert_eq!(w.state.services().next().unwrap().routing.is_some(), version == 13);
        let status = |w: &World| w.state.services().next().unwrap().status;
        let (before, alloc) = (status(&w), w.live_allocs("web")[0].clone());
        let id = job.task_groups[0].services[0].check_id(&format!("group-{}", alloc.task_group), 0);
        let update = AllocUpdate {
            id: alloc.id.clone(),
            node_id: alloc.node_id.clone(),
            client_status: AllocClientStatus::Running,
            task_states: alloc.task_states.clone(),
            checks: [(id, CheckState { status: Warning, ..CheckState::default() })].into(),
            ..AllocUpdate::default()
        };
        w.run(Command::UpdateAllocs { updates: vec![update.clone()] });
        assert_eq!(([before, status(&w)], w.live_allocs("web")[0].checks.len()), (expected, usize::from(version == 13)));
        // Omitting a check from a report, as during an in-place update, leaves the status unchanged.
        w.run(Command::UpdateAllocs { updates: vec![AllocUpdate { checks: Default::default(), ..update }] });
        assert_eq!(status(&w), expected[1]);
    }
}

#[test]
fn dynamic_port_maps_to_service_port_80_from_version_14() {
    for (value, to, expected) in [(0, 0, 80), (0, -1, 80), (0, 8080, 8080), (81, 0, 81), (81, 8080, 8080)] {
        let (mut w, mut job) = (World::at(13, 1), web("a"));
        let network = &mut job.task_groups[0].networks[0];
        (network.mode, network.reserved_ports[0].value, network.reserved_ports[0].to) = ("host".to_owned(), value, to);
        if value == 0 {
            network.dynamic_ports = std::mem::take(&mut network.reserved_ports);
        }
        w.register(&job);
        w.process_due_evals();
        w.report_running("web", Some(true));
        let port = |w: &World| i64::from(w.state.services().next().unwrap().routing.as_ref().unwrap().service_port);
        assert_eq!(port(&w), w.live_allocs("web")[0].allocated_resources.shared.ports[0].inner_port());
        w.run(Command::SetClusterVersion { version: 14 });
        assert_eq!(port(&w), expected, "static = {value}, to = {to}");
    }
}

#[test]
fn address_modes_choose_the_allocations_own_addresses() {
    let w = running(13, "a");
    let (mut alloc, node) = ((*w.live_allocs("web")[0]).clone(), w.state.nodes().next().unwrap());
    let group = web("a").task_groups.remove(0);
    let endpoint_for = |alloc: &floe_model::Allocation, mode: &str| {
        let service = Service { address_mode: mode.to_owned(), port_label: "81".to_owned(), ..Service::default() };
        floe_model::endpoint::endpoint(alloc, node, &group, &service)
    };
    assert_eq!((endpoint_for(&alloc, "driver"), endpoint_for(&alloc, "alloc_ipv6")), (endpoint_for(&alloc, "host"), (String::new(), 81)));
    let network = alloc.network_status.get_or_insert_default();
    (network.address, network.address_ipv6) = ("172.26.64.2".to_owned(), "fd00::2".to_owned());
    assert_eq!(
        (endpoint_for(&alloc, "driver"), endpoint_for(&alloc, "alloc_ipv6")),
        (("172.26.64.2".to_owned(), 81), ("fd00::2".to_owned(), 81))
    );
}
