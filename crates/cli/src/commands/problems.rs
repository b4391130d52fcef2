//! `floe problems`, `floe silence` and `floe notify`, and the problem sections of other commands.

use super::resolve;
use crate::{
    args::problems::{NotifyCommand, ProblemsArgs, SilenceArgs, SilenceCommand},
    output::{self, REGION, View, row, table},
};
use anyhow::bail;
use floe_api::{
    ApiClient, ApiError,
    problems::{NotificationTestDetails, SilenceRequest},
    route::{
        Endpoint, RouteSpec,
        endpoint::{AddSilence, ProblemHistory, Problems, RemoveSilence, Silences, TestNotifications},
    },
};
use floe_model::{
    Job, Nanos,
    ids::DEFAULT_NAMESPACE,
    problem::{Problem, Silence, by_cause},
};
use std::process::ExitCode;

/// The exit code when there are problems.
const EXIT_PROBLEMS: u8 = 2;

/// The selected namespace, or all.
fn namespace_query(client: &ApiClient) -> (&'static str, String) {
    ("namespace", client.namespace().unwrap_or("*").to_owned())
}

/// Reads the open problems, most urgent first. Without a leader, the addressed server's own copy is read.
async fn fetch(client: &ApiClient, mut query: Vec<(&str, String)>) -> Result<Vec<Problem>, ApiError> {
    let mut response = client.call(Problems, &query, &()).await;
    if matches!(response, Err(ApiError::Refused { status: 500, .. })) {
        query.push(("stale", "true".to_owned()));
        response = client.call(Problems, &query, &()).await;
    }
    let mut problems = response?.value;
    problems.sort_by_key(|problem| (std::cmp::Reverse(problem.severity), problem.start_time));
    Ok(problems)
}

/// The problems of the cluster and of the selected namespace, or of all.
pub(super) async fn all(client: &ApiClient) -> Result<Vec<Problem>, ApiError> {
    fetch(client, vec![namespace_query(client)]).await
}

/// The problems of a job. Those of a run are reported on its parent.
pub(super) async fn of_job(client: &ApiClient, job: &Job) -> Result<Vec<Problem>, ApiError> {
    fetch(client, vec![("namespace", job.namespace.to_string()), ("job", job.id.to_string())]).await
}

/// For commands that show problems beside their own output. An error becomes a warning, except that older servers lack the route.
pub(super) fn or_warn(problems: Result<Vec<Problem>, ApiError>) -> Vec<Problem> {
    problems.unwrap_or_else(|error| {
        if !error.is_not_found() {
            output::warning(&format!("cannot read the problems: {error}"));
        }
        Vec::new()
    })
}

/// A section with the problems, if there are any.
pub(super) fn section(problems: &[Problem]) -> View {
    View::paragraphs(problems.iter().map(describe)).titled_if_any("Problems")
}

/// The summary, with the namespace if that is not the default one.
pub(super) fn headline(problem: &Problem) -> String {
    match problem.namespace.as_str() {
        "" | DEFAULT_NAMESPACE => problem.summary.clone(),
        namespace => format!("{} (namespace {namespace})", problem.summary),
    }
}

fn describe(problem: &Problem) -> View {
    let silenced = if problem.silenced { ", silenced" } else { "" };
    let details = output::dim(&format!("({}, began {}{silenced})", problem.kind, output::age(problem.start_time.0)));
    let command = output::in_region(&problem.command);
    let labelled = [("Check output: ", &problem.check_output), ("Next: ", &problem.next_step), ("$ ", &command)];
    let lines = problem.cause.iter().map(|cause| ("", cause)).chain(labelled).filter(|(_, text)| !text.is_empty());
    View::line(format!("{}: {} {details}", output::status(problem.severity.as_str()), output::bold(&headline(problem))))
        .then(lines.map(|(label, text)| View::line(format!("  {label}{text}"))).collect())
}

/// A failed machine comes first, with one line for each of its effects.
fn folded(problems: &[Problem]) -> View {
    let entry = |(cause, mut effects): (&Problem, Vec<&Problem>)| {
        effects.sort_by_key(|effect| (effect.namespace.is_empty(), &effect.namespace));
        let lines = effects.iter().map(|effect| {
            View::line(format!(
                "    {}: {} {}",
                output::status(effect.severity.as_str()),
                headline(effect),
                output::dim(&format!("({})", effect.kind))
            ))
        });
        describe(cause).then(View::line("  Its effects, which -verbose explains:").then(lines.collect()).when(!effects.is_empty()))
    };
    View::paragraphs(by_cause(problems).into_iter().map(entry))
}

