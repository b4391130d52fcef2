//! Merges log streams: existing output in order of time, and then new output as it arrives.
//!
//! Existing output is downloaded before it is merged. Merging open responses would need a connection for every stream at once, and the
//! unread ones would stall the others wherever an agent forwards them over one connection.

use super::{
    print::{Printer, no_times_warning},
    reader::{Line, Options, Reader, Source, is_not_started, status},
    scope::Scope,
};
use crate::output::{self, REGION};
use anyhow::{Context, bail};
use floe_api::{ApiClient, node::LogKind, types::AllocationListStub};
use floe_model::{AllocClientStatus, Timestamp};
use futures::{FutureExt, StreamExt, future::LocalBoxFuture, stream::FuturesUnordered};
use std::{
    cmp::Reverse,
    collections::{BTreeSet, BinaryHeap, VecDeque},
    io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write},
    process::ExitCode,
    time::Duration,
};
use tempfile::SpooledTempFile;

/// The number of streams downloaded at a time.
const PARALLEL_DOWNLOADS: usize = 32;
/// How much of a stream is kept in memory before it moves to a temporary file.
const SPOOL_MEMORY_BYTES: usize = 1 << 20;
/// How long a node may be silent before its logs are reported as unreadable.
pub(super) const NODE_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before a failed request is repeated while following.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The exit code if some logs were printed, but others could not be fetched.
const EXIT_INCOMPLETE: u8 = 2;

/// A stream's existing output. Each record is a time (0 for none), a length and a line.
struct Spool {
    source: Source,
    file: BufReader<SpooledTempFile>,
}

impl Spool {
    /// Downloads as much as possible. The inner result says whether that was everything.
    async fn download(reader: &mut Reader<'_>) -> anyhow::Result<(Self, anyhow::Result<()>)> {
        let mut file = BufWriter::new(SpooledTempFile::new(SPOOL_MEMORY_BYTES));
        let write = |line: Line| {
            file.write_all(&line.time.map_or(0, |time| time.0).to_le_bytes())?;
            file.write_all(&line.bytes.len().to_le_bytes())?;
            file.write_all(&line.bytes)
        };
        let (result, written) = match reader.backlog(write).await.map_err(anyhow::Error::downcast::<io::Error>) {
            Ok(()) => (Ok(()), Ok(())),
            Err(Ok(error)) => (Ok(()), Err(error)),
            Err(Err(error)) => (Err(error), Ok(())),
        };
        let file = written.and_then(|()| file.into_inner().map_err(io::IntoInnerError::into_error));
        let mut file = file.context("store the logs in a temporary file; use -n or -since, or set TMPDIR")?;
        file.rewind()?;
        Ok((Self { source: reader.source.clone(), file: BufReader::new(file) }, result))
    }

    fn read_line(&mut self) -> io::Result<Option<Line>> {
        if self.file.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let (mut time, mut length) = ([0; 8], [0; size_of::<usize>()]);
        self.file.read_exact(&mut time)?;
        self.file.read_exact(&mut length)?;
        let mut bytes = vec![0; usize::from_le_bytes(length)];
        self.file.read_exact(&mut bytes)?;
        Ok(Some(Line { time: Some(Timestamp(i64::from_le_bytes(time))).filter(|time| !time.is_never()), bytes }))
    }
}

/// Prints the lines in order of time, or only the last `limit` of them. A line without a time stays with the previous line of its stream.
fn print_sorted(mut spools: Vec<Spool>, limit: Option<usize>, printer: &mut Printer) -> io::Result<()> {
    let mut heads = BinaryHeap::new();
    let head = |index: usize, line: Line, previous: Timestamp| Reverse((line.time.unwrap_or(previous), index, line.time, line.bytes));
    for (index, spool) in spools.iter_mut().enumerate() {
        heads.extend(spool.read_line()?.map(|line| head(index, line, spool.source.created)));
    }
    let mut last = VecDeque::new();
    while let Some(Reverse((key, index, time, bytes))) = heads.pop() {
        let spool = spools.get_mut(index).expect("invariant: the index is that of a spool");
        heads.extend(spool.read_line()?.map(|line| head(index, line, key)));
        match limit {
            None => printer.print(&spool.source, &Line { time, bytes }),
            Some(limit) => {
                last.push_back((index, Line { time, bytes }));
                last.drain(..last.len().saturating_sub(limit));
            }
        }
    }
    for (index, line) in last {
        printer.print(&spools.get(index).expect("invariant: the index is that of a spool").source, &line);
    }
    printer.flush();
    Ok(())
}

type NewOutput<'a> = (Reader<'a>, anyhow::Result<Option<Vec<Line>>>);

