//! Snapshot tests of scheduling decisions. Accept a change with `INSTA_UPDATE=always cargo test -p floe-scheduler`.

use crate::support::{World, constraint, job, key, node, service, static_port, with_max_parallel, with_new_env};
use floe_model::{
    AllocClientStatus::{Complete, Failed, Running},
    JobType, Nanos, NodeStatus,
    deployment::DeploymentStatus,
    group::{Affinity, DelayFunction, DisconnectStrategy, EphemeralDisk, ReschedulePolicy, Spread, SpreadTarget},
    network::{NetworkResource, Port},
    service::Service,
};
use floe_state::Command;

macro_rules! golden {
    ($world:expr) => {
        insta::with_settings!({ omit_expression => true, prepend_module_to_snapshot => false }, { insta::assert_snapshot!($world.log) })
    };
}

/// A cluster of `nodes` nodes on which `job` is running and healthy, with an empty log.
fn running(nodes: usize, job: &floe_model::Job) -> World {
    let mut w = World::with_nodes(nodes);
    w.register(job);
    w.process_due_evals();
    w.report_running(job.id.as_str(), Some(true));
    w.process_due_evals();
    w.clear_log();
    w
}

#[test]
fn a_new_service_is_placed_under_a_deployment() {
    let mut w = World::with_nodes(3);
    w.register(&service(3));
    w.process_due_evals();
    w.log_heading("all are healthy");
    w.report_running("web", Some(true));
    w.process_due_evals();
    w.log_job("web");
    golden!(w);
}

#[test]
fn an_oversized_job_is_blocked() {
    let mut w = World::with_nodes(2);
    let mut j = service(2);
    j.task_groups[0].tasks[0].resources.as_mut().unwrap().memory_mb = Some(9000);
    w.register(&j);
    w.process_due_evals();
    w.log_heading("woken in vain");
    w.process_blocked_evals();
    w.log_heading("a bigger node comes");
    let mut big = node(3);
    big.node_resources.memory.memory_mb = 20_000;
    w.add_node(big);
    w.process_blocked_evals();
    golden!(w);
}

#[test]
fn a_second_allocation_that_does_not_fit_is_blocked() {
    let mut w = World::with_nodes(1);
    let mut j = service(3);
    j.task_groups[0].tasks[0].resources.as_mut().unwrap().cpu = Some(2000);
    w.register(&j);
    w.process_due_evals();
    golden!(w);
}

#[test]
fn constraints_are_named_in_placement_failures() {
    let mut w = World::with_nodes(2);
    let mut j = service(1);
    j.constraints.push(constraint("${attr.kernel.name}", "=", "windows"));
    w.register(&j);
    w.process_due_evals();
    golden!(w);
}

#[test]
fn an_invalid_pattern_matches_nothing_and_is_reported() {
    let mut w = World::with_nodes(1);
    let mut j = service(1);
    j.task_groups[0].constraints.push(constraint("${attr.kernel.name}", "regexp", "lin(ux"));
    w.register(&j);
    w.process_due_evals();
    golden!(w);
}

#[test]
fn drivers_that_are_missing_are_named() {
    let mut w = World::with_nodes(2);
    let mut j = service(1);
    j.task_groups[0].tasks[0].driver = "docker".to_owned();
    w.register(&j);
    w.process_due_evals();
    golden!(w);
}

#[test]
fn no_nodes_in_the_datacenter() {
    let mut w = World::with_nodes(1);
    let mut j = service(1);
    j.datacenters = vec!["dc2".to_owned()];
    w.register(&j);
    w.process_due_evals();
    golden!(w);
}

#[test]
fn no_nodes_in_the_pool() {
    let mut w = World::with_nodes(1);
    let mut j = service(1);
    j.node_pool = "gpu".to_owned();
    w.register(&j);
    w.process_due_evals();
    w.log_heading("the pool that holds every node");
    j.node_pool = "all".to_owned();
    w.register(&j);
    w.process_due_evals();
    golden!(w);
}

#[test]
fn an_empty_cluster() {
    let mut w = World::default();
    w.register(&service(1));
    w.process_due_evals();
    golden!(w);
}

#[test]
fn scaling_up_places_only_missing_allocations() {
    let mut w = running(2, &service(2));
    w.register(&service(4));
    w.process_due_evals();
    golden!(w);
}

