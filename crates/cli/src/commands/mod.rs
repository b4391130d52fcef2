//! Command dispatch and implementations.

mod acl;
mod alloc;
mod app;
mod auth;
mod batch;
mod batch_outcome;
mod build;
mod ca;
mod cluster;
mod compose;
mod connect;
mod context;
mod convert;
mod deploy;
mod doctor;
mod drain;
mod events;
mod failover;
mod fmt;
mod generated;
mod image;
mod import;
mod init;
mod inspect;
mod job;
mod login;
mod monitor;
mod multiregion;
mod network_status;
mod node;
mod node_meta;
mod operator;
mod origin;
mod other_source;
mod outage;
mod plan;
mod pool_scaling;
mod problems;
mod program_format;
mod project;
mod proxy;
mod reasons;
mod reconcile;
mod region;
mod release;
mod replace_node;
mod replicated;
mod resolve;
mod rollout;
mod scaling;
mod scheduler_config;
mod scope;
mod server;
mod service;
mod short_form;
mod source;
mod stage;
mod staging;
mod status;
mod tenancy;
mod top;
mod ui;
mod ui_proxy;
mod unreachable;
#[cfg(feature = "agent")]
mod up;
mod upload;
mod usage;
mod var;
mod var_lock;
mod versions;
mod volume;

use crate::args::{
    AllocCommand, AutopilotCommand, CaCommand, Cli, Command, ConfigCommand, Global, JobCommand, NodeCommand, OperatorCommand, RaftCommand,
    RootCommand, ServerCommand, ServiceCommand, SnapshotCommand, SystemCommand,
};
use anyhow::Context;
use clap::CommandFactory;
use connect::{EnvVars, client, client_from};
use floe_api::ApiClient;
use std::{
    future::Future,
    process::{ExitCode, Termination},
};

pub(crate) use plan::EXIT_ERROR as PLAN_EXIT_ERROR;

/// Runs a command. The exit code is 0 on success, 2 if a submitted job did not start or an inventory differs from its cluster, and 1
/// otherwise. Some commands, such as `job plan`, `doctor` and `alloc exec`, have their own exit codes.
pub(crate) fn run(mut cli: Cli) -> anyhow::Result<ExitCode> {
    refuse_old_script()?;
    project::select(&mut cli.global, &cli.command)?;
    dispatch(cli)
}

/// A script that asks for the behaviour of an earlier version would otherwise get other results and exit codes without a word.
fn refuse_old_script() -> anyhow::Result<()> {
    let version = std::env::var("FLOE_COMPAT").unwrap_or_default();
    anyhow::ensure!(
        ["", "0.5.0", "0.6.0"].contains(&version.as_str()),
        "FLOE_COMPAT is no longer supported: unset it, after the steps for 0.6.0 in the changelog"
    );
    Ok(())
}

