//! Batch jobs that are interrupted or time out, and dispatch metadata.

use super::agent_with_keyring;
use crate::{
    agent::Agent,
    api::{id, text},
    command::Running,
    files::floe,
    job::{Job, batch, seconds},
    world::{World, world},
};
use serde_json::{Value, json};

/// Registers the job as a parameterized one, and starts `floe job dispatch -wait`.
fn dispatch(world: &World, agent: &Agent, job: Job) -> Running {
    let job = job.set(|j| j["ParameterizedJob"] = json!({"MetaOptional": ["flags", "mode"]}));
    agent.api().put("/v1/jobs", &json!({"Job": job.json()}));
    Running::start(world.command(&["-address", &format!("http://{}", agent.http()), "job", "dispatch", "-wait", job.id()]))
}

/// Waits until a child job of `parent` has an allocation with client status `status`, and returns that allocation.
fn child_alloc(agent: &Agent, parent: &str, status: &str) -> Value {
    agent.api().wait(&format!("a child of {parent} is {status}"), "/v1/allocations", |allocs| {
        allocs.as_array()?.iter().find(|a| text(&a["JobID"]).starts_with(parent) && a["ClientStatus"] == status).cloned()
    })
}

#[test]
fn drained_batch_job_reruns_and_is_not_reported_complete_meanwhile() {
    world(|world| {
        let agent = agent_with_keyring(world);
        let script = "trap 'exit 0' TERM; echo started; until grep -q 1 /local/go; do sleep 0.1; done; echo finished";
        let job = |id: &str| batch(id, script).template("{{ if nomadVarExists \"nomad/jobs/work\" }}1{{ end }}", "local/go");
        let (waiter, sysbatch_waiter) =
            (dispatch(world, &agent, job("work")), dispatch(world, &agent, batch("sweep", "exec sleep 600").kind("sysbatch")));
        let first = child_alloc(&agent, "work", "running");
        agent.api().wait_output(&id(&first), "t", "started");
        child_alloc(&agent, "sweep", "running");
        floe(world, &agent, &["node", "drain", "-enable", "-force", "-self"]).ok();
        assert_eq!(sysbatch_waiter.wait().code(), Some(2), "{}", sysbatch_waiter.stdout());

        let status = floe(world, &agent, &["job", "status", text(&first["JobID"])]).ok();
        assert!(status.contains("= pending") && status.contains("interrupted: migrated") && !status.contains("complete"), "{status}");
        floe(world, &agent, &["var", "put", "nomad/jobs/work", "go=1"]).ok();
        floe(world, &agent, &["node", "eligibility", "-enable", "-self"]).ok();
        assert!(waiter.wait().success(), "{}", waiter.stdout());
        let second = text(&agent.api().alloc(&id(&first))["NextAllocation"]).to_owned();
        assert!(!second.is_empty(), "{}", waiter.stdout());
        agent.api().wait_output(&second, "t", "finished");
    });
}

#[test]
fn exceeding_max_run_duration_fails_the_dispatch_without_a_retry() {
    world(|world| {
        let agent = world.start_agent("n1");
        let policy = json!({"Attempts": 1, "Interval": seconds(3600), "Delay": seconds(5), "DelayFunction": "constant"});
        let job = batch("limited", "exec sleep 600").group(|g| (g["MaxRunDuration"], g["ReschedulePolicy"]) = (json!(seconds(1)), policy));
        let waiter = dispatch(world, &agent, job);
        assert_eq!(waiter.wait().code(), Some(2), "{}", waiter.stdout());
        let allocs = agent.api().get("/v1/allocations");
        assert_eq!((allocs.as_array().unwrap().len(), text(&allocs[0]["ClientStatus"])), (1, "complete"));
        let status = floe(world, &agent, &["job", "status", text(&allocs[0]["JobID"])]).ok();
        assert!(status.contains("allocation exceeded max_run_duration"), "{status}");
    });
}

#[test]
fn omitted_optional_metadata_is_empty_or_has_its_default() {
    world(|world| {
        let agent = world.start_agent("n1");
        let args =
            json!(["-c", "echo \"[$1] [$2] $(env | grep -c '^NOMAD_META_FLAGS=$')\"", "sh", "${NOMAD_META_flags}", "${NOMAD_META_mode}"]);
        let job = batch("meta", "").task(|t| t["Config"]["args"] = args).set(|j| j["Meta"] = json!({"mode": "fast"}));
        assert!(dispatch(world, &agent, job).wait().success());
        assert_eq!(agent.api().wait_output(&id(&child_alloc(&agent, "meta", "complete")), "t", "\n"), "[] [fast] 1\n");
    });
}