#[test]
fn scaling_down_stops_the_highest_indexes() {
    let mut w = running(2, &service(4));
    w.register(&service(2));
    w.process_due_evals();
    golden!(w);
}

#[test]
fn scaling_down_stops_non_running_allocations_first() {
    let mut w = running(2, &service(4));
    w.report("web.g[0]", Failed);
    w.process_due_evals();
    w.clear_log();
    w.report_health("web.g[2]", false);
    w.register(&service(2));
    w.process_due_evals();
    w.log_heading("and growing takes the free indexes");
    w.register(&service(3));
    w.process_due_evals();
    w.log_job("web");
    golden!(w);
}

#[test]
fn a_node_that_is_down_loses_its_allocations() {
    let mut w = running(3, &service(3));
    w.set_node_status("n1", NodeStatus::Down);
    w.process_due_evals();
    w.log_job("web");
    golden!(w);
}

#[test]
fn a_node_that_is_gone_loses_its_allocations() {
    let mut w = running(2, &service(2));
    w.set_node_status("n1", NodeStatus::Down);
    w.run(Command::DeleteNodes { ids: vec!["n1".into()] });
    w.process_due_evals();
    golden!(w);
}

#[test]
fn a_lost_allocation_without_a_node_keeps_its_history() {
    let mut w = running(1, &service(1));
    w.set_node_status("n1", NodeStatus::Down);
    w.process_due_evals();
    w.log_heading("another node comes");
    w.add_node(node(2));
    w.process_blocked_evals();
    w.process_due_evals();
    w.log_job("web");
    golden!(w);
}

#[test]
fn a_stopped_job_stops_everything_and_starts_again() {
    let mut w = running(2, &service(2));
    w.deregister("web", false);
    w.process_due_evals();
    w.log_heading("it starts again");
    w.register(&service(2));
    w.process_due_evals();
    golden!(w);
}

#[test]
fn a_purged_job_stops_everything() {
    let mut w = running(2, &service(2));
    w.deregister("web", true);
    w.process_due_evals();
    golden!(w);
}

#[test]
fn a_change_of_services_is_done_in_place() {
    let mut w = running(2, &service(2));
    let mut j = service(2);
    j.task_groups[0].services.push(Service { name: "web".to_owned(), provider: "nomad".to_owned(), ..Service::default() });
    w.register(&j);
    w.process_due_evals();
    w.report_running("web", Some(true));
    w.process_due_evals();
    w.log_job("web");
    golden!(w);
}

#[test]
fn a_rolling_update_waits_for_each_allocation() {
    let mut w = running(3, &service(3));
    w.register(&with_new_env(&service(3), "2"));
    w.process_due_evals();
    for i in 0..3 {
        w.log_heading(&format!("number {i} is healthy"));
        w.report_health(&format!("web.g[{i}]"), true);
        w.process_due_evals();
    }
    w.log_job("web");
    golden!(w);
}

#[test]
fn an_update_two_at_a_time_waits_for_both() {
    let j = with_max_parallel(service(5), 2);
    let mut w = running(2, &j);
    w.register(&with_new_env(&j, "2"));
    w.process_due_evals();
    w.log_heading("one of two is healthy");
    w.report_health("web.g[1]", true);
    w.process_due_evals();
    golden!(w);
}

#[test]
fn an_update_all_at_once_has_no_deployment() {
    let j = with_max_parallel(service(3), 0);
    let mut w = running(2, &j);
    w.register(&with_new_env(&j, "2"));
    w.process_due_evals();
    golden!(w);
}

#[test]
fn an_unhealthy_allocation_stops_the_update() {
    let j = with_max_parallel(service(4), 2);
    let mut w = running(2, &j);
    w.register(&with_new_env(&j, "2"));
    w.process_due_evals();
    w.log_heading("one is healthy, one is not");
    w.report_health("web.g[0]", true);
    w.report_health("web.g[1]", false);
    w.process_due_evals();
    golden!(w);
}