fn dispatch(cli: Cli) -> anyhow::Result<ExitCode> {
    let global = &cli.global;
    match cli.command {
        #[cfg(feature = "agent")]
        Command::Agent(args) => crate::agent::command(&args),
        Command::Status(args) => status::command(global, &args),
        Command::Top(args) => block_on(top::command(&client(global)?, &args)),
        Command::Problems(args) => block_on(problems::command(&client(global)?, &args)),
        Command::Silence(command) => block_on(problems::silence(&client(global)?, &command)),
        Command::Notify(command) => block_on(problems::notify(&client(global)?, &command)),
        Command::Events(args) => block_on(events::follow(&client(global)?, &args)),
        Command::Import(args) => block_on(import::command(&client_from(global, EnvVars::Floe)?, &args)),
        Command::Proxy(args) => block_on(proxy::command(&client(global)?, &args)),
        Command::Image(command) => block_on(image::command(&client(global)?, &command)),
        Command::Context(command) => block_on(context::command(global, &command)),
        Command::Region(command) => block_on(region::command(&client(global)?, command)),
        Command::Fmt(args) => fmt::command(&args),
        Command::Ui(args) => block_on(ui::command(global, &args)),
        #[cfg(feature = "agent")]
        Command::Up(args) => up::command(&args),
        Command::Deploy(args) => deploy::command(global, &args),
        Command::Apps(output) => block_on(app::list(global, output.json)),
        Command::App(command) => block_on(app::command(global, &command)),
        Command::Releases(args) => block_on(release::command(global, &args)),
        Command::Rollback(args) => block_on(release::rollback(global, &args)),
        Command::Console(args) => block_on(alloc::console(&client(global)?, &args)),
        Command::Stage(command) => block_on(stage::command(global, &command)),
        Command::Failover(command) => block_on(failover::command(&client(global)?, &command)),
        Command::Job { command } => run_job(global, command),
        Command::Alloc { command } => run_alloc(global, command),
        Command::Node { command } => match command {
            NodeCommand::Status(args) => block_on(node::status(&client(global)?, &args)),
            NodeCommand::Pool(command) => block_on(tenancy::pool(&client(global)?, &command)),
            NodeCommand::Drain(args) => block_on(drain::drain(&client(global)?, &args)),
            NodeCommand::Eligibility(args) => block_on(drain::eligibility(&client(global)?, &args)),
            NodeCommand::Meta(command) => block_on(node_meta::run(&client(global)?, &command)),
            NodeCommand::Replace(args) => block_on(replace_node::command(&client(global)?, &args)),
            NodeCommand::Revoke { node } => block_on(node::revoke(&client(global)?, &node)),
        },
        Command::Service { command } => match command {
            ServiceCommand::List { json } => block_on(service::list(&client(global)?, json)),
            ServiceCommand::Info(args) => block_on(service::info(&client(global)?, &args)),
        },
        Command::Deployment(command) => block_on(rollout::deployment::command(&client(global)?, &command)),
        Command::Eval(command) => block_on(rollout::eval::command(&client(global)?, &command)),
        Command::Namespace(command) => block_on(tenancy::namespace(&client(global)?, &command)),
        Command::Scaling { command } => block_on(scaling::command(&client(global)?, &command)),
        Command::Var { command } => block_on(var::command(global, &client(global)?, &command)),
        Command::Acl { command } => {
            block_on(acl::command(&client(global)?, &command, global.stage.as_deref().or(global.namespace.as_deref())))
        }
        Command::Login(args) => block_on(login::command(&client(global)?, &args)),
        Command::AgentInfo(output) => block_on(inspect::agent_info(&client(global)?, output.json)),
        Command::Check(args) => block_on(inspect::check(&client(global)?, &args)),
        Command::Monitor(args) => block_on(inspect::monitor(&client(global)?, &args)),
        Command::Plugin { command } => block_on(volume::plugin_command(&client(global)?, &command)),
        Command::Volume { command } => block_on(volume::command(&client(global)?, &command)),
        Command::Server { command } => match command {
            ServerCommand::Members { json, verbose } => block_on(server::members(&client(global)?, json, verbose)),
            ServerCommand::BootstrapSecret => Ok(server::bootstrap_secret()),
            ServerCommand::KeyringKey { out } => server::keyring_key(out.as_deref()),
            ServerCommand::Token(args) => block_on(server::token(&client(global)?, &args)),
        },
        Command::Cluster { command } => cluster::command(global, &command),
        Command::Doctor(args) => block_on(doctor::command(&client(global)?, &args)),
        Command::Operator { command } => run_operator(global, command),
        Command::System { command: SystemCommand::Gc } => block_on(collect_garbage(&client(global)?)),
        #[cfg(feature = "agent")]
        Command::Config { command: ConfigCommand::Validate { paths } } => {
            crate::agent::validate(paths)?;
            crate::output::line("The configuration is valid");
            Ok(ExitCode::SUCCESS)
        }
        #[cfg(feature = "agent")]
        Command::Config { command: ConfigCommand::UserData(args) } => block_on(async {
            crate::output::line(format!("This machine is {}", floe_agent::install_user_data(&args).await?));
            Ok(ExitCode::SUCCESS)
        }),
        Command::Config { command: ConfigCommand::Reload { json } } => block_on(reload(global, json)),
        #[cfg(not(feature = "agent"))]
        Command::Agent(_) | Command::Up(_) | Command::Config { .. } => crate::agent::refuse(),
        Command::Completions { shell } => {
            clap_complete::generate(shell, &mut Cli::command(), "floe", &mut std::io::stdout());
            Ok(ExitCode::SUCCESS)
        }
        Command::Man { folder } => {
            clap_mangen::generate_to(Cli::command(), &folder).with_context(|| format!("write man pages to {}", folder.display()))?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Version => {
            crate::output::line(format!("floe v{}", crate::VERSION));
            // Scripts take all of standard output for the version.
            crate::output::note(&format!("Revision {}", crate::REVISION));
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// `floe alloc`.
fn run_alloc(global: &Global, command: AllocCommand) -> anyhow::Result<ExitCode> {
    match command {
        AllocCommand::Status(args) => block_on(alloc::status(&client(global)?, &args)),
        AllocCommand::Logs(args) => block_on(alloc::logs(&client(global)?, &args)),
        AllocCommand::Checks(args) => block_on(alloc::checks(&client(global)?, &args)),
        AllocCommand::Exec(args) => block_on(alloc::exec(&client(global)?, &args)),
        AllocCommand::Fs(args) => block_on(alloc::fs(&client(global)?, &args)),
        AllocCommand::Stop(args) => block_on(alloc::stop(&client(global)?, &args)),
        AllocCommand::Restart(args) => block_on(alloc::restart(&client(global)?, &args)),
        AllocCommand::Signal(args) => block_on(alloc::signal(&client(global)?, &args)),
    }
}

/// `floe job`.
fn run_job(global: &Global, command: JobCommand) -> anyhow::Result<ExitCode> {
    match command {
        JobCommand::Init(args) => init::command(&args),
        JobCommand::Convert(args) => block_on(convert::command(global, &args)),
        JobCommand::Run(args) => job::run(global, &args),
        JobCommand::Plan(args) => Ok(plan::command(global, &args)),
        JobCommand::Reconcile(args) => Ok(reconcile::command(global, &args)),
        JobCommand::Status(args) => block_on(job::status(&client(global)?, &args)),
        JobCommand::Dispatch(args) => block_on(batch::dispatch(&client(global)?, &args)),
        JobCommand::Periodic(crate::args::batch::PeriodicCommand::Force(args)) => block_on(batch::force(&client(global)?, &args)),
        JobCommand::Rollout(command) => block_on(rollout::job::command(&client(global)?, &command)),
        JobCommand::Scale(args) => block_on(scaling::scale(&client(global)?, &args)),
        JobCommand::ScalingEvents(args) => block_on(scaling::events(&client(global)?, &args)),
        JobCommand::Stop(args) => block_on(job::stop(&client(global)?, &args)),
        JobCommand::Validate(args) => job::validate(global, &args),
        JobCommand::Inspect(args) => block_on(job::inspect(&client(global)?, &args)),
        JobCommand::Action(args) => block_on(alloc::action(&client(global)?, &args)),
        JobCommand::Versions(args) => block_on(versions::show(&client(global)?, &args)),
    }
}

/// `floe operator`.
fn run_operator(global: &Global, command: OperatorCommand) -> anyhow::Result<ExitCode> {
    match command {
        OperatorCommand::Raft { command: RaftCommand::ListPeers { json } } => block_on(operator::list_peers(&client(global)?, json)),
        OperatorCommand::Raft { command: RaftCommand::RemovePeer(args) } => block_on(operator::remove_peer(&client(global)?, &args)),
        OperatorCommand::Raft { command: RaftCommand::AddPeer(args) } => block_on(operator::add_peer(&client(global)?, &args)),
        OperatorCommand::Raft { command: RaftCommand::TransferLeadership(args) } => {
            block_on(operator::transfer_leadership(&client(global)?, &args))
        }
        OperatorCommand::Scheduler(command) => block_on(scheduler_config::command(&client(global)?, &command)),
        OperatorCommand::Upgrade(command) => operator::upgrade::command(global, &command),
        OperatorCommand::Api(args) => block_on(inspect::api(&client(global)?, &args)),
        OperatorCommand::Metrics(args) => block_on(inspect::metrics(&client(global)?, &args)),
        OperatorCommand::Autopilot { command: AutopilotCommand::GetConfig(output) } => {
            block_on(inspect::autopilot_config(&client(global)?, output.json))
        }
        #[cfg(feature = "agent")]
        OperatorCommand::Reset(args) => operator::reset::command(&args),
        OperatorCommand::Recover(args) if args.from_repository => block_on(operator::from_repository::command(&client(global)?, &args)),
        #[cfg(feature = "agent")]
        OperatorCommand::Recover(args) => block_on(operator::recover::command(&args)),
        #[cfg(not(feature = "agent"))]
        OperatorCommand::Reset(_) | OperatorCommand::Recover(_) => crate::agent::refuse(),
        OperatorCommand::Ca { command: CaCommand::Status { json } } => block_on(ca::status(&client(global)?, json)),
        OperatorCommand::Ca { command: CaCommand::Cert { browser } } => block_on(ca::certificates(&client(global)?, browser)),
        OperatorCommand::Ca { command: CaCommand::Rotate { force, cancel } } => block_on(ca::rotate(&client(global)?, force, cancel)),
        OperatorCommand::Root { command: RootCommand::Keyring { command } } => {
            block_on(operator::keyring::command(&client(global)?, &command))
        }
        OperatorCommand::Autopilot { command: AutopilotCommand::Health { json } } => block_on(operator::health(&client(global)?, json)),
        OperatorCommand::Snapshot { command } => match command {
            SnapshotCommand::Save(args) => block_on(operator::snapshot::save(&client(global)?, &args)),
            SnapshotCommand::Restore { file, force, revive_tokens } => {
                block_on(operator::snapshot::restore(&client(global)?, &file, force, revive_tokens))
            }
            SnapshotCommand::Inspect { file, json } => operator::snapshot::inspect(&file, json).map(Termination::report),
            SnapshotCommand::Redact { file, copy, overwrite } => {
                operator::snapshot::redact(&file, &copy, overwrite).map(Termination::report)
            }
            SnapshotCommand::Verify { file } => operator::snapshot::verify(&file).map(Termination::report),
        },
    }
}

/// `floe system gc`.
async fn collect_garbage(client: &ApiClient) -> anyhow::Result<ExitCode> {
    client.collect_garbage().await?;
    crate::output::line("Garbage collection complete; nodes will remove the directories of collected allocations");
    Ok(ExitCode::SUCCESS)
}

/// `floe config reload`.
async fn reload(global: &Global, json: bool) -> anyhow::Result<ExitCode> {
    let client = client(global)?;
    if let Some((context, _)) = connect::selected_context(global, connect::EnvVars::FloeAndNomad)? {
        let agent = client.agent_self().await?.config;
        let name = agent.get("NodeName").and_then(|name| name.as_str()).unwrap_or_default();
        crate::output::note(&format!("Reloading only the agent {name} of context {context}; -context none reloads this machine's."));
    }
    let reloaded = client.reload_agent().await?;
    if json {
        crate::output::json(&reloaded)?;
    } else {
        crate::output::line(reloaded.summary());
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs an async command on a single-threaded runtime, which is enough for API calls, and prints the view that it returns.
fn block_on(command: impl Future<Output = anyhow::Result<impl Termination>>) -> anyhow::Result<ExitCode> {
    let command = std::pin::pin!(command);
    block_on_dyn(std::pin::pin!(async { command.await.map(Termination::report) }))
}

/// Not generic, so that the runtime's loop is compiled once instead of for each command.
fn block_on_dyn(command: std::pin::Pin<&mut dyn Future<Output = anyhow::Result<ExitCode>>>) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("start the async runtime")?;
    let result = runtime.block_on(command);
    if result.is_err() {
        runtime.block_on(connect::report_lost_connection());
    }
    // Shut down without waiting for blocking tasks, so that a blocked write of unread output cannot keep the command from exiting.
    runtime.shutdown_background();
    result
}
