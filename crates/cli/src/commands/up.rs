//! `floe up`: runs jobs on a temporary local node, and cleans up everything on Ctrl-C.

mod project;

use super::{
    monitor::{self, Monitor, Outcome},
    rollout::restart::wait_until_healthy,
    source,
    volume::EXIT_INTERRUPTED,
};
use crate::{
    agent::{Agent, AgentConfig, Interrupts, Lifecycle, Shutdown, ShutdownMode, start_logging},
    args::{AgentArgs, UpArgs},
    output::{self, Progress},
};
use anyhow::Context;
use floe_api::{ApiClient, Rows, types::JobRegisterRequest};
use floe_model::{AllocDesiredStatus, Job, JobType, Nanos};
use project::Project;
use std::{net::TcpListener, process::ExitCode};

/// This command uses its own bridge, subnet and cgroup, so that it does not conflict with an agent that runs here as a service.
const BRIDGE: &str = "floe-up";
const SUBNET: &str = "172.26.80.0/20";
const CGROUP: &str = "floe-up.slice";
/// Maximum wait of each blocking query.
const QUERY_WAIT: Nanos = Nanos::from_secs(2);

struct Submission {
    eval_id: String,
    /// The job's version in a data directory from an earlier run.
    kept_version: Option<u64>,
}

pub(super) fn command(args: &UpArgs) -> anyhow::Result<ExitCode> {
    let project = Project::read(&args.file, &args.variables)?;
    Agent::check_host()?;
    start_logging(&args.log_level, false)?;
    let config = config(args, &project)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().context("start the async runtime")?;
    runtime.block_on(up(args, config, project))
}

fn config(args: &UpArgs, project: &Project) -> anyhow::Result<AgentConfig> {
    let agent = AgentArgs { dev: true, config: project.agent_config.clone(), data_dir: args.data_dir.clone(), ..AgentArgs::default() };
    let mut config = AgentConfig::load(&agent)?;
    config.warnings.iter().for_each(|warning| crate::output::warning(warning));
    config.shutdown_mode = ShutdownMode::StopTasks;
    if let Some(job) = project.jobs().find(|job| job.region != floe_model::ids::DEFAULT_REGION) {
        config.region.clone_from(&job.region);
    }
    config.temp_dir_name = BRIDGE;
    config.set_cgroup_parent(CGROUP);
    config.network.bridge = BRIDGE.to_owned();
    config.network.table = BRIDGE.to_owned();
    config.network.subnet = SUBNET.parse().context("the subnet of floe up")?;
    config.network.netns_dir = "/run/floe/up/netns".into();
    config.http_port = port_if_free(config.http_port);
    config.rpc_port = port_if_free(config.rpc_port);
    Ok(config)
}

/// Returns `port` if it is free, or else 0 for any port, so that an agent running as a service keeps its ports.
fn port_if_free(port: u16) -> u16 {
    TcpListener::bind(("127.0.0.1", port)).map_or(0, |_| port)
}

async fn up(args: &UpArgs, config: AgentConfig, project: Project) -> anyhow::Result<ExitCode> {
    let mut progress = Progress::new();
    progress.waiting("starting the agent");
    let mut interrupts = Interrupts::listen()?;
    let agent = Agent::start(&config, &Lifecycle::default()).await?;
    let result = tokio::select! {
        result = run_jobs(args, &agent, project, config.ingress_port(), &mut progress) => result,
        () = interrupts.next() => Ok(if args.once { ExitCode::from(EXIT_INTERRUPTED) } else { ExitCode::SUCCESS }),
        reason = agent.failure() => Err(anyhow::anyhow!("the agent had to stop: {reason}")),
    };
    progress.println("");
    progress.waiting("stopping the job and cleaning up");
    agent.stop(Shutdown::StopTasks).await;
    progress.done("stopped; nothing is left behind");
    result
}