#[test]
fn a_failed_deployment_replaces_no_more() {
    let mut w = running(3, &service(3));
    w.register(&with_new_env(&service(3), "2"));
    w.process_due_evals();
    let id = w.state.latest_deployment(&key("web")).unwrap().id.clone();
    let fail =
        Command::UpdateDeployment { id, status: DeploymentStatus::Failed, description: "Failed due to progress deadline".to_owned() };
    w.log_heading("the deployment fails");
    w.run(fail);
    w.process_due_evals();
    w.log_heading("a node of the old version goes down: what is lost is replaced all the same");
    let old = w.find_alloc("web.g[2]").node_id.clone();
    w.set_node_status(old.as_str(), NodeStatus::Down);
    w.process_due_evals();
    w.log_heading("what fails under it stays");
    w.report("web.g[0]", Failed);
    w.process_due_evals();
    w.log_job("web");
    golden!(w);
}

#[test]
fn a_newer_version_cancels_the_deployment() {
    let mut w = running(2, &service(2));
    w.register(&with_new_env(&service(2), "2"));
    w.process_due_evals();
    w.register(&with_new_env(&service(2), "3"));
    w.process_due_evals();
    w.log_job("web");
    golden!(w);
}

#[test]
fn stopping_cancels_the_deployment() {
    let mut w = World::with_nodes(1);
    w.register(&service(1));
    w.process_due_evals();
    w.deregister("web", false);
    w.process_due_evals();
    w.log_job("web");
    golden!(w);
}

#[test]
fn an_update_without_capacity_keeps_the_old_allocation() {
    let mut w = running(1, &service(1));
    let mut j = service(1);
    j.task_groups[0].tasks[0].resources.as_mut().unwrap().cpu = Some(5000);
    w.register(&j);
    w.process_due_evals();
    w.log_job("web");
    golden!(w);
}

#[test]
fn an_update_reuses_the_old_allocations_capacity() {
    let mut big = service(1);
    big.task_groups[0].tasks[0].resources.as_mut().unwrap().cpu = Some(4000);
    let mut w = running(1, &big);
    w.register(&with_new_env(&big, "2"));
    w.process_due_evals();
    golden!(w);
}

#[test]
fn leaving_a_datacenter_replaces_its_allocations() {
    let mut w = running(1, &service(1));
    let mut other = node(2);
    other.datacenter = "dc2".to_owned();
    w.add_node(other);
    let mut j = service(1);
    j.datacenters = vec!["dc2".to_owned()];
    w.register(&j);
    w.process_due_evals();
    golden!(w);
}

#[test]
fn a_failed_allocation_is_replaced_after_its_delay_elsewhere() {
    let mut w = running(2, &service(1));
    w.report("web.g[0]", Failed);
    w.process_due_evals();
    w.log_heading("a look in between changes nothing");
    w.advance_clock(10);
    w.evaluate("web");
    w.process_due_evals();
    w.log_heading("its time has come");
    w.advance_clock(20);
    w.process_due_evals();
    w.log_heading("it fails again at once");
    w.report("web.g[0]", Failed);
    w.process_due_evals();
    w.advance_clock(60);
    w.process_due_evals();
    w.log_heading("it runs for long and fails: the delay begins again");
    w.advance_clock(3600);
    w.report("web.g[0]", Failed);
    w.process_due_evals();
    w.log_job("web");
    golden!(w);
}

#[test]
fn failures_of_nearly_the_same_time_share_an_evaluation() {
    let mut w = running(2, &service(3));
    for (i, pause) in [(0, 3), (1, 6), (2, 0)] {
        w.report(&format!("web.g[{i}]"), Failed);
        w.advance_clock(pause);
    }
    let eval = w.due_evals().last().cloned().unwrap();
    w.process(&eval);
    golden!(w);
}

#[test]
fn a_batch_that_ended_is_not_run_again_until_it_changes() {
    let j = job("report", JobType::Batch, 2);
    let mut w = World::with_nodes(2);
    w.register(&j);
    w.process_due_evals();
    w.report("report.g[0]", Complete);
    w.report("report.g[1]", Complete);
    w.log_heading("looked at again");
    w.evaluate("report");
    w.process_due_evals();
    w.log_heading("changed");
    w.register(&with_new_env(&j, "2"));
    w.process_due_evals();
    w.log_job("report");
    golden!(w);
}

