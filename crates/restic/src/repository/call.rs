//! One run of restic.

use super::{Repository, Summary};
use crate::{
    Progress,
    error::{Error, ErrorKind},
    launch::{LAUNCH_COMMAND, Launch, View},
    location::Store,
    output::{self, Errors, Failing},
    process::{self, Pipes, Process},
    secrets::Environment,
};
use bytes::Bytes;
use std::{
    ffi::OsString,
    io,
    os::fd::OwnedFd,
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::Command,
};

/// restic's exit code for a snapshot that lacks files.
const EXIT_UNREADABLE: i32 = 3;
/// How much of restic's message goes into an error.
const MAX_DETAIL_BYTES: usize = 600;
const SSH_PROBE_TIMEOUT: Duration = Duration::from_secs(25);

/// What to run.
pub(super) struct Call<'a> {
    /// The command and its arguments.
    pub(super) args: Vec<OsString>,
    pub(super) directory: Option<&'a Path>,
    pub(super) view: Option<View>,
    pub(super) input: Option<Bytes>,
    pub(super) stdin: Option<OwnedFd>,
    pub(super) stdout: Option<OwnedFd>,
    /// If set, stdout is returned instead of being read for progress.
    pub(super) max_stdout_bytes: Option<usize>,
    pub(super) progress: Progress<'a>,
}

impl Call<'_> {
    pub(super) fn new<'b>(args: impl IntoIterator<Item = &'b str>) -> Self {
        let args = args.into_iter().map(OsString::from).collect();
        Self { args, directory: None, view: None, input: None, stdin: None, stdout: None, max_stdout_bytes: None, progress: &|_, _| {} }
    }
}

/// How a run ended.
pub(super) struct Outcome {
    code: Option<i32>,
    pub(super) stdout: Vec<u8>,
    pub(super) summary: Option<Summary>,
    pub(super) errors: Errors,
    /// What stderr means, if the run counts as failed.
    pub(super) failure: Error,
}

impl Outcome {
    pub(super) fn check(&self) -> Result<(), Error> {
        if self.code == Some(0) { Ok(()) } else { Err(self.failure.clone()) }
    }

    /// The result of a backup. Files that were deleted during it are not missing from it.
    pub(super) fn summary(&self) -> Result<Summary, Error> {
        let Errors { failed_files, first_failed_file, vanished_files, .. } = &self.errors;
        match (self.code, &self.summary) {
            (Some(0), Some(summary)) => Ok(summary.clone()),
            (Some(EXIT_UNREADABLE), Some(summary)) if *failed_files == 0 && *vanished_files > 0 => Ok(summary.clone()),
            (Some(EXIT_UNREADABLE), _) if *failed_files > 0 => Err(Error::new(
                ErrorKind::UnreadableFiles,
                format!("the backup is incomplete: restic could not read {failed_files} of the files, first {first_failed_file}"),
            )),
            _ => Err(self.failure.clone()),
        }
    }
}

/// What has been read from a run so far.
#[derive(Default)]
struct Output {
    stdout: Vec<u8>,
    summary: Option<Summary>,
    errors: Errors,
}

impl Repository {
    pub(super) async fn run_once(&self, call: &Call<'_>) -> Result<Outcome, Error> {
        if let Some(stand_in) = self.stand_in {
            let output = stand_in(call.args.iter().map(|arg| arg.to_string_lossy().into_owned()).collect()).await;
            let stdout = output.map_err(|message| Error::new(ErrorKind::Unreachable, message))?.into_bytes();
            let failure = Error::new(ErrorKind::Other, String::new());
            return Ok(Outcome { code: Some(0), stdout, summary: None, errors: Errors::default(), failure });
        }
        let (program, environment) = self.prepare().await?;
        let name = call.args.first().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        let broken = |error: io::Error| Error::new(ErrorKind::Other, format!("run restic {name}: {error}"));
        let command = self.command(call, program, &environment).map_err(broken)?;
        let mut output = Output::default();
        let status = supervise(command, call, &mut output).await.map_err(broken)?;
        let Output { stdout, summary, mut errors } = output;
        if let Store::Sftp(args) = &self.store
            && errors.contains("unable to start the sftp session")
            && !errors.cause().1.starts_with("subprocess ssh")
        {
            errors.push(&probe_ssh(args).await.unwrap_or_default());
        }
        let (kind, mut detail) = errors.cause();
        if detail.is_empty() {
            detail = status.map(|status| status.to_string()).unwrap_or_default();
        }
        let is_damaged = name == "check" && kind == ErrorKind::Other && status.is_some_and(|status| status.code() == Some(1));
        let kind = if is_damaged && errors.contains("Fatal") { ErrorKind::Damaged } else { kind };
        let failure = if call.stdout.is_some() && status.and_then(|status| status.signal()) == Some(nix::libc::SIGPIPE) {
            Error::new(ErrorKind::Unread, "its reader has closed the pipe".to_owned())
        } else {
            Error::explain(kind, &name, self.location(), output::shorten(&environment.redact(&detail), MAX_DETAIL_BYTES))
        };
        Ok(Outcome { code: status.and_then(|status| status.code()), stdout, summary, errors, failure })
    }

