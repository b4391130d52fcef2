//! A repository and the commands that run on it.

mod call;
mod dumps;

use crate::{
    BackupState, Progress, STAGING_PREFIX, VOLUME_ENTRY, VolumeLabels,
    error::{Error, ErrorKind},
    labels::{INCOMPLETE_KEY, PRELIMINARY_TAG},
    launch::View,
    location::{Settings, Store},
    process,
    secrets::Environment,
};
use bytes::Bytes;
use call::{Call, Outcome};
use floe_model::Timestamp;
use serde::Deserialize;
use std::{
    collections::BTreeSet,
    fmt,
    path::{Path, PathBuf},
    time::Duration,
};

/// The limit for the list of snapshots, which has about 1 KiB for each.
const MAX_LIST_BYTES: usize = 256 << 20;
/// How many snapshots one run of `forget` names, to stay below the kernel's limit for arguments.
const FORGET_BATCH: usize = 1_000;
const MIN_VERSION: Version = Version(0, 14, 0);
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);

/// Takes restic's arguments, and returns its output.
type StandIn = fn(Vec<String>) -> std::pin::Pin<Box<dyn Future<Output = Result<String, String>> + Send>>;

/// A restic repository.
#[allow(unpredictable_function_pointer_comparisons, reason = "a stand-in is only compared with its copies")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repository {
    settings: Settings,
    store: Store,
    work_dir: PathBuf,
    launcher: Option<PathBuf>,
    stand_in: Option<StandIn>,
}

/// An entry of the repository's list.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Snapshot {
    /// Its full ID.
    pub id: String,
    /// When it began.
    pub time: Timestamp,
    /// The host that it was made for.
    #[serde(default)]
    pub hostname: String,
    /// Its tags.
    #[serde(default)]
    pub tags: Vec<String>,
}

/// What the repository holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// The snapshots that can be read, oldest first.
    pub snapshots: Vec<Snapshot>,
    /// The short IDs of the others, of which nothing more is known.
    pub unreadable: BTreeSet<String>,
}

/// A backup of something other than a volume.
#[derive(Clone, Debug)]
pub struct Backup<'a> {
    /// What to save.
    pub source: Source<'a>,
    /// The snapshot's host.
    pub host: &'a str,
    /// Its tags, without commas or quotes.
    pub tags: &'a [String],
}

/// The data of a [`Backup`].
#[derive(Clone, Debug)]
pub enum Source<'a> {
    /// A directory that no task can write. Its content is the snapshot's root. A file counts as unchanged if its size and mtime are.
    Directory(&'a Path),
    /// One file.
    Stdin {
        /// Its name in the snapshot.
        name: &'a str,
        /// Its content.
        data: Bytes,
    },
}

/// The result of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The snapshot's ID. restic 0.14 reports only its first eight digits.
    pub snapshot: String,
    /// The size of its files.
    pub bytes: u64,
    /// The new data, before compression.
    pub bytes_added: u64,
}

/// A version of restic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(u32, u32, u32);

impl Version {
    fn parse(output: &str) -> Option<Self> {
        let mut numbers = output.strip_prefix("restic ")?.split(['.', ' ', '-']).map(|part| part.parse().ok());
        Some(Self(numbers.next()??, numbers.next()??, numbers.next()??))
    }