fn next_output(mut reader: Reader<'_>, delay: Option<Duration>) -> LocalBoxFuture<'_, NewOutput<'_>> {
    Box::pin(async move {
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
        }
        let result = reader.next().await;
        (reader, result)
    })
}

/// Prints the streams of one task. Any error ends the command.
pub(super) async fn one_task(mut readers: Vec<Reader<'_>>, mut printer: Printer, options: Options) -> anyhow::Result<()> {
    let mut spools = Vec::new();
    for reader in &mut readers {
        let (spool, result) = Spool::download(reader).await?;
        result?;
        spools.push(spool);
        if reader.has_untimed_output() && (printer.shows_times() || options.since.is_some()) {
            output::warning(&no_times_warning(&reader.source));
        }
    }
    print_sorted(spools, None, &mut printer)?;
    let mut following: FuturesUnordered<_> = readers.into_iter().map(|reader| next_output(reader, None)).collect();
    while let Some((reader, result)) = following.next().await {
        let Some(lines) = result? else { continue };
        lines.iter().for_each(|line| printer.print(&reader.source, line));
        printer.flush();
        following.push(next_output(reader, None));
    }
    Ok(())
}

/// Prints the streams of several tasks. A stream that cannot be read is reported, and the others continue.
pub(super) struct Merger<'a> {
    client: &'a ApiClient,
    options: Options,
    printer: Printer,
    task: Option<&'a str>,
    kinds: &'a [LogKind],
    /// The allocations and tasks that have readers.
    known: BTreeSet<(String, String)>,
    /// The allocations that are not terminal. Their streams are retried while following.
    live: BTreeSet<String>,
    /// The allocations and revoked nodes with a current message, which their other streams do not repeat.
    reported: BTreeSet<String>,
    following: FuturesUnordered<LocalBoxFuture<'a, NewOutput<'a>>>,
    has_read_any: bool,
    is_incomplete: bool,
}

impl<'a> Merger<'a> {
    pub(super) fn new(client: &'a ApiClient, options: Options, printer: Printer, task: Option<&'a str>, kinds: &'a [LogKind]) -> Self {
        Self {
            client,
            options: Options { whole_lines: true, timeout: Some(NODE_TIMEOUT), ..options },
            printer,
            task,
            kinds,
            known: BTreeSet::new(),
            live: BTreeSet::new(),
            reported: BTreeSet::new(),
            following: FuturesUnordered::new(),
            has_read_any: false,
            is_incomplete: false,
        }
    }

    /// Prints the logs of an allocation's tasks.
    pub(super) async fn alloc(mut self, alloc: &AllocationListStub, tasks: &[String]) -> anyhow::Result<ExitCode> {
        let readers = tasks.iter().flat_map(|task| self.readers(alloc, task)).collect();
        self.backlog(readers).await?;
        while let Some(output) = self.following.next().await {
            self.handle(output)?;
        }
        self.exit_code()
    }

    /// Prints the logs of all of a job's allocations. Following ends when the job is dead.
    pub(super) async fn job(mut self, scope: &Scope) -> anyhow::Result<ExitCode> {
        let (client, job) = (self.client, scope.job.as_str());
        let (allocs, index) = scope.allocations(client, 0).await?;
        if allocs.is_empty() && !self.options.follow {
            bail!("job {job:?} has no allocation; see floe job status{REGION} {job}");
        }
        if let Some(task) = self.task {
            let spec = client.job(job).await?;
            let mut names: BTreeSet<&str> = spec.task_groups.iter().flat_map(|g| &g.tasks).map(|t| t.name.as_str()).collect();
            names.extend(allocs.iter().flat_map(|alloc| alloc.task_states.keys().map(String::as_str)));
            if !names.contains(task) {
                bail!("task {task:?} not found in job {job:?}; its tasks are: {}", Vec::from_iter(names).join(", "));
            }
        }
        let readers = self.discover(&allocs);
        self.backlog(readers).await?;
        let mut watch = self.options.follow.then(|| scope.watch(client, index, Duration::ZERO).boxed_local());
        let mut is_watch_failing = false;
        loop {
            let change = tokio::select! {
                Some(output) = self.following.next() => {
                    self.handle(output)?;
                    continue;
                }
                Some(change) = futures::future::OptionFuture::from(watch.as_mut()) => change,
                else => return self.exit_code(),
            };
            let was_failing = std::mem::replace(&mut is_watch_failing, change.is_err());
            watch = match change {
                Ok((allocs, next_index)) => {
                    for reader in self.discover(&allocs) {
                        self.following.push(next_output(reader, None));
                    }
                    next_index.map(|index| scope.watch(client, index, Duration::ZERO).boxed_local())
                }
                Err(error) if status(&error) == Some(403) => return Err(error),
                Err(error) => {
                    if !was_failing {
                        output::warning(&format!("cannot list the allocations of job {job:?}, retrying: {error}"));
                    }
                    Some(scope.watch(client, 0, RETRY_DELAY).boxed_local())
                }
            };
        }
    }

