//! `floe operator scheduler`.

use crate::{
    args::tenancy::{SchedulerArgs, SchedulerCommand},
    output::{View, pairs},
};
use anyhow::ensure;
use floe_api::{
    ApiClient,
    types::{SchedulerConfigResponse, SchedulerUpdateResponse},
};
use floe_model::scheduler_config::SchedulerConfig;

const PATH: &str = "/v1/operator/scheduler/configuration";

pub(super) async fn command(client: &ApiClient, command: &SchedulerCommand) -> anyhow::Result<View> {
    let response: SchedulerConfigResponse = client.get(PATH, &[]).await?.value;
    match command {
        SchedulerCommand::GetConfig { json } => View::json_or(*json, &response, |response| describe(&response.config)),
        SchedulerCommand::SetConfig(args) => update(client, response.config, args).await,
    }
}

fn describe(config: &SchedulerConfig) -> View {
    pairs![
        ("Scheduler Algorithm", config.algorithm),
        ("Memory Oversubscription", config.memory_oversubscription),
        ("Reject Job Registration", config.reject_job_registration),
        ("Pause Eval Broker", config.pause_eval_broker),
        ("Preemption System Scheduler", config.preemption.system),
        ("Preemption Service Scheduler", config.preemption.service),
        ("Preemption Batch Scheduler", config.preemption.batch),
        ("Preemption SysBatch Scheduler", config.preemption.sysbatch),
        ("Node Limit For Feasibility Checks", config.node_limit),
        ("Modify Index", config.modify_index),
    ]
}

async fn update(client: &ApiClient, mut config: SchedulerConfig, args: &SchedulerArgs) -> anyhow::Result<View> {
    config.algorithm = args.scheduler_algorithm.unwrap_or(config.algorithm);
    config.node_limit = args.node_limit_for_feasibility_checks.unwrap_or(config.node_limit);
    for (setting, flag) in [
        (&mut config.memory_oversubscription, args.memory_oversubscription),
        (&mut config.reject_job_registration, args.reject_job_registration),
        (&mut config.pause_eval_broker, args.pause_eval_broker),
        (&mut config.preemption.system, args.preempt_system_scheduler),
        (&mut config.preemption.service, args.preempt_service_scheduler),
        (&mut config.preemption.batch, args.preempt_batch_scheduler),
        (&mut config.preemption.sysbatch, args.preempt_sysbatch_scheduler),
    ] {
        *setting = flag.unwrap_or(*setting);
    }
    let index = args.check_index.unwrap_or(config.modify_index);
    let response: SchedulerUpdateResponse = client.put(PATH, &[("cas", index.to_string())], &config).await?.value;
    ensure!(response.updated, "the scheduler configuration is not at modify index {index}: review it with get-config and try again");
    Ok(View::line("Scheduler configuration updated"))
}