#[test]
fn a_batch_that_fails_is_tried_once_more() {
    let mut w = World::with_nodes(2);
    w.register(&job("report", JobType::Batch, 1));
    w.process_due_evals();
    w.report("report.g[0]", Failed);
    w.process_due_evals();
    w.advance_clock(5);
    w.process_due_evals();
    w.log_heading("fails again: no attempt is left");
    w.report("report.g[0]", Failed);
    w.process_due_evals();
    w.log_job("report");
    golden!(w);
}

#[test]
fn an_allocation_stopped_by_its_node_is_replaced_once_terminal() {
    let mut j = service(2);
    j.task_groups[0].disconnect =
        Some(DisconnectStrategy { stop_on_client_after: Some(Nanos::from_secs(60)), ..DisconnectStrategy::default() });
    j.task_groups[0].tasks[0].kill_timeout = Some(Nanos::from_secs(20));
    let mut w = running(2, &j);
    w.log_heading("a node is down: what it runs may still run");
    let node = w.find_alloc("web.g[0]").node_id.clone();
    w.set_node_status(node.as_str(), NodeStatus::Down);
    w.process_due_evals();
    w.log_heading("another evaluation: one is enough");
    w.advance_clock(30);
    w.evaluate("web");
    w.process_due_evals();
    w.log_heading("it came back in time: nothing happened");
    w.set_node_status(node.as_str(), NodeStatus::Ready);
    w.process_due_evals();
    w.advance_clock(60);
    w.process_due_evals();
    w.log_job("web");
    w.log_heading("it is down again, and a newer version does not replace what may still run");
    w.set_node_status(node.as_str(), NodeStatus::Down);
    w.process_due_evals();
    w.register(&with_new_env(&j, "2"));
    w.process_due_evals();
    w.log_heading("its time is over: 60 seconds, 20 for the end, and one for the clock");
    w.advance_clock(80);
    w.process_due_evals();
    w.advance_clock(1);
    w.process_due_evals();
    w.log_job("web");
    golden!(w);
}

#[test]
fn a_batch_on_a_node_that_is_down_is_run_elsewhere_unless_it_ended() {
    let mut w = World::with_nodes(1);
    w.register(&job("report", JobType::Batch, 2));
    w.process_due_evals();
    w.report("report.g[0]", Complete);
    w.add_node(node(2));
    w.set_node_status("n1", NodeStatus::Down);
    w.process_due_evals();
    w.log_job("report");
    golden!(w);
}

#[test]
fn a_stopped_allocation_is_placed_again() {
    let mut w = running(2, &service(2));
    let id = w.find_alloc("web.g[1]").id.clone();
    w.run(Command::StopAlloc { id, no_shutdown_delay: false });
    w.process_due_evals();
    w.log_job("web");
    golden!(w);
}

#[test]
fn a_static_port_is_assigned_once_per_node() {
    let mut w = World::with_nodes(2);
    let mut j = service(3);
    j.task_groups[0].networks = vec![static_port("http", 8080)];
    w.register(&j);
    w.process_due_evals();
    golden!(w);
}

#[test]
fn dynamic_ports_end_with_the_range() {
    let mut n = node(1);
    n.node_resources.min_dynamic_port = 30_000;
    n.node_resources.max_dynamic_port = 30_000;
    let mut w = World::default();
    w.add_node(n);
    let mut j = service(2);
    let port = Port { label: "http".to_owned(), to: -1, ..Port::default() };
    j.task_groups[0].networks = vec![NetworkResource { dynamic_ports: vec![port], ..NetworkResource::default() }];
    w.register(&j);
    w.process_due_evals();
    golden!(w);
}

#[test]
fn distinct_hosts_keeps_siblings_apart() {
    let mut w = World::with_nodes(2);
    let mut j = service(3);
    j.constraints.push(constraint("", "distinct_hosts", "true"));
    w.register(&j);
    w.process_due_evals();
    golden!(w);
}

#[test]
fn distinct_property_counts_per_value() {
    let mut w = World::default();
    for (i, rack) in [(1, Some("r1")), (2, Some("r1")), (3, None)] {
        let mut n = node(i);
        n.meta.extend(rack.map(|r| ("rack".to_owned(), r.to_owned())));
        w.add_node(n);
    }
    let mut j = service(3);
    j.constraints.push(constraint("${meta.rack}", "distinct_property", "2"));
    w.register(&j);
    w.process_due_evals();
    golden!(w);
}

