//! The helper processes that copy a volume between nodes: `<floe> copy-volume ROLE DIRECTORY [ARGUMENT]`.
//!
//! The source and the target each run one, and their agents connect the standard streams. A helper is jailed in its volume before it writes
//! its first byte or reads one. It reports on standard error, in [`Report`] lines and plain messages.
//!
//! A pass has two sessions:
//!
//! 1. *Compare* brings the files that the target already has up to date, or deletes them. It finds changes by inode and change time, which
//!    a task cannot set, and sends the differing blocks of large files. rsync cannot do either: it trusts the size and modification time,
//!    and its rolling checksum needs over ten seconds of CPU for 2 GiB with scattered changes.
//! 2. *rsync* copies what is missing, deletes what is gone, and sets owners, modes, links and extended attributes.
#![forbid(unsafe_code)]

mod rsync;
mod source;
mod target;
#[cfg(test)]
mod tests;
mod wire;

use floe_runtime::{JAILED_VOLUME, Jail};
use std::{
    ffi::OsString,
    fmt,
    fs::File,
    io,
    os::fd::AsFd,
    path::{Path, PathBuf},
    process::ExitCode,
};

/// The first argument of a helper.
pub const COMMAND: &str = "copy-volume";
/// The start of the name of the directory, inside the target, that holds an unfinished copy. Such directories are not copied.
pub const STAGING_PREFIX: &str = ".floe-move-";
/// In a journal directory, the fingerprints of the files that the target has.
pub const INDEX_FILE: &str = "index";
/// In a journal directory, the fingerprints that replace [`INDEX_FILE`] if a comparison succeeds.
pub const NEW_INDEX_FILE: &str = "index.new";
/// The exit code of a helper whose peer went away. It is rsync's code for that.
pub const EXIT_STREAM_ENDED: u8 = 12;

/// What a helper does. The target's roles take the journal directory as their argument, and lock it while they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The source of a comparison, while tasks may write.
    ListLive,
    /// The source of a comparison, after they have stopped.
    ListFinal,
    /// The target of a comparison.
    Compare,
    /// rsync's sender.
    Send,
    /// The sender for [`Role::Verify`].
    SendDryRun,
    /// rsync's receiver, for missing files only.
    ReceiveMissing,
    /// rsync's receiver.
    Receive,
    /// Reports what [`Role::Receive`] would change.
    Verify,
    /// The remote shell of a receiver.
    Relay,
}

impl Role {
    fn parse(name: &str) -> Option<Self> {
        use Role::{Compare, ListFinal, ListLive, Receive, ReceiveMissing, Relay, Send, SendDryRun, Verify};
        let all = [ListLive, ListFinal, Compare, Send, SendDryRun, ReceiveMissing, Receive, Verify, Relay];
        all.into_iter().find(|role| role.to_string() == name)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The source volume's size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The sum of the files' lengths.
    pub length: u64,
    /// Their disk usage in bytes.
    pub usage: u64,
    /// The number of files and directories.
    pub entries: u64,
}

/// A line of a target's report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// The source's size.
    Totals(Totals),
    /// How much of [`Totals::length`] the target has.
    Compared(u64),
    /// The bytes that rsync has copied.
    Copied(u64),
    /// An entry that differs, in the format of `rsync --itemize-changes`.
    Differs(String),
}

impl Report {
    /// Parses a line; `None` if it is a plain message.
    pub fn parse(line: &str) -> Option<Self> {
        if let Some(entry) = line.strip_prefix("@differs ") {
            return Some(Self::Differs(entry.to_owned()));
        }
        match *line.split_whitespace().collect::<Vec<_>>() {
            ["@totals", length, usage, entries] => {
                Some(Self::Totals(Totals { length: length.parse().ok()?, usage: usage.parse().ok()?, entries: entries.parse().ok()? }))
            }
            ["@compared", bytes] => bytes.parse().ok().map(Self::Compared),
            [bytes, percent, ..] if percent.ends_with('%') => bytes.parse().ok().map(Self::Copied),
            _ => None,
        }
    }
}

/// Runs a helper, given the arguments after [`COMMAND`]. The process must have no other threads. rsync's roles exit with its code.
pub fn main(arguments: &[OsString]) -> ExitCode {
    run(arguments).unwrap_or_else(|error| {
        eprintln!("{}", floe_errors::chain(&error));
        let is_cut_off = matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe);
        if is_cut_off { ExitCode::from(EXIT_STREAM_ENDED) } else { ExitCode::FAILURE }
    })
}

fn run(arguments: &[OsString]) -> io::Result<ExitCode> {
    let usage = || io::Error::other(format!("{COMMAND} is an internal command; use floe volume move"));
    let path = |position: usize| arguments.get(position).map(PathBuf::from).ok_or_else(usage);
    let role = arguments.first().and_then(|name| Role::parse(name.to_str()?)).ok_or_else(usage)?;
    let jail_error = |error: floe_runtime::VolumeError| io::Error::other(floe_errors::chain(&error));
    match role {
        Role::Relay => rsync::relay()?,
        Role::Send | Role::SendDryRun => return rsync::send(Jail::reading(&path(1)?).map_err(jail_error)?, role),
        Role::ReceiveMissing | Role::Receive | Role::Verify => {
            let _lock = lock(&path(2)?)?;
            return rsync::receive(Jail::writing(&path(1)?).map_err(jail_error)?, role);
        }
        Role::ListLive | Role::ListFinal => {
            close(Jail::reading(&path(1)?).map_err(jail_error)?)?;
            let (input, output) = standard_streams()?;
            source::serve(Path::new(JAILED_VOLUME), role, input, output)?;
        }
        Role::Compare => {
            let _lock = lock(&path(2)?)?;
            let index = target::Index::open(&path(2)?)?;
            close(Jail::writing(&path(1)?).map_err(jail_error)?)?;
            let (input, output) = standard_streams()?;
            target::compare(Path::new(JAILED_VOLUME), index, input, output)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Locks a journal directory, waiting until no helper uses it. A helper outlives its killed agent for a moment.
///
/// # Errors
/// If the directory cannot be opened.
pub fn lock(journal: &Path) -> io::Result<File> {
    let dir = File::open(journal).map_err(|error| failed("open", journal, &error))?;
    dir.lock()?;
    Ok(dir)
}

fn close(jail: Jail) -> io::Result<()> {
    jail.close().map_err(|error| io::Error::other(floe_errors::chain(&error)))
}

/// Standard input and output, without buffers.
fn standard_streams() -> io::Result<(File, File)> {
    Ok((io::stdin().as_fd().try_clone_to_owned()?.into(), io::stdout().as_fd().try_clone_to_owned()?.into()))
}

fn failed(operation: &str, path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{operation} {:?}: {error}", path.strip_prefix(JAILED_VOLUME).unwrap_or(path)))
}

/// Whether an error means that a path is not, or no longer, what it was. In a jail, a symbolic link on the way gives `ELOOP`.
fn is_gone(error: &io::Error) -> bool {
    use nix::errno::Errno;
    matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP | Errno::ENXIO))
}
