//! Saves the output of a `dump` command, and feeds it to `load` in a scratch task.

use super::{
    Findings, RunCommand, blocking,
    files::{self, failed},
    journal::Journal,
    place::Place,
    runner::Control,
    swap::{Phase, Restore},
};
use crate::disk::Space;
use floe_api::rpc::{StepBackup, StepCommand, StepResult};
use floe_model::{AllocId, Namespace, ids::short};
use floe_restic::{Error, ErrorKind, PARTIAL_DUMP, Repository, Summary, UPGRADE_DUMP, VolumeLabels};
use serde::{Deserialize, Serialize};
use std::{
    fs,
    os::{
        fd::OwnedFd,
        unix::fs::{MetadataExt, PermissionsExt, chown},
    },
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{net::unix::pipe, sync::oneshot};

const SPACE_INTERVAL: Duration = Duration::from_millis(250);

/// Asks for one of a command's pipes. The sender is dropped if the command does not start.
pub enum CommandPipe {
    /// Its standard input.
    Input(oneshot::Sender<pipe::Sender>),
    /// Its standard output.
    Output(oneshot::Sender<pipe::Receiver>),
}

/// A command to run in a task.
pub struct Invocation {
    /// The command, and its task.
    pub command: StepCommand,
    /// The pipe that the caller takes.
    pub pipe: Option<CommandPipe>,
    /// The allocation and the task whose network it gets in place of its own.
    pub network_of: Option<(AllocId, String)>,
}

impl From<&StepCommand> for Invocation {
    fn from(command: &StepCommand) -> Self {
        Self { command: command.clone(), pipe: None, network_of: None }
    }
}

/// Why a command, or the work around it, did not succeed.
pub struct CommandError {
    /// The message, with the beginning and the end of the command's output.
    pub message: String,
    /// Whether the command has ended by itself with an error.
    pub has_exited: bool,
}

impl From<String> for CommandError {
    fn from(message: String) -> Self {
        Self { message, has_exited: false }
    }
}

impl From<CommandError> for String {
    fn from(error: CommandError) -> Self {
        error.message
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum LoadPhase {
    Pending,
    Mounted,
    Begun,
}

/// The part of a restore's journal that concerns its scratch task.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ScratchUse {
    namespace: Namespace,
    is_drill: bool,
    /// `None` for a backup of files.
    load: Option<LoadPhase>,
    /// The user, group and mode of the directory. Without them, it gets those of its image.
    owner: Option<[u32; 3]>,
}

impl ScratchUse {
    pub(super) fn of(place: &Place, labels: &VolumeLabels, is_drill: bool) -> Option<Self> {
        let load = (!labels.dump.is_empty()).then_some(LoadPhase::Pending);
        let numbers: Vec<u32> = labels.owner.split('.').map_while(|number| number.parse().ok()).collect();
        // An imported dump records none.
        let present = || place.path.metadata().ok().map(|top| [top.uid(), top.gid(), top.mode() & 0o7777]);
        let recorded = numbers.try_into().ok();
        let owner = if place.is_named() {
            // A server takes over its directory at the first start. An app with SQLite may depend on a `chown` by someone else.
            present().or(recorded).filter(|[user, ..]| labels.dump == "sqlite" && *user != 0)
        } else {
            recorded.or_else(present)
        };
        (is_drill || load.is_some()).then(|| Self { namespace: place.volume.namespace.clone(), is_drill, load, owner })
    }
}

impl Restore {
    pub(super) fn is_dump(&self) -> bool {
        self.load_phase().is_some()
    }

    fn load_phase(&self) -> Option<LoadPhase> {
        self.scratch.as_ref()?.load
    }

    fn advance_load(&mut self, phase: LoadPhase, journal: &Journal) -> Result<(), String> {
        self.scratch.iter_mut().for_each(|scratch| scratch.load = Some(phase));
        journal.save(self)
    }

    /// Ends the work for a scratch task before it fills the disk of the live one.
    pub(super) async fn while_space_lasts<T>(&self, work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
        let Some(scratch) = &self.scratch else { return work.await };
        let is_short = |space: Space| space.problem().is_some() || (scratch.is_drill && space.is_scarce_after(0));
        let shortage = async {
            while !is_short(Space::of(&self.staging)) {
                tokio::time::sleep(SPACE_INTERVAL).await;
            }
        };
        tokio::select! {
            result = work => result,
            () = shortage => Err(format!("the disk of {} is nearly full", self.staging.display())),
        }
    }
}

/// The directory that a scratch task of `namespace` gets from an operation. That of a dump starts empty.
///
/// # Errors
/// If the operation has none for that namespace, or it cannot be created.
pub fn scratch_directory(data_dir: &Path, operation: &str, namespace: &Namespace) -> Result<PathBuf, String> {
    super::check_id(operation)?;
    let journal = Journal::new(data_dir, operation);
    let restore = journal.load::<Restore>()?.filter(|restore| restore.scratch.as_ref().is_some_and(|own| own.namespace == *namespace));
    let mut restore = restore.ok_or("the operation of this scratch task has ended")?;
    let content = restore.new_content();
    if restore.load_phase() == Some(LoadPhase::Pending) {
        files::remove(&restore.staging)?;
        files::create_private_dir(&restore.staging)?;
        files::create_private_dir(&restore.download_dir())?;
        if let Some([user, group, mode]) = restore.scratch.as_ref().and_then(|scratch| scratch.owner) {
            files::create_private_dir(&content)?;
            chown(&content, Some(user), Some(group)).map_err(failed("set the owner of", &content))?;
            fs::set_permissions(&content, fs::Permissions::from_mode(mode)).map_err(failed("set the mode of", &content))?;
        }
        restore.advance_load(LoadPhase::Mounted, &journal)?;
    }
    Ok(content)
}

pub(super) async fn save(
    repository: &Repository,
    place: Place,
    mut labels: VolumeLabels,
    (command, step): (&StepCommand, &StepBackup),
    run: &RunCommand,
    control: &Control,
) -> Result<StepResult, String> {
    let (usage, top) = blocking(move || Ok((place.usage()?, place.path.metadata().map_err(failed("inspect", &place.path))?))).await?;
    if !top.is_dir() {
        return Err("a dump needs a volume that is a directory".to_owned());
    }
    labels.bytes = usage.bytes;
    labels.owner = format!("{}.{}.{}", top.uid(), top.gid(), top.mode() & 0o7777);
    let dump = Invocation { network_of: step.network_of.clone(), ..command.into() };
    let (summary, warning) = match (store_output(repository, &labels, dump, run, control).await, &step.salvage) {
        (Err(error), Some(salvage)) if error.has_exited => {
            let labels = VolumeLabels { consistency: PARTIAL_DUMP.to_owned(), set: None, ..labels };
            return Err(save_rest(repository, &labels, salvage, run, control).await + &error.message);
        }
        (stored, _) => stored?,
    };
    let (id, host) = (&summary.snapshot, &labels.node_name);
    let marked =
        if labels.consistency == UPGRADE_DUMP { repository.offer_dump(id, host).await } else { repository.confirm_dump(id, host).await };
    marked.map_err(|error| error.to_string())?;
    Ok(StepResult { bytes: usage.bytes, snapshot: summary.snapshot, bytes_added: summary.bytes_added, warning, ..StepResult::default() })
}

/// Saves what is not damaged. Returns what to say of that before the dump's error, since the backup has failed all the same.
async fn save_rest(repository: &Repository, labels: &VolumeLabels, salvage: &StepCommand, run: &RunCommand, control: &Control) -> String {
    let saved = async {
        let (summary, left_out) = store_output(repository, labels, salvage.into(), run, control).await?;
        repository.offer_dump(&summary.snapshot, &labels.node_name).await.map_err(|error| error.to_string())?;
        Ok::<_, CommandError>((summary.snapshot, left_out))
    };
    match saved.await {
        Ok((id, left_out)) => {
            let id = short(&id);
            format!("the database is damaged: {left_out}. The rest is saved as the partial dump {id}, which needs -backup {id}. Before, ")
        }
        // It has found no damaged object, so the dump's own error says it all.
        Err(error) if error.has_exited => String::new(),
        Err(error) => format!("no partial dump is saved: {}. Before, ", error.message),
    }
}

/// Saves a command's output as an unconfirmed dump. Returns the command's warnings too.
async fn store_output(
    repository: &Repository,
    labels: &VolumeLabels,
    invocation: Invocation,
    run: &RunCommand,
    control: &Control,
) -> Result<(Summary, String), CommandError> {
    let (sender, output) = oneshot::channel();
    let store = async {
        let Ok(output) = output.await else { return Ok(None) };
        let Some(pipe) = unless_empty(output).await.map_err(|error| format!("read the dump: {error}"))? else { return Ok(None) };
        Ok(Some(repository.save_dump(pipe, labels, &control.progress()).await.map_err(|error| error.to_string())?))
    };
    let (saved, Findings { warning, .. }) =
        tokio::try_join!(store, run(Invocation { pipe: Some(CommandPipe::Output(sender)), ..invocation }))?;
    Ok((saved.ok_or_else(|| "the dump command wrote nothing to its standard output".to_owned())?, warning))
}

async fn unless_empty(output: pipe::Receiver) -> std::io::Result<Option<OwnedFd>> {
    output.readable().await?;
    (rustix::io::ioctl_fionread(&output)? > 0).then(|| output.into_blocking_fd()).transpose()
}

/// The `Load` step.
pub(super) async fn load(
    repository: &Repository,
    journal: Journal,
    [load, check]: [Option<&StepCommand>; 2],
    run: &RunCommand,
    control: &Control,
) -> Result<Findings, String> {
    let opened = journal.clone();
    let mut restore = blocking(move || begin_load(&opened)).await?;
    let commands = async {
        let mut found = Vec::new();
        if restore.phase == Phase::Prepared {
            let load = load.ok_or("the backup is a dump, but there is no load command")?;
            found.push(match restore.snapshot.as_str() {
                "" => run(load.into()).await?,
                snapshot => feed(repository, snapshot, load, run).await?,
            });
        }
        if let Some(check) = check {
            found.push(run(check.into()).await?);
        }
        let warnings: Vec<&str> = found.iter().map(|own| own.warning.as_str()).filter(|warning| !warning.is_empty()).collect();
        Ok(Findings { warning: warnings.join("; "), ..found.into_iter().next().unwrap_or_default() })
    };
    let found = control.cancellable(restore.while_space_lasts(commands)).await?;
    blocking(move || {
        if restore.is_dump() && files::measure(&restore.new_content())?.files == 0 {
            return Err("the load command left the volume empty: the task keeps its data at another path".to_owned());
        }
        files::sync_disk(&restore.staging)?;
        restore.phase = Phase::Staged;
        journal.save(&restore).map(|()| found)
    })
    .await
}

fn begin_load(journal: &Journal) -> Result<Restore, String> {
    let mut restore = journal.load::<Restore>()?.ok_or("no restore is prepared")?;
    if restore.phase == Phase::Prepared {
        if restore.load_phase() != Some(LoadPhase::Mounted) {
            return Err("the load was interrupted by a restart of the agent".to_owned());
        }
        restore.advance_load(LoadPhase::Begun, journal)?;
    }
    Ok(restore)
}

/// Either side's failure usually fails the other, so both are reported, unless restic's is only the result of the command's.
async fn feed(repository: &Repository, snapshot: &str, command: &StepCommand, run: &RunCommand) -> Result<Findings, String> {
    let (sender, input) = oneshot::channel::<pipe::Sender>();
    let write = async {
        let Ok(input) = input.await else { return Ok(()) };
        let pipe = input.into_blocking_fd().map_err(|error| Error { kind: ErrorKind::Other, message: error.to_string() })?;
        repository.read_dump(snapshot, pipe).await
    };
    let unread = |error: Error| format!("the dump was not read to its end: {error}");
    match tokio::join!(run(Invocation { pipe: Some(CommandPipe::Input(sender)), ..command.into() }), write) {
        // An archive that is newer than the dump has taken its place.
        (Ok(found), _) if found.reached.is_some() && !found.is_from_backup => Ok(found),
        (Err(first), Err(second)) if second.kind == ErrorKind::Unread => Err(first.message),
        (Err(first), Err(second)) => Err(format!("{}; {}", first.message, unread(second))),
        (loaded, written) => written.map_err(unread).and(loaded.map_err(String::from)),
    }
}