#[test]
fn affinities_attract_and_repel() {
    let mut w = World::with_nodes(3);
    let mut j = service(2);
    let affinity = |node: &str, weight| Affinity {
        l_target: "${node.unique.name}".to_owned(),
        r_target: node.to_owned(),
        operand: "=".to_owned(),
        weight: Some(weight),
    };
    j.affinities = vec![affinity("node-2", 100), affinity("node-3", -100)];
    j.task_groups[0].tasks[0].resources.as_mut().unwrap().cpu = Some(3000);
    w.register(&j);
    w.process_due_evals();
    golden!(w);
}

#[test]
fn spreads_follow_their_targets() {
    let mut w = World::default();
    for i in 1..=4 {
        let mut n = node(i);
        n.datacenter = if i <= 2 { "dc1" } else { "dc2" }.to_owned();
        w.add_node(n);
    }
    let mut j = service(4);
    let target = |value: &str, percent| SpreadTarget { value: value.to_owned(), percent };
    j.spreads = vec![Spread {
        attribute: "${node.datacenter}".to_owned(),
        weight: Some(100),
        spread_target: vec![target("dc1", 75), target("dc2", 25)],
    }];
    w.register(&j);
    w.process_due_evals();
    let in_dc1 = w.live_allocs("web").iter().filter(|a| ["n1", "n2"].contains(&a.node_id.as_str())).count();
    w.log_heading(&format!("{in_dc1} of 4 in dc1"));
    golden!(w);
}

#[test]
fn a_sticky_disk_keeps_its_node() {
    let mut j = service(1);
    j.task_groups[0].ephemeral_disk = Some(EphemeralDisk { sticky: Some(true), ..EphemeralDisk::default() });
    let mut w = running(9, &j);
    w.register(&with_new_env(&j, "2"));
    w.process_due_evals();
    golden!(w);
}

#[test]
fn a_removed_group_is_stopped() {
    let mut j = service(1);
    let mut second = j.task_groups[0].clone();
    second.name = "side".to_owned();
    j.task_groups.push(second);
    let mut w = running(2, &j);
    w.register(&service(1));
    w.process_due_evals();
    golden!(w);
}

#[test]
fn a_system_job_runs_on_every_feasible_node() {
    let mut w = World::with_nodes(2);
    let mut other = node(3);
    other.attributes.insert("kernel.name".to_owned(), "windows".to_owned());
    w.add_node(other);
    let mut j = job("agent", JobType::System, 1);
    j.constraints.push(constraint("${attr.kernel.name}", "=", "linux"));
    w.register(&j);
    w.process_due_evals();
    w.log_heading("a node comes");
    w.add_node(node(4));
    w.process_due_evals();
    w.log_heading("a node goes");
    w.set_node_status("n1", NodeStatus::Down);
    w.process_due_evals();
    w.log_heading("and returns");
    w.add_node(node(1));
    w.process_due_evals();
    w.log_job("agent");
    golden!(w);
}

#[test]
fn a_system_job_names_the_exhausted_nodes() {
    let mut w = World::with_nodes(2);
    let mut small = node(3);
    small.node_resources.memory.memory_mb = 100;
    w.add_node(small);
    w.register(&job("agent", JobType::System, 1));
    w.process_due_evals();
    golden!(w);
}

#[test]
fn a_system_job_is_updated_in_batches() {
    let mut j = job("agent", JobType::System, 1);
    j.update = Some(floe_model::group::UpdateStrategy {
        max_parallel: Some(2),
        stagger: Some(Nanos::from_secs(30)),
        ..floe_model::group::UpdateStrategy::default()
    });
    let mut w = World::with_nodes(3);
    w.register(&j);
    w.process_due_evals();
    w.clear_log();
    w.register(&with_new_env(&j, "2"));
    w.process_due_evals();
    w.log_heading("a look in between changes nothing");
    w.evaluate("agent");
    w.process_due_evals();
    w.advance_clock(30);
    w.process_due_evals();
    golden!(w);
}