/// Runs the files in order, each once the jobs of the previous one are healthy, and then waits.
async fn run_jobs(
    args: &UpArgs,
    agent: &Agent,
    project: Project,
    https_port: Option<u16>,
    progress: &mut Progress,
) -> anyhow::Result<ExitCode> {
    progress.waiting("waiting for the node to register");
    agent.wait_ready().await;
    let address = format!("http://{}", agent.http);
    progress.done(&format!("agent ready: server and client at {address}, data in {}", agent.data_dir().display()));
    let client = ApiClient::new(&address, None, None).map_err(|e| anyhow::anyhow!(e))?;
    provision(&client, &project, progress).await?;
    let mut code = ExitCode::SUCCESS;
    let mut files = project.job_files.iter().peekable();
    while code == ExitCode::SUCCESS
        && let Some(jobs) = files.next()
    {
        let is_last = files.peek().is_none();
        // Submit all jobs of a file before following any, because one may wait for another.
        let mut submissions = Vec::new();
        let secrets = super::generated::Secrets::of(&client, jobs.iter().map(|(source, _)| source));
        secrets.create().await?.iter().for_each(|line| progress.done(line));
        for (source, job) in jobs {
            submissions.push(submit(&client.in_namespace(job.namespace.as_str()), source, job, progress).await?);
        }
        for ((_, job), submission) in jobs.iter().zip(&submissions) {
            let client = client.in_namespace(job.namespace.as_str());
            let outcome = follow(&client, &address, job, submission, progress).await?;
            if outcome != Outcome::Success {
                code = outcome.into();
                break;
            }
            if is_last {
                print_addresses(&client, job.id.as_str(), progress).await?;
            }
            let hostnames = floe_model::service::ingress::claimed_hostnames(job);
            for ((host, service), port) in hostnames.filter_map(|claim| Some((claim, https_port?))) {
                progress.println(&format!("  {} https://{host}:{port}", output::bold(&format!("{service}:"))));
            }
            let must_finish = job.job_type.is_batch() && !job.is_template() && (args.once || !is_last);
            if must_finish && wait_until_finished(&client, job.id.as_str(), job.job_type).await? == Outcome::Failure {
                explain_failed_batch(&client, job.id.as_str(), progress).await?;
                code = Outcome::Failure.into();
                break;
            }
        }
    }
    files.flatten().for_each(|(_, job)| output::warning(&format!("job {:?} was not submitted, because an earlier job failed", job.id)));
    if args.once {
        return Ok(code);
    }
    progress.println(&format!("  {} {address}/ui/", output::bold("web UI:")));
    progress.println(&output::dim("Press Ctrl-C to stop and clean up."));
    std::future::pending().await
}

/// Writes the variables, and creates the volumes that the data directory does not have yet.
async fn provision(client: &ApiClient, project: &Project, progress: &mut Progress) -> anyhow::Result<()> {
    for job in project.jobs().filter(|job| job.namespace != floe_model::ids::DEFAULT_NAMESPACE) {
        client.put_namespace(&super::tenancy::namespace_or_default(client, job.namespace.as_str()).await?).await?;
    }
    for variable in &project.variables {
        client.put_variable(variable, None).await.with_context(|| format!("write variable {:?}", variable.path))?;
        progress.done(&format!("variable {:?} written", variable.path));
    }
    let existing = client.in_namespace("*").host_volumes(Rows::default(), &[]).await?;
    for volume in project.volumes.iter().filter(|volume| existing.iter().all(|other| other.name != volume.name)) {
        client.put_host_volume("create", volume.clone()).await.with_context(|| format!("create volume {:?}", volume.name))?;
        progress.done(&format!("volume {:?} created", volume.name));
    }
    Ok(())
}

async fn submit(client: &ApiClient, source: &source::Source, job: &Job, progress: &mut Progress) -> anyhow::Result<Submission> {
    let kept_version = match client.job(job.id.as_str()).await {
        Ok(kept) => Some(kept.version),
        Err(error) if error.is_not_found() => None,
        Err(error) => return Err(error.into()),
    };
    let (job, submission) = (Some(source.job.clone()), source.submission.clone());
    let response = client.register_job(&JobRegisterRequest { job, submission, ..JobRegisterRequest::default() }).await?;
    response.warnings.lines().for_each(output::warning);
    progress.done(&format!("job {:?} submitted", source.job.id.as_str()));
    Ok(Submission { eval_id: response.eval_id.to_string(), kept_version })
}

