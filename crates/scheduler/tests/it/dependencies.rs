//! `depends_on` between groups and jobs.

use crate::{
    rollouts::{latest_deployment, report_healthy, submit, tick, versions, with_group_fields},
    support::{World, job, key, node, service, with_new_env},
};
use floe_control::garbage::{self, Thresholds};
use floe_model::{
    AllocClientStatus::{Complete, Failed, Running},
    Job, JobStatus, JobType, NodeStatus, TaskGroup,
    deployment::DeploymentStatus,
    service::{CheckState, CheckStatus, requirements::SERVICE_HEALTH},
};
use floe_state::{Command, command::AllocUpdate};
use serde_json::json;

/// Adds a group `first`, a copy of group `g`, and makes `g` depend on it.
pub(crate) fn with_first_stage(base: &Job) -> Job {
    let mut job = with_group_fields(base, json!({"DependsOn": [{"Group": "first"}]}));
    job.task_groups.push(TaskGroup { name: "first".to_owned(), ..base.task_groups[0].clone() });
    job
}

#[test]
fn every_job_type_waits_for_the_condition() {
    for job_type in JobType::ALL {
        for (condition, when_running) in [("started", 1), ("healthy", 0)] {
            let mut w = World::with_nodes(1).upgraded();
            submit(&mut w, &with_group_fields(&job("web", *job_type, 1), json!({"DependsOn": [{"Job": "db", "Condition": condition}]})));
            submit(&mut w, &job("db", JobType::Service, 1));
            assert!(versions(&w).is_empty());
            w.report("db.g[0]", Running);
            tick(&mut w);
            assert_eq!(versions(&w).len(), when_running);
            w.report_health("db.g[0]", true);
            tick(&mut w);
            assert_eq!(versions(&w), [0]);
            assert!(w.state.evals().all(|eval| eval.is_terminal()));
        }
    }
}

#[test]
fn a_batch_pipeline_continues_after_success_and_ends_after_failure() {
    for (end, placed, status) in [(Complete, 1, JobStatus::Running), (Failed, 0, JobStatus::Dead)] {
        let mut w = World::with_nodes(1).upgraded();
        submit(&mut w, &with_first_stage(&job("web", JobType::Batch, 1)));
        for end in [Failed, end] {
            assert_eq!(w.live_allocs("web").len(), 1);
            w.report("web.first[0]", end);
            tick(&mut w);
            w.advance_clock(10);
            tick(&mut w);
        }
        assert_eq!((w.live_allocs("web").len(), w.state.job(&key("web")).unwrap().status), (placed, status));
    }
}

#[test]
fn groups_with_canaries_update_in_dependency_order() {
    for job_type in [JobType::Service, JobType::System] {
        let base = with_group_fields(&job("web", job_type, 1), json!({"Update": {"Canary": 1, "AutoPromote": true}}));
        let mut w = World::with_nodes(1).upgraded();
        submit(&mut w, &with_first_stage(&base));
        report_healthy(&mut w, 2);
        submit(&mut w, &with_first_stage(&with_new_env(&base, "1")));
        assert_eq!(w.find_alloc("web.g[0]").job_version(), 0);
        report_healthy(&mut w, 1);
        assert!(w.find_alloc("web.g[0]").is_canary(), "{}", w.log);
        report_healthy(&mut w, 1);
        assert_eq!((versions(&w), latest_deployment(&w).status), (vec![1, 1], DeploymentStatus::Successful));
    }
}

#[test]
fn blocked_update_keeps_old_version_and_sees_completion_after_gc() {
    let (web, migration) = (with_group_fields(&service(1), json!({"DependsOn": [{"Job": "m"}]})), job("m", JobType::Batch, 1));
    let mut w = World::with_nodes(2).upgraded();
    submit(&mut w, &service(1));
    report_healthy(&mut w, 1);
    submit(&mut w, &with_new_env(&web, "1"));
    w.set_node_status(w.find_alloc("web.g[0]").node_id.as_str(), NodeStatus::Down);
    submit(&mut w, &migration);
    assert_eq!(versions(&w), [0]);
    w.report("m.g[0]", Complete);
    for command in garbage::collect(&w.state, w.now, Thresholds::ZERO) {
        w.run(command);
    }
    tick(&mut w);
    assert_eq!(versions(&w), [1]);
}

#[test]
fn healthy_condition_uses_current_checks_from_cluster_version_14() {
    use CheckStatus::{Critical, Passing, Warning};
    for (health_check, on_update, deployment_health, check, met_in_13, met_in_14) in [
        ("checks", "require_healthy", Some(true), Some(Critical), true, false),
        ("checks", "require_healthy", Some(true), Some(Warning), true, false),
        ("checks", "require_healthy", Some(true), None, true, true),
        ("checks", "require_healthy", Some(false), Some(Passing), false, true),
        ("checks", "require_healthy", Some(false), None, false, false),
        ("checks", "require_healthy", None, Some(Passing), false, false),
        ("checks", "ignore_warnings", Some(true), Some(Warning), true, true),
        ("checks", "ignore", Some(true), Some(Critical), true, true),
        ("task_states", "require_healthy", Some(true), Some(Critical), true, true),
    ] {
        for (cluster_version, is_met) in [(13, met_in_13), (14, met_in_14)] {
            let services = json!([{"Name": "db", "Provider": "nomad", "Checks": [{"Type": "tcp", "OnUpdate": on_update}]}]);
            let (mut w, mut client) = (World::at(cluster_version, 0), node(1));
            client.attributes.insert(SERVICE_HEALTH.to_owned(), "true".to_owned());
            w.add_node(client);
            submit(
                &mut w,
                &with_group_fields(&job("db", JobType::Service, 1), json!({"Services": services, "Update": {"HealthCheck": health_check}})),
            );
            let alloc = w.find_alloc("db.g[0]");
            w.report_alloc(&alloc, Running, deployment_health);
            let checks =
                check.map(|status| ("group-g/db//0".to_owned(), CheckState { status, ..CheckState::default() })).into_iter().collect();
            let (id, node_id) = (alloc.id.clone(), alloc.node_id.clone());
            w.run(Command::UpdateAllocs {
                updates: vec![AllocUpdate { id, node_id, client_status: Running, checks, ..AllocUpdate::default() }],
            });
            submit(&mut w, &with_group_fields(&service(1), json!({"DependsOn": [{"Job": "db"}]})));
            assert_eq!(
                versions(&w).len(),
                usize::from(is_met),
                "{cluster_version} {health_check} {on_update} {deployment_health:?} {check:?}"
            );
        }
    }
}