    /// Whether it can restore files with their holes.
    pub fn restores_sparse_files(self) -> bool {
        self >= Self(0, 15, 0)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

/// The version of the restic on `PATH`. It is an error if there is none, or if it is too old.
pub async fn version() -> Result<Version, Error> {
    let unusable = |reason: &dyn fmt::Display| Error::new(ErrorKind::MissingProgram, format!("restic cannot be used: {reason}"));
    let mut command = process::command(process::find_program("restic")?);
    let output = tokio::time::timeout(VERSION_TIMEOUT, command.arg("version").kill_on_drop(true).output()).await;
    let output = output.map_err(|error| unusable(&error))?.map_err(|error| unusable(&error))?;
    match Version::parse(&String::from_utf8_lossy(&output.stdout)) {
        Some(version) if version >= MIN_VERSION => Ok(version),
        Some(version) => Err(unusable(&format!("it is version {version}; install {MIN_VERSION} or later"))),
        None => Err(unusable(&"`restic version` prints no version")),
    }
}

impl Repository {
    /// Validates the settings, without reading files. `work_dir` is created when it is needed, and holds restic's cache.
    pub fn new(settings: Settings, work_dir: &Path) -> Result<Self, String> {
        Ok(Self { store: Store::of(&settings)?, settings, work_dir: work_dir.to_owned(), launcher: None, stand_in: None })
    }

    /// Starts restic through a program that runs [`launch`](crate::launch). Volumes need this, and only then does restic end with the agent.
    #[must_use]
    pub fn with_launcher(self, program: PathBuf) -> Self {
        Self { launcher: Some(program), ..self }
    }

    /// Calls a function instead of restic, for the simulation.
    #[must_use]
    pub fn with_stand_in(self, stand_in: StandIn) -> Self {
        Self { stand_in: Some(stand_in), ..self }
    }

    /// Where the repository is. This contains no secrets.
    pub fn location(&self) -> &str {
        &self.settings.repository
    }

    /// Creates the repository, unless it exists.
    pub async fn init(&self) -> Result<(), Error> {
        let outcome = self.run(&Call::new(["init"])).await?;
        if outcome.errors.contains("already exists") || outcome.errors.contains("already initialized") { Ok(()) } else { outcome.check() }
    }

    /// The snapshots that can be read, oldest first.
    pub async fn snapshots(&self) -> Result<Vec<Snapshot>, Error> {
        Ok(self.listing().await?.snapshots)
    }

    /// All snapshots.
    pub async fn listing(&self) -> Result<Listing, Error> {
        self.list(None).await
    }

    /// The snapshot with this ID or ID prefix.
    pub async fn snapshot(&self, id: &str) -> Result<Snapshot, Error> {
        self.list(Some(checked_id(id)?)).await?.snapshots.pop().ok_or_else(|| no_such_snapshot(id))
    }

    async fn list(&self, id: Option<&str>) -> Result<Listing, Error> {
        let args = ["snapshots", "--json", "--no-lock"].into_iter().chain(id);
        let outcome = self.run(&Call { max_stdout_bytes: Some(MAX_LIST_BYTES), ..Call::new(args) }).await?;
        outcome.check()?;
        // restic skips snapshots that it cannot download, and still succeeds.
        if matches!(outcome.failure.kind, ErrorKind::Unreachable | ErrorKind::Denied) {
            return Err(outcome.failure);
        }
        let list: Option<Vec<Snapshot>> = serde_json::from_slice(&outcome.stdout)
            .map_err(|error| Error::new(ErrorKind::Other, format!("restic printed an invalid list of snapshots: {error}")))?;
        let mut list = list.unwrap_or_default();
        list.sort_by_key(|snapshot| snapshot.time);
        Ok(Listing { snapshots: list, unreadable: outcome.errors.skipped_snapshots })
    }

    /// Removes snapshots. Their data stays until [`Self::prune`].
    pub async fn forget(&self, ids: &[String]) -> Result<(), Error> {
        for batch in ids.chunks(FORGET_BATCH) {
            let ids = batch.iter().map(|id| checked_id(id)).collect::<Result<Vec<_>, _>>()?;
            let outcome = self.run(&Call::new(["forget"].into_iter().chain(ids))).await?;
            outcome.check()?;
            // Some versions succeed although the store refused a deletion.
            if outcome.errors.contains("unable to remove") {
                return Err(outcome.failure);
            }
        }
        Ok(())
    }

    /// Deletes the data that no snapshot uses.
    pub async fn prune(&self) -> Result<(), Error> {
        self.run(&Call::new(["prune"])).await?.check()
    }

    /// Verifies the repository's structure, and reads this share of its data.
    pub async fn check(&self, read_percent: u8) -> Result<(), Error> {
        let subset = format!("--read-data-subset={}%", read_percent.min(100));
        self.run(&Call::new(["check"].into_iter().chain((read_percent > 0).then_some(subset.as_str())))).await?.check()
    }

    /// Removes stale locks: those older than 30 minutes, and those of ended processes on this machine.
    pub async fn unlock(&self) -> Result<(), Error> {
        self.run_once(&Call::new(["unlock"])).await?.check()
    }

    /// Reads one file of a snapshot. It is an error if the file is larger than `max_bytes`.
    pub async fn dump(&self, id: &str, path: &str, max_bytes: usize) -> Result<Vec<u8>, Error> {
        let call = Call { max_stdout_bytes: Some(max_bytes), ..Call::new(["dump", "--no-lock", "--", checked_id(id)?, path]) };
        let outcome = self.run(&call).await?;
        outcome.check().map(|()| outcome.stdout)
    }

    /// Saves a snapshot.
    pub async fn backup(&self, backup: &Backup<'_>, progress: Progress<'_>) -> Result<Summary, Error> {
        let mut call = Call { progress, ..backup_call(backup.host, backup.tags) };
        match &backup.source {
            Source::Directory(directory) => {
                call.args.extend(["--ignore-inode".into(), ".".into()]);
                call.directory = Some(*directory);
            }
            Source::Stdin { name, data } => {
                call.args.extend(["--stdin".into(), format!("--stdin-filename={name}").into()]);
                call.input = Some(data.clone());
            }
        }
        self.run(&call).await?.summary()
    }

    /// Saves the directory or file at `path`, which tasks may be writing, as [`VOLUME_ENTRY`]. Mounts below it are left out. If files
    /// cannot be read, the snapshot is marked as incomplete and the call fails.
    pub async fn backup_volume(
        &self,
        path: &Path,
        (labels, state): (&VolumeLabels, BackupState),
        progress: Progress<'_>,
    ) -> Result<Summary, Error> {
        let mut tags = crate::labels::tags_of(labels);
        tags.extend((state == BackupState::Preliminary).then(|| PRELIMINARY_TAG.to_owned()));
        let view =
            View { source: path.to_owned(), is_writable: false, root: self.view_root(), directory: crate::labels::directory_of(labels) };
        let mut call = Call { progress, view: Some(view), ..backup_call(&labels.node_name, &tags) };
        call.args.extend([format!("--exclude={STAGING_PREFIX}*").into(), VOLUME_ENTRY.into()]);
        let outcome = self.run(&call).await?;
        match (outcome.summary(), outcome.summary) {
            (Err(mut error), Some(Summary { snapshot, .. })) if state == BackupState::Complete => {
                error.message = self.disown(labels, &snapshot, error.message).await;
                Err(error)
            }
            (result, _) => result,
        }
    }

    /// Marks a volume's snapshot as incomplete, so that it is not offered for restores. Returns `reason`, which also says if that has failed.
    pub async fn disown(&self, labels: &VolumeLabels, snapshot: &str, reason: String) -> String {
        let tags = [crate::labels::tags_of(labels), vec![format!("{INCOMPLETE_KEY}={snapshot}")]].concat();
        let source = Source::Stdin { name: "error.txt", data: reason.clone().into() };
        match self.backup(&Backup { source, host: &labels.node_name, tags: &tags }, &|_, _| {}).await {
            Ok(_) => reason,
            Err(cause) => format!("{reason}; do not restore snapshot {snapshot}, which could not be marked as incomplete: {cause}"),
        }
    }

    /// Restores a snapshot into a directory. With restic 0.14, there is no progress and sparse files are expanded.
    pub async fn restore(&self, id: &str, target: &Path, progress: Progress<'_>) -> Result<(), Error> {
        self.restore_into(id, target, None, progress).await
    }

    /// Restores a volume's snapshot as [`VOLUME_ENTRY`] in a directory, without following any link in it.
    pub async fn restore_volume(&self, id: &str, directory: &Path, progress: Progress<'_>) -> Result<(), Error> {
        let view = View { source: directory.to_owned(), is_writable: true, root: self.view_root(), directory: PathBuf::new() };
        self.restore_into(id, Path::new(VOLUME_ENTRY), Some(view), progress).await
    }

    async fn restore_into(&self, id: &str, target: &Path, view: Option<View>, progress: Progress<'_>) -> Result<(), Error> {
        // Without a lock, a full or read-only repository can still be restored from.
        let mut call = Call { progress, view, ..Call::new(["restore", "--json", "--no-lock", checked_id(id)?, "--target"]) };
        call.args.push(target.into());
        if version().await?.restores_sparse_files() {
            call.args.push("--sparse".into());
        }
        let outcome = self.run(&call).await?;
        if outcome.errors.failed_files > 0 { Err(outcome.failure) } else { outcome.check() }
    }

    /// Runs restic, and once more if a stale lock may have been in its way.
    async fn run(&self, call: &Call<'_>) -> Result<Outcome, Error> {
        let outcome = self.run_once(call).await?;
        if outcome.check().is_err_and(|error| error.kind == ErrorKind::Locked) && self.unlock().await.is_ok() {
            return self.run_once(call).await;
        }
        Ok(outcome)
    }

    fn view_root(&self) -> PathBuf {
        self.work_dir.join("volumes")
    }

    /// Finds restic, reads the secret files and creates the work directory.
    async fn prepare(&self) -> Result<(PathBuf, Environment), Error> {
        let this = self.clone();
        let prepared = tokio::task::spawn_blocking(move || {
            let program = process::find_program("restic")?;
            if matches!(this.store, Store::Sftp(_)) {
                process::find_program("ssh")?;
            }
            let environment = Environment::read(&this.settings, &this.store)?;
            let created = floe_os::create_private_dir(this.view_root());
            created.map_err(|error| Error::new(ErrorKind::Other, format!("create {}: {error}", this.work_dir.display())))?;
            Ok((program, environment))
        });
        prepared.await.map_err(|error| Error::new(ErrorKind::Other, format!("prepare restic: {error}")))?
    }
}

fn backup_call(host: &str, tags: &[String]) -> Call<'static> {
    let mut call = Call::new(["backup", "--json", "--host", host]);
    call.args.extend(tags.iter().map(|tag| format!("--tag={tag}").into()));
    call
}

fn no_such_snapshot(id: &str) -> Error {
    Error::new(ErrorKind::NoSuchSnapshot, format!("the backup repository has no backup {id:?}"))
}

/// Refuses anything that restic would take for an option, a path or `latest`.
fn checked_id(id: &str) -> Result<&str, Error> {
    if !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_hexdigit()) { Ok(id) } else { Err(no_such_snapshot(id)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_parsed() {
        assert_eq!(Version::parse("restic 0.14.0 compiled with go1.19.8 on linux/amd64"), Some(MIN_VERSION));
        assert_eq!(Version::parse("restic 0.18.1-dev (compiled manually)"), Some(Version(0, 18, 1)));
        assert_eq!(Version::parse("usage"), None);
    }
}
