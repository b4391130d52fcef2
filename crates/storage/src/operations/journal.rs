//! Durable records of what an operation has created on this node: `<data>/volume_operations/<operation>.<kind>`, in JSON.

use super::files::{self, failed};
use floe_errors::IfExists;
use floe_os::Durability;
use floe_restic::STAGING_PREFIX;
use serde::{Serialize, de::DeserializeOwned};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// A kind of record. Agents of later versions must be able to read it.
pub(super) trait Record: Serialize + DeserializeOwned {
    const KIND: &'static str;
}

/// The records of one operation.
#[derive(Clone, Debug)]
pub(super) struct Journal {
    directory: PathBuf,
    operation: String,
}

impl Journal {
    pub(super) fn new(data_dir: &Path, operation: &str) -> Self {
        Self { directory: data_dir.join("volume_operations"), operation: operation.to_owned() }
    }

    /// The journal of another operation.
    pub(super) fn of(&self, operation: &str) -> Self {
        Self { directory: self.directory.clone(), operation: operation.to_owned() }
    }

    /// All operations' records of one kind.
    pub(super) fn all<R: Record>(&self) -> Result<Vec<(Self, R)>, String> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.directory).if_exists().map_err(failed("list", &self.directory))?.into_iter().flatten() {
            let name = entry.map_err(failed("list", &self.directory))?.file_name();
            if let Some(operation) = name.to_str().and_then(|name| name.strip_suffix(R::KIND)?.strip_suffix('.')) {
                found.extend(self.of(operation).load()?.map(|record| (self.of(operation), record)));
            }
        }
        Ok(found)
    }

    /// A private directory on the disk of `data_dir`.
    pub(super) fn directory(&self) -> Result<&Path, String> {
        if !self.directory.exists() {
            floe_os::create_private_dir(&self.directory).map_err(failed("create", &self.directory))?;
            self.directory.parent().map_or(Ok(()), files::sync)?;
        }
        Ok(&self.directory)
    }

    /// The name of what the operation creates beside or in a volume.
    pub(super) fn staging_name(&self) -> String {
        format!("{STAGING_PREFIX}{}", self.operation)
    }

    fn path<R: Record>(&self, suffix: &str) -> PathBuf {
        self.directory.join(format!("{}.{}{suffix}", self.operation, R::KIND))
    }

    pub(super) fn load<R: Record>(&self) -> Result<Option<R>, String> {
        let path = self.path::<R>("");
        let bytes = fs::read(&path).if_exists().map_err(failed("read", &path))?;
        bytes.map(|bytes| serde_json::from_slice(&bytes).map_err(failed("read", &path))).transpose()
    }

    pub(super) fn save<R: Record>(&self, record: &R) -> Result<(), String> {
        let path = self.path::<R>("");
        self.directory()?;
        let bytes = serde_json::to_vec(record).map_err(failed("write", &path))?;
        floe_os::write_atomic_via(&self.path::<R>(".new"), &path, &bytes, 0o666, Durability::SyncFileAndDir).map_err(failed("write", &path))
    }

    pub(super) fn remove<R: Record>(&self) -> Result<(), String> {
        files::remove(&self.path::<R>(".new")).and_then(|()| files::remove(&self.path::<R>("")))
    }
}