/// Selects a job, or else the selected namespace or all. A purged job still has a history, so an unknown ID is kept, with its error.
pub(super) async fn history_query(client: &ApiClient, job: Option<&String>) -> (Vec<(&'static str, String)>, anyhow::Result<()>) {
    let Some(prefix) = job else { return (vec![namespace_query(client)], Ok(())) };
    let found = async { anyhow::Ok(client.job(&resolve::job(client, prefix).await?).await?) };
    match found.await {
        Ok(job) if job.parent_id.is_empty() => (vec![("job", job.id.to_string())], Ok(())),
        Ok(run) => (vec![("job", run.parent_id.clone())], Ok(())),
        Err(error) => (vec![("job", prefix.clone())], Err(error)),
    }
}

async fn history(client: &ApiClient, args: &ProblemsArgs, since: &str) -> anyhow::Result<View> {
    let (mut query, is_known) = history_query(client, args.job.as_ref()).await;
    query.push(("since", since.to_owned()));
    let problems = client.call(ProblemHistory, &query, &()).await?.value;
    if problems.is_empty() {
        is_known?;
    }
    let entry = |problem: &Problem| {
        let length = problem.end_time.map(|end| Nanos::from_secs(end.since(problem.start_time).as_millis().max(0) / 1_000));
        let length = length.map_or_else(|| "still open".to_owned(), |length| format!("lasted {length}"));
        let (began, severity) = (output::timestamp(problem.start_time.0), output::status(problem.severity.as_str()));
        let lines = problem.cause.iter().chain([&problem.resolution]).filter(|line| !line.is_empty());
        View::line(format!("{began} {severity}: {} ({}, {length})", output::bold(&headline(problem)), problem.kind))
            .then(lines.map(|line| View::line(format!("  {line}"))).collect())
    };
    let view = View::json_or(args.json, &problems, |all| all.iter().map(entry).collect::<View>().or("No problems"))?;
    Ok(if problems.iter().any(Problem::is_open) { view.exit(EXIT_PROBLEMS) } else { view })
}

pub(super) async fn command(client: &ApiClient, args: &ProblemsArgs) -> anyhow::Result<View> {
    if let Some(since) = &args.since {
        return history(client, args, since).await;
    }
    let problems = match &args.job {
        Some(prefix) => of_job(client, &client.job(&resolve::job(client, prefix).await?).await?).await?,
        None => all(client).await?,
    };
    let view = View::json_or(args.json, &problems, |all| {
        if args.verbose { View::paragraphs(all.iter().map(describe)) } else { folded(all) }.or("No problems")
    })?;
    Ok(if problems.is_empty() { view } else { view.exit(EXIT_PROBLEMS) })
}

pub(super) async fn silence(client: &ApiClient, command: &SilenceCommand) -> anyhow::Result<View> {
    match command {
        SilenceCommand::Add(args) => add_silence(client, args).await,
        SilenceCommand::List { json } => {
            View::json_or(*json, &client.call(Silences, &[namespace_query(client)], &()).await?.value, |all| silence_table(all))
        }
        SilenceCommand::Remove { id } => {
            let query = [("namespace", "*".to_owned()), ("prefix", id.clone())];
            let found = client.call(Silences, &query, &()).await?.value;
            let [silence] = found.as_slice() else {
                bail!("{} active silences have the ID prefix {id:?}; see floe silence list{REGION}", found.len())
            };
            client.call(RemoveSilence(silence.id.clone()), &[], &()).await?;
            Ok(View::line(format!("Removed the silence of {}", scope(silence))))
        }
    }
}

async fn add_silence(client: &ApiClient, args: &SilenceArgs) -> anyhow::Result<View> {
    let is_namespaced = args.job.is_some() || args.all_jobs;
    let request = SilenceRequest {
        namespace: if is_namespaced { client.namespace().unwrap_or(DEFAULT_NAMESPACE) } else { "" }.into(),
        job_id: args.job.clone().unwrap_or_default().into(),
        node_name: args.node.clone().unwrap_or_default(),
        kind: args.kind.clone().unwrap_or_default(),
        duration: args.duration,
        comment: args.comment.clone().unwrap_or_default(),
    };
    // An unset shell variable must not widen the silence.
    if [&args.job, &args.node, &args.kind].into_iter().flatten().any(String::is_empty) {
        bail!("-job, -node and -kind must not be empty");
    }
    let silence = client.call(AddSilence, &[], &request).await?.value;
    if args.json {
        return View::json(&silence);
    }
    let (id, until) = (output::id(&silence.id, false), output::timestamp(silence.end_time.0));
    Ok(View::line(format!("Silenced {} until {until}; end it sooner with floe silence remove{REGION} {id}", scope(&silence))))
}

fn scope(silence: &Silence) -> String {
    let selectors = [
        ("kind", silence.kind.as_str()),
        ("job", silence.job_id.as_str()),
        ("namespace", silence.namespace.as_str()),
        ("node", silence.node_name.as_str()),
    ];
    let set: Vec<_> = selectors.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| format!("{name} {value:?}")).collect();
    if set.is_empty() { "the whole cluster".to_owned() } else { set.join(", ") }
}

fn silence_table(silences: &[Silence]) -> View {
    let row = |s: &Silence| row![output::id(&s.id, false), scope(s), output::time(s.end_time.0), s.created_by, s.comment];
    table(["ID", "Scope", "Until", "Created By", "Comment"], silences, row).or("No silences")
}

/// [`TestNotifications`], decoded with the warnings that its released response type lacks.
struct TestWithWarnings;

impl Endpoint for TestWithWarnings {
    type Request = ();
    type Response = NotificationTestDetails;
    const SPEC: &'static RouteSpec = TestNotifications::SPEC;

    fn path(&self) -> String {
        TestNotifications.path()
    }
}

pub(super) async fn notify(client: &ApiClient, NotifyCommand::Test { receiver }: &NotifyCommand) -> anyhow::Result<View> {
    let test = client.call(TestWithWarnings, &[("receiver", receiver.clone().unwrap_or_default())], &()).await?.value;
    let status = |error: &str| output::status(if error.is_empty() { "successful" } else { "failed" });
    let results = View::grid(Vec::new(), test.results.iter().map(|result| row![result.receiver, status(&result.error), result.error]));
    let view = View::line(format!("Sent from server {}:", test.server)).then(results).warnings(&test.warnings);
    Ok(if test.results.iter().all(|result| result.error.is_empty()) { view } else { view.exit(ExitCode::FAILURE) })
}
