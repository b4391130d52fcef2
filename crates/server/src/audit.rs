//! The audit log file: one JSON object per line, written and rotated by a dedicated thread.

use floe_os::Work;
use serde_json::{Value, json};
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
};

/// Maximum number of records waiting to be written. Further records are counted as lost.
const QUEUE_CAPACITY: usize = 4_096;

/// Location and retention of the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditConfig {
    /// The current file. Older ones have `.1`, `.2` and so on appended.
    pub path: PathBuf,
    /// The size at which the file is rotated.
    pub max_bytes: u64,
    /// How many files are kept, including the current one.
    pub max_files: u32,
}

/// Handle to the audit log. The writer thread exits when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct AuditLog {
    queue: mpsc::SyncSender<Value>,
    lost: Arc<AtomicU64>,
}

impl AuditLog {
    /// Opens the file and starts the writer thread.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub fn open(config: AuditConfig) -> io::Result<Self> {
        if let Some(directory) = config.path.parent() {
            floe_os::create_private_dir(directory)?;
        }
        config.open()?;
        let ((queue, records), lost) = (mpsc::sync_channel(QUEUE_CAPACITY), Arc::<AtomicU64>::default());
        let counter = lost.clone();
        std::thread::Builder::new()
            .name("floe-audit".to_owned())
            .spawn(move || Work::Essential("audit log").supervise_call(|| config.write_all(&records, &counter)))?;
        Ok(Self { queue, lost })
    }

    pub(crate) fn record(&self, record: Value) {
        if self.queue.try_send(record).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl AuditConfig {
    fn open(&self) -> io::Result<File> {
        OpenOptions::new().append(true).create(true).mode(0o600).open(&self.path)
    }

    fn write_all(&self, records: &mpsc::Receiver<Value>, lost: &AtomicU64) {
        let mut is_failing = false;
        for record in records {
            let missed = lost.swap(0, Ordering::Relaxed);
            let notice = if missed > 0 { format!("{}\n", json!({"lost": missed})) } else { String::new() };
            let result = self.append(&format!("{notice}{record}\n"));
            if let Err(error) = &result {
                lost.fetch_add(missed + 1, Ordering::Relaxed);
                if !is_failing {
                    tracing::error!(%error, path = %self.path.display(), "failed to write the audit log; records are being lost");
                }
            }
            is_failing = result.is_err();
        }
    }

    /// Opens the file for each record, so that it may be moved or deleted at any time.
    fn append(&self, text: &str) -> io::Result<()> {
        let mut file = self.open()?;
        let mut length = file.metadata()?.len();
        if length >= self.max_bytes {
            self.rotate()?;
            (file, length) = (self.open()?, 0);
        }
        // Truncate after a failed write, because a partial line would corrupt the next record.
        file.write_all(text.as_bytes()).inspect_err(|_| drop(file.set_len(length)))
    }

    fn rotate(&self) -> io::Result<()> {
        let path_for_age = |age: u32| if age == 0 { self.path.clone() } else { self.path.with_added_extension(age.to_string()) };
        for age in (1..self.max_files).rev().filter(|age| path_for_age(age - 1).exists()) {
            fs::rename(path_for_age(age - 1), path_for_age(age))?;
        }
        if self.max_files > 1 { Ok(()) } else { fs::remove_file(&self.path) }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn files_rotate_and_lost_records_are_counted() {
        let directory = tempfile::tempdir().unwrap();
        let config = AuditConfig { path: directory.path().join("new/audit.log"), max_bytes: 1, max_files: 2 };
        let lost = AtomicU64::new(0);
        let write = |numbers: &[u8]| {
            let (queue, records) = mpsc::channel();
            numbers.iter().for_each(|number| queue.send(json!(number)).unwrap());
            drop(queue);
            config.write_all(&records, &lost);
        };
        let read = |name: &str| fs::read_to_string(config.path.with_file_name(name)).ok();
        write(&[1, 2]);
        fs::create_dir(directory.path().join("new")).unwrap();
        write(&[3]);
        assert_eq!(read("audit.log").unwrap(), "{\"lost\":2}\n3\n");
        write(&[4, 5]);
        assert_eq!(["audit.log", "audit.log.1", "audit.log.2"].map(read), [Some("5\n".to_owned()), Some("4\n".to_owned()), None]);
    }
}