/// Reports the progress of a submitted job.
async fn follow(client: &ApiClient, address: &str, job: &Job, submission: &Submission, progress: &mut Progress) -> anyhow::Result<Outcome> {
    let id = job.id.to_string();
    if job.is_template() {
        progress.show(output::View::line(super::batch::launch_hint(client, job).await));
        return Ok(Outcome::Success);
    }
    let mut outcome = Monitor::new(client, &id, false, progress).follow(&submission.eval_id).await?;
    if outcome == Outcome::Success && !job.job_type.is_batch() && submission.kept_version == Some(client.job(&id).await?.version) {
        outcome = follow_unchanged(client, &id, progress).await?;
    }
    if outcome == Outcome::Failure {
        progress.println(&format!("  for details: floe job status -address={address} {id}"));
    }
    Ok(outcome)
}

/// Waits for the health of a job from an earlier run. Its allocations start again without a deployment that would check them.
async fn follow_unchanged(client: &ApiClient, job: &str, progress: &mut Progress) -> anyhow::Result<Outcome> {
    let mut allocs = client.job_allocations(job, 0, Nanos::ZERO).await?.value;
    allocs.retain(|alloc| alloc.desired_status == AllocDesiredStatus::Run && !alloc.client_status.is_terminal());
    progress.waiting("waiting for allocations to become healthy");
    let results = futures::future::join_all(allocs.iter().map(|alloc| wait_until_healthy(client, &alloc.id))).await;
    let mut outcome = Outcome::Success;
    for (alloc, result) in allocs.iter().zip(results) {
        let name = format!("allocation {} ({})", alloc.id.short(), alloc.name);
        if let Err(error) = result {
            progress.failed(&format!("{name}: {error:#}"));
            outcome = Outcome::Failure;
        } else {
            progress.done(&format!("healthy: {name}"));
        }
    }
    Ok(outcome)
}

/// Prints the URLs of the job's ports.
async fn print_addresses(client: &ApiClient, job: &str, progress: &mut Progress) -> anyhow::Result<()> {
    let allocs = client.job_allocations(job, 0, Nanos::ZERO).await?.value;
    for stub in allocs.iter().filter(|a| monitor::is_running(a)) {
        let alloc = client.allocation(stub.id.as_str()).await?;
        for port in &alloc.allocated_resources.shared.ports {
            let local = format!("http://127.0.0.1:{}", port.value);
            let external = if port.host_ip.is_empty() || port.host_ip.starts_with("127.") {
                String::new()
            } else {
                format!(" and http://{}:{}", port.host_ip, port.value)
            };
            progress.println(&format!("  {} {}{external}", output::bold(&format!("{}.{}:", alloc.task_group, port.label)), local));
        }
    }
    Ok(())
}

async fn wait_until_finished(client: &ApiClient, job: &str, job_type: JobType) -> anyhow::Result<Outcome> {
    let mut index = 0;
    loop {
        let response = client.job_allocations(job, index, QUERY_WAIT).await?;
        if monitor::is_finished(job_type, &response.value) {
            let has_succeeded = |a: &&_| super::batch_outcome::outcome(a) == Some(floe_model::alloc::BatchOutcome::Succeeded);
            if !super::batch_outcome::last_attempts(&response.value).iter().all(has_succeeded) {
                return Ok(Outcome::Failure);
            }
            // Succeed only once the whole job is dead: groups that depend on the finished ones may not have started yet.
            let job = client.job(job).await?;
            if job.status == floe_model::JobStatus::Dead && super::batch_outcome::has_succeeded(&job, &response.value) {
                return Ok(Outcome::Success);
            }
        }
        index = response.index;
    }
}

/// Prints the failures and the last output of a batch job's tasks, which cannot be queried once the agent has stopped.
async fn explain_failed_batch(client: &ApiClient, job: &str, progress: &mut Progress) -> anyhow::Result<()> {
    let mut monitor = Monitor::new(client, job, false, progress);
    monitor.is_brief = true;
    monitor.print_version_updates(client.job(job).await?.version, 0).await?;
    monitor.report(false, &format!("job {job:?} did not succeed"));
    Ok(())
}
