//! `floe logs`: the output of one task, or the merged output of an allocation or a job.
//!
//! The output of one task keeps its bytes and its streams, because scripts read it. Merged output has a prefix on each line, and all of it
//! goes to standard output.

mod crashes;
mod live;
mod merge;
mod print;
mod reader;
mod requests;
mod scope;

pub(crate) use crashes::{CrashOutput, Run, own_error};
pub(crate) use live::LiveOutput;
pub(super) use reader::last_lines;

use super::resolve::{self, Target};
use crate::{args::AllocLogsArgs, output};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient,
    node::LogKind::{self, Stderr, Stdout},
    types::AllocationListStub,
};
use merge::Merger;
use print::Printer;
use reader::{Options, Reader, Source};
use scope::Scope;
use std::{
    io::{IsTerminal, Write},
    process::ExitCode,
};

/// Default number of lines for `-tail`.
pub(super) const TAIL_LINES: usize = 10;

pub(crate) async fn logs(client: &ApiClient, args: &AllocLogsArgs) -> anyhow::Result<ExitCode> {
    if args.requests {
        return requests::command(client, args).await;
    }
    let task = args.task.as_deref().or(args.task_flag.as_deref());
    let target = if args.all {
        Target::Job(resolve::job(client, &args.alloc).await?)
    } else if args.job {
        let job = resolve::job(client, &args.alloc).await?;
        Target::Alloc(Box::new(resolve::newest_alloc(client, &job, task).await?))
    } else {
        resolve::alloc_or_job(client, &args.alloc, "-all").await?
    };
    let options = Options {
        // No bytes are no lines, which the API can express.
        tail_lines: match args.bytes {
            Some(bytes) => (bytes == 0).then_some(0),
            None => args.lines.or(args.tail.then_some(TAIL_LINES)),
        },
        tail_bytes: args.bytes.filter(|bytes| *bytes > 0),
        since: args.since,
        follow: args.follow,
        ..Options::default()
    };
    let kinds: &[LogKind] = match (args.stdout, args.stderr) {
        (true, _) => &[Stdout],
        (_, true) => &[Stderr],
        _ => &[Stdout, Stderr],
    };
    let merger = || {
        if args.bytes.is_some() {
            bail!("-c applies to one task; name an allocation and its task, or use -n");
        }
        Ok(Merger::new(client, options, Printer::prefixed(args.timestamps), task, kinds))
    };
    let alloc = match target {
        Target::Job(job) => return merger()?.job(&Scope::of(client, job, options).await?).await,
        Target::Alloc(alloc) => alloc,
    };
    let tasks = match task {
        Some(task) => vec![task.to_owned()],
        None => task_names(client, &alloc).await?,
    };
    let [task] = tasks.as_slice() else { return merger()?.alloc(&alloc, &tasks).await };
    let sources = kinds.iter().map(|kind| Source::new(&alloc, task, *kind));
    let is_split = kinds.len() > 1;
    if args.timestamps || output::is_terminal() {
        let options = Options { whole_lines: true, ..options };
        let readers = sources.map(|source| Reader::new(client, source, options)).collect();
        merge::one_task(readers, Printer::plain(args.timestamps, is_split), options).await?;
    } else {
        let copies = sources.map(|source| {
            let to_stderr = is_split && source.kind == Stderr;
            // Escaping needs whole lines.
            let options = Options { whole_lines: to_stderr && std::io::stderr().is_terminal(), ..options };
            copy(Reader::new(client, source, options), options, to_stderr)
        });
        // Standard output is complete even if standard error cannot be read.
        futures::future::join_all(copies).await.into_iter().collect::<anyhow::Result<()>>()?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Copies one stream as it arrives.
async fn copy(mut reader: Reader<'_>, options: Options, to_stderr: bool) -> anyhow::Result<()> {
    let write = |line: reader::Line| {
        if to_stderr {
            // Ignore write errors, so that a closed standard error does not end standard output.
            let _ = std::io::stderr().write_all(&print::escape_if(options.whole_lines, &line.bytes));
        } else {
            output::raw(&line.bytes);
        }
    };
    let emit = |line| {
        write(line);
        Ok(())
    };
    reader.backlog(emit).await?;
    if options.since.is_some() && reader.has_untimed_output() {
        output::warning(&print::no_times_warning(&reader.source));
    }
    while let Some(lines) = reader.next().await? {
        lines.into_iter().for_each(write);
    }
    Ok(())
}

async fn task_names(client: &ApiClient, alloc: &AllocationListStub) -> anyhow::Result<Vec<String>> {
    let full = client.allocation(alloc.id.as_str()).await?;
    let group =
        full.job.as_deref().and_then(|j| j.group(&full.task_group)).context("the allocation's job no longer exists; specify the task")?;
    Ok(group.tasks.iter().map(|task| task.name.clone()).collect())
}