    /// Returns readers for the tasks that have none yet, oldest allocation first.
    fn discover(&mut self, allocs: &[AllocationListStub]) -> Vec<Reader<'a>> {
        self.live = allocs.iter().filter(|alloc| !alloc.client_status.is_terminal()).map(|alloc| alloc.id.to_string()).collect();
        let has_ended_before = |alloc: &AllocationListStub, since: Timestamp| {
            matches!(alloc.client_status, AllocClientStatus::Complete | AllocClientStatus::Failed) && alloc.modify_time < since.0
        };
        let mut allocs: Vec<_> = allocs.iter().filter(|a| !self.options.since.is_some_and(|since| has_ended_before(a, since))).collect();
        allocs.sort_by_key(|alloc| alloc.create_index);
        let mut readers = Vec::new();
        for alloc in allocs {
            for task in alloc.task_states.keys() {
                if self.task.is_none_or(|wanted| wanted == task) && self.known.insert((alloc.id.to_string(), task.clone())) {
                    readers.extend(self.readers(alloc, task));
                }
            }
        }
        readers
    }

    fn readers(&mut self, alloc: &AllocationListStub, task: &str) -> Vec<Reader<'a>> {
        self.printer.align(task);
        self.kinds.iter().map(|kind| Reader::new(self.client, Source::new(alloc, task, *kind), self.options)).collect()
    }

    /// Prints the existing output, and starts to follow.
    async fn backlog(&mut self, readers: Vec<Reader<'a>>) -> anyhow::Result<()> {
        let download = |(index, mut reader): (usize, Reader<'a>)| async move {
            let result = Spool::download(&mut reader).await;
            (index, reader, result)
        };
        let mut downloads: Vec<_> =
            futures::stream::iter(readers.into_iter().enumerate()).map(download).buffer_unordered(PARALLEL_DOWNLOADS).collect().await;
        downloads.sort_by_key(|(index, ..)| *index);
        let (mut spools, mut untimed, mut outputs) = (Vec::new(), BTreeSet::new(), Vec::new());
        for (_, reader, download) in downloads {
            let (spool, result) = download?;
            spools.push(spool);
            if reader.has_untimed_output() && untimed.insert(reader.source.alloc.clone()) {
                output::warning(&no_times_warning(&reader.source));
            }
            outputs.push((reader, result));
        }
        print_sorted(spools, self.options.tail_lines, &mut self.printer)?;
        // Warnings come after the output, where they are seen.
        for (reader, result) in outputs {
            self.has_read_any |= result.is_ok();
            self.handle((reader, result.map(|()| Some(Vec::new()))))?;
        }
        Ok(())
    }

    /// Prints a stream's new output or its error, and continues the stream if there can be more.
    fn handle(&mut self, (reader, result): NewOutput<'a>) -> anyhow::Result<()> {
        let source = &reader.source;
        let error = match result {
            Ok(None) => return Ok(()),
            Ok(Some(lines)) => {
                if !lines.is_empty() {
                    self.has_read_any = true;
                    self.reported.remove(&source.alloc);
                }
                lines.iter().for_each(|line| self.printer.print(source, line));
                self.printer.flush();
                self.following.push(next_output(reader, None));
                return Ok(());
            }
            Err(error) if status(&error) == Some(403) => return Err(error),
            Err(error) if error.downcast_ref().is_some_and(is_not_started) => return Ok(()),
            Err(error) if status(&error) == Some(410) => {
                if self.reported.insert(source.node.clone()) {
                    output::note(&format!("The logs on node {} are left out, because it is revoked and does not respond.", source.node));
                }
                return Ok(());
            }
            Err(error) => error,
        };
        let will_retry = self.options.follow && self.live.contains(&source.alloc);
        if self.reported.insert(source.alloc.clone()) {
            let retrying = if will_retry { "; retrying" } else { "" };
            output::warning(&format!("allocation {} on node {}: {error}{retrying}", source.short_id(), source.node));
        }
        if will_retry {
            self.following.push(next_output(reader, Some(RETRY_DELAY)));
        } else {
            // Deleted logs are normal for old allocations, and trying again would not help.
            self.is_incomplete |= status(&error) != Some(404);
        }
        Ok(())
    }

    fn exit_code(&self) -> anyhow::Result<ExitCode> {
        if !self.has_read_any && !self.reported.is_empty() {
            bail!("no log could be read");
        }
        if !self.has_read_any && self.options.since.is_none() && !self.options.follow {
            bail!("there is no output yet: no task has started");
        }
        Ok(if self.is_incomplete { ExitCode::from(EXIT_INCOMPLETE) } else { ExitCode::SUCCESS })
    }
}