#[test]
fn a_system_job_leaves_nodes_that_it_excludes_now() {
    let mut w = World::with_nodes(2);
    w.register(&job("agent", JobType::System, 1));
    w.process_due_evals();
    w.clear_log();
    let mut j = job("agent", JobType::System, 1);
    j.constraints.push(constraint("${node.unique.name}", "=", "node-1"));
    w.register(&j);
    w.process_due_evals();
    golden!(w);
}

#[test]
fn a_sysbatch_runs_once_per_node_and_version() {
    let j = job("sweep", JobType::Sysbatch, 1);
    let mut w = World::with_nodes(2);
    w.register(&j);
    w.process_due_evals();
    for alloc in w.live_allocs("sweep") {
        w.report_alloc(&alloc, Complete, None);
    }
    w.log_heading("looked at again");
    w.evaluate("sweep");
    w.process_due_evals();
    w.log_heading("a node comes");
    w.add_node(node(3));
    w.process_due_evals();
    w.log_heading("changed");
    w.register(&with_new_env(&j, "2"));
    w.process_due_evals();
    golden!(w);
}

#[test]
fn limited_attempts_with_growing_delays() {
    let mut j = service(1);
    j.task_groups[0].reschedule_policy = Some(ReschedulePolicy {
        attempts: Some(2),
        interval: Some(Nanos::from_hours(1)),
        delay: Some(Nanos::from_secs(5)),
        delay_function: Some(DelayFunction::Fibonacci),
        max_delay: Some(Nanos::from_secs(60)),
        unlimited: Some(false),
    });
    let mut w = running(3, &j);
    for _ in 0..3 {
        if w.live_allocs("web").is_empty() {
            break;
        }
        w.report("web.g[0]", Failed);
        w.process_due_evals();
        w.advance_clock(10);
        w.process_due_evals();
    }
    w.log_heading("a new version begins afresh");
    w.register(&with_new_env(&j, "2"));
    w.process_due_evals();
    w.report("web.g[0]", Running);
    w.log_job("web");
    golden!(w);
}

fn with_cpu(mut j: floe_model::Job, cpu: i64) -> floe_model::Job {
    j.task_groups[0].tasks[0].resources.as_mut().unwrap().cpu = Some(cpu);
    j
}

fn fail_deployment(w: &mut World) {
    let id = w.state.latest_deployment(&key("web")).unwrap().id.clone();
    w.run(Command::UpdateDeployment { id, status: DeploymentStatus::Failed, description: "test".to_owned() });
}

/// The first of three replacements fits only after the other two have moved.
#[test]
fn replacements_free_capacity_for_each_other() {
    let j = job("report", JobType::Batch, 3);
    let mut w = World::with_nodes(3);
    w.register(&with_cpu(j.clone(), 3000));
    w.process_due_evals();
    w.clear_log();
    let small = w.find_alloc("report.g[0]").node_id.clone();
    let mut shrunk = (**w.state.node(&small).unwrap()).clone();
    shrunk.node_resources.cpu.cpu_shares = 1000;
    w.add_node(shrunk);
    w.process_due_evals();
    w.register(&with_cpu(j, 1500));
    w.process_due_evals();
    golden!(w);
}

/// An old version's failed allocation waits for its reschedule delay even if the new version's deployment failed.
#[test]
fn an_old_version_still_waits_when_the_new_one_failed() {
    let mut w = running(2, &service(2));
    w.register(&with_new_env(&service(2), "2"));
    w.process_due_evals();
    fail_deployment(&mut w);
    w.process_due_evals();
    w.clear_log();
    w.report("web.g[1]", Failed);
    w.process_due_evals();
    w.log_heading("a look in between changes nothing");
    w.evaluate("web");
    w.process_due_evals();
    w.advance_clock(30);
    w.process_due_evals();
    golden!(w);
}

/// A failed allocation must not be rescheduled once a later allocation has taken its index.
#[test]
fn a_reschedule_delay_ends_when_the_index_is_reused() {
    let mut w = running(2, &service(1));
    w.report("web.g[0]", Failed);
    w.process_due_evals();
    w.register(&service(0));
    w.process_due_evals();
    w.register(&service(2));
    w.process_due_evals();
    w.clear_log();
    fail_deployment(&mut w);
    w.process_due_evals();
    w.advance_clock(60);
    w.process_due_evals();
    w.log_job("web");
    golden!(w);
}