    fn command(&self, call: &Call<'_>, program: PathBuf, environment: &Environment) -> io::Result<Command> {
        let mut command = match &self.launcher {
            Some(launcher) => {
                let launch = serde_json::to_string(&Launch { parent: std::process::id(), view: call.view.clone() })?;
                let mut command = process::command(launcher.clone());
                command.arg(LAUNCH_COMMAND).arg(launch).arg(program);
                command
            }
            None if call.view.is_some() => return Err(io::Error::other("volumes need a launcher")),
            None => process::command(program),
        };
        // `check` ignores the variable for the cache directory.
        command.arg("--cache-dir").arg(self.work_dir.join("cache"));
        if let Store::Sftp(args) = &self.store {
            command.arg(format!("--option=sftp.command=ssh {}", args.join(" ")));
        }
        if let Some(path) = &self.settings.ca_file {
            command.arg("--cacert").arg(path);
        }
        command.args(&call.args).envs(&environment.variables).current_dir(call.directory.unwrap_or(Path::new("/")));
        command.env("RESTIC_PASSWORD_FILE", &self.settings.password_file).env("RESTIC_PROGRESS_FPS", "2").env("TZ", "UTC");
        if call.input.is_some() {
            command.stdin(Stdio::piped());
        }
        if let Some(pipe) = &call.stdin {
            command.stdin(pipe.try_clone()?);
        }
        if let Some(pipe) = &call.stdout {
            command.stdout(pipe.try_clone()?);
        }
        Ok(command)
    }
}

/// Runs restic to its end. Returns `None` if it was stopped because its requests kept failing.
async fn supervise(command: Command, call: &Call<'_>, output: &mut Output) -> io::Result<Option<ExitStatus>> {
    let (mut process, Pipes { stdin, stdout, stderr }) = Process::spawn(command).await?;
    let Output { stdout: collected, summary, errors } = output;
    let feed = async {
        if let Some((mut stdin, input)) = stdin.zip(call.input.as_ref()) {
            // If restic exits without reading everything, its own error says why.
            let _ = stdin.write_all(input).await;
        }
        Ok::<(), io::Error>(())
    };
    let read_stdout = async {
        let Some(stdout) = stdout else { return Ok(()) };
        let Some(limit) = call.max_stdout_bytes else {
            let on_line = |line: &str| {
                *summary = output::read_status(line, call.progress).or(summary.take());
                Ok(())
            };
            return process::read_lines(stdout, on_line).await;
        };
        let length = stdout.take((limit as u64).saturating_add(1)).read_to_end(collected).await?;
        if length > limit { Err(io::Error::other(format!("its output exceeds {limit} bytes"))) } else { Ok(()) }
    };
    let mut failing = None;
    let read_stderr = process::read_lines(stderr, |line| {
        let gives_up = Failing::update(&mut failing, errors.read(line), Instant::now());
        if gives_up { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) }
    });
    match tokio::try_join!(feed, read_stdout, read_stderr, process.wait()) {
        Ok((.., status)) => Ok(Some(status)),
        Err(error) if error.kind() == io::ErrorKind::TimedOut => Ok(None),
        Err(error) => Err(error),
    }
}

/// Connects with ssh once more to learn why it fails, because restic 0.14 usually exits before it has printed ssh's message.
async fn probe_ssh(args: &[String]) -> Option<String> {
    let mut command = process::command(process::find_program("ssh").ok()?);
    command.args(args);
    let (_process, Pipes { stderr, stdout: _stdout, .. }) = Process::spawn(command).await.ok()?;
    let mut last = String::new();
    let read = process::read_lines(stderr, |line| {
        if ErrorKind::of(line) != ErrorKind::Other || last.is_empty() {
            line.clone_into(&mut last);
        }
        Ok(())
    });
    tokio::time::timeout(SSH_PROBE_TIMEOUT, read).await.ok()?.ok()?;
    Some(last)
}
