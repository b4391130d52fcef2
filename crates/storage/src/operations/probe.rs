//! Finds what would keep a backup from holding a task's data.

use super::{VolumeOperations, blocking, files};
use floe_api::rpc::{StepCommand, StepVolume, StepVolumeKind};

impl VolumeOperations {
    /// The `Probe` step. Returns its warning.
    pub(super) async fn probe(&self, volume: &StepVolume, command: Option<&StepCommand>) -> Result<String, String> {
        if let Some(command) = command {
            return Ok((self.context.run_command)(command.into()).await?.warning);
        }
        // Mounting a CSI volume takes too long for this. Its backup still warns.
        if volume.kind == StepVolumeKind::Csi {
            return Ok(String::new());
        }
        let place = self.place("", volume).await?;
        if blocking(move || Ok(place.is_empty())).await? { self.bypass_warning(volume).await } else { Ok(String::new()) }
    }

    /// For an empty volume, says so if a task that mounts it writes to a `VOLUME` of its image instead. The path is then likely mistyped.
    pub(super) async fn bypass_warning(&self, volume: &StepVolume) -> Result<String, String> {
        let (tasks, volume) = ((self.context.tasks_of)(volume.clone()).await, volume.to_string());
        blocking(move || {
            for (task, process) in tasks {
                for (path, directory) in process.image_volumes().map_err(|error| floe_errors::chain(&error))? {
                    // An image may declare a file as a volume.
                    if files::has_data(&directory).unwrap_or(false) {
                        return Ok(format!(
                            "{volume} is empty, while task {task:?} has data in its image's VOLUME {path:?}, which has no backup and is lost \
                             with the allocation: mount a volume with a new name there"
                        ));
                    }
                }
            }
            Ok(String::new())
        })
        .await
    }
}
