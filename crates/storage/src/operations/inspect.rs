//! The `Inspect` step, and the check that no database was written during a copy.

use super::{VolumeOperations, blocking, files::failed};
use crate::volumes::databases::{Engine, Times, Written};
use floe_api::rpc::{Guarded, Method, StepBackup, StepCommand, StepVolume};
use floe_model::backup_policy::{Consistency, Database};
use std::{
    ops::Bound::{Excluded, Included, Unbounded},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

/// A database that nothing has written for this long counts as a plain file, such as an upload, and stops no task.
const IDLE_TIME: Duration = Duration::from_secs(24 * 3600);
/// A file's time comes from a coarse clock, and some file systems round it.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(2);

async fn written(path: PathBuf, guarded: Guarded, times: Times) -> Result<Written, String> {
    let mut found = blocking(move || Written::at(&path, times).map_err(failed("search", &path))).await?;
    found.databases.retain(|_, engine| guarded == Guarded::All || *engine == Engine::Sqlite);
    Ok(found)
}

impl VolumeOperations {
    pub(super) async fn inspect(
        &self,
        operation: &str,
        volume: &StepVolume,
        guarded: Guarded,
        presets: &[(Database, StepCommand)],
    ) -> Result<Method, String> {
        let found =
            written(self.place(operation, volume).await?.path, guarded, (Included(SystemTime::now() - IDLE_TIME), Unbounded)).await?;
        if found.databases.is_empty() {
            return Ok(Method::Live);
        }
        for (preset, probe) in presets.iter().filter(|(preset, _)| found.fits(*preset)) {
            // A task without the preset's tools or login gets the other method. The probe's output may quote the task's, so it is not logged.
            if (self.context.run_command)(probe.into()).await.is_ok_and(|found| found.warning.is_empty()) {
                return Ok(Method::Dump(*preset));
            }
        }
        Ok(Method::Instant)
    }
}

/// Fails if a database was written during a copy that began at `start`: one that `Inspect` had not found in use, or one whose writer has
/// not been stopped. The next backup's inspection finds the first kind.
pub(super) async fn check_unwritten(path: &Path, step: &StepBackup, start: SystemTime) -> Result<(), String> {
    if step.guarded == Guarded::Nothing {
        return Ok(());
    }
    // Tasks write as they stop, just before the final pass. A file with a time in the future must not fail each of those.
    let times = match step.consistency == Consistency::Stop.as_str() {
        true => (Excluded(start), Included(SystemTime::now())),
        false => (Included(start - CLOCK_TOLERANCE), Unbounded),
    };
    match written(path.to_owned(), step.guarded, times).await?.databases.keys().next() {
        Some(database) => Err(format!(
            "the database in {:?} was written while it was copied, so the copy may be damaged: run the backup again",
            Path::new(".").join(database)
        )),
        None => Ok(()),
    }
}
