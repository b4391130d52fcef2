//! The streams over which the target of a volume move reads its source.

use super::StepVolume;
use serde::{Deserialize, Serialize};

/// The target of a move reads its source through a server; `NODE/OPERATION/READ` is appended to the path, with a [`VolumeRead`] as `READ`.
/// The request and response bodies carry the two directions of one session. The status is 409 while the source cannot be reached, and 422
/// if it refuses.
pub const VOLUME_COPY: &str = "/rpc/v1/node/volume-copy/";
/// A server reads a volume of the called node; a [`ReadVolume`] in JSON is appended to the path. The bodies are as for [`VOLUME_COPY`].
pub const VOLUME_COPY_HERE: &str = "/rpc/v1/node/volume-copy-of/";

/// The program that the source runs for a session. The target cannot pass it arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeRead {
    /// Lists the files and sends changed blocks, while tasks may write.
    CompareLive,
    /// The same, after the tasks have stopped.
    CompareFinal,
    /// rsync.
    Copy,
    /// rsync's dry run.
    Verify,
}

/// A request to read a volume; see [`VOLUME_COPY_HERE`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadVolume {
    /// The volume, which the server takes from the operation.
    pub volume: StepVolume,
    /// What to run.
    pub read: VolumeRead,
}
