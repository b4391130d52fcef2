//! Copies the request log from Caddy's spool in memory to the disk, so that no response waits for the disk. Everything here blocks.
//!
//! A copy is named after the time of its file's first line, which no rotation changes, and its length says how far it has come. So
//! nothing else has to be remembered across restarts.

use super::log_files::{self, LogFile, open_all};
use floe_catalog::caddy::request_log::{FILE, KEPT_DAYS, ROTATED_FILES, ROTATED_PREFIX};
use std::{
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind, Write},
    os::unix::fs::{DirBuilderExt, FileExt, MetadataExt},
    path::{Path, PathBuf},
    time::Duration,
};

const KEPT_TIME: Duration = Duration::from_secs(KEPT_DAYS * 24 * 3600);
/// Caddy begins each line with its time.
const FIRST_FIELD: &[u8] = b"{\"ts\":";

#[derive(Clone)]
pub(super) struct Spool {
    pub(super) directory: PathBuf,
    pub(super) copies: PathBuf,
    /// Caddy's own directory, which has the files from before the spool.
    pub(super) earlier: PathBuf,
}

impl Spool {
    /// `None` while the file is empty.
    fn copy_of(&self, spooled: &LogFile) -> io::Result<Option<PathBuf>> {
        let mut start = [0; 32];
        let length = spooled.file.read_at(&mut start, 0)?;
        let rest = start.get(..length).and_then(|start| start.strip_prefix(FIRST_FIELD)).unwrap_or_default();
        let time: String = rest.iter().map(|byte| char::from(*byte)).take_while(|c| c.is_ascii_digit() || *c == '.').collect();
        Ok((!time.is_empty() && time.len() < rest.len()).then(|| self.copies.join(format!("{ROTATED_PREFIX}{time}.log"))))
    }

    /// Appends the new lines to the copies, and deletes the old ones.
    pub(super) fn keep(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.copies)?;
        let mut spooled = Vec::new();
        for mut file in open_all(&self.directory)? {
            let Some(path) = self.copy_of(&file)? else { continue };
            let mut copy = File::options().create(true).append(true).open(&path)?;
            file.offset = copy.metadata()?.len();
            if file.offset < file.length {
                copy.write_all(&file.read_lines()?)?;
            }
            spooled.push(path);
        }
        prune(&self.copies, &spooled)?;
        prune(&self.earlier, &[])
    }

    /// Opens all files, newest first, and a spooled one in place of its copy.
    pub(super) fn open_all(&self) -> io::Result<Vec<LogFile>> {
        let existing = |directory: &Path| match log_files::open_all(directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            files => files,
        };
        let (mut all, mut copies) = (existing(&self.directory)?, existing(&self.copies)?);
        for spooled in &all {
            let inode = self.copy_of(spooled)?.and_then(|path| fs::metadata(path).ok()).map(|metadata| metadata.ino());
            copies.retain(|copy| Some(copy.inode) != inode);
        }
        all.extend(copies.into_iter().chain(existing(&self.earlier)?));
        Ok(all)
    }
}

/// Applies Caddy's limits to the files that it no longer sees. One that is still spooled would only be copied again.
fn prune(directory: &Path, spooled: &[PathBuf]) -> io::Result<()> {
    let mut entries = fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
    entries.retain(|entry| entry.file_name().to_str().is_some_and(|name| name == FILE || name.starts_with(ROTATED_PREFIX)));
    entries.sort_by_key(fs::DirEntry::file_name);
    for (newer, entry) in entries.iter().rev().enumerate() {
        let is_old = entry.metadata()?.modified()?.elapsed().is_ok_and(|age| age > KEPT_TIME);
        if (is_old || newer > ROTATED_FILES) && !spooled.contains(&entry.path()) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;
    use floe_api::rpc::RequestLogQuery;
    use std::time::SystemTime;

    #[test]
    fn each_line_is_listed_once_through_rotations_and_reboots_until_it_is_old() {
        let dir = tempfile::tempdir().unwrap();
        let spool = Spool { directory: dir.path().join("spool"), copies: dir.path().join("copies"), earlier: dir.path().to_owned() };
        fs::create_dir(&spool.directory).unwrap();
        let append = |directory: &Path, number: u64| {
            let mut file = File::options().create(true).append(true).open(directory.join(FILE)).unwrap();
            writeln!(file, "{{\"ts\":{number}.5,\"size\":{number},\"site\":\"default a.test web\"}}").unwrap();
        };
        let all = RequestLogQuery { namespace: "default".into(), services: vec!["web".to_owned()], limit: 9, ..Default::default() };
        let listed = || Vec::from_iter(log_files::search(spool.open_all().unwrap(), &all).unwrap().requests.iter().map(|own| own.bytes));
        append(&spool.earlier, 1);
        append(&spool.directory, 2);
        assert_eq!(listed(), [1, 2]);
        spool.keep().unwrap();
        append(&spool.directory, 3);
        fs::rename(spool.directory.join(FILE), spool.directory.join("requests-a.log")).unwrap();
        append(&spool.directory, 4);
        assert_eq!(listed(), [1, 2, 3, 4]);
        spool.keep().unwrap();

        fs::remove_dir_all(&spool.directory).unwrap();
        fs::create_dir(&spool.directory).unwrap();
        append(&spool.directory, 5);
        spool.keep().unwrap();
        assert_eq!(listed(), [1, 2, 3, 4, 5]);
        for old in [spool.earlier.join(FILE), spool.copies.join("requests-2.5.log")] {
            File::open(old).unwrap().set_modified(SystemTime::now() - 2 * KEPT_TIME).unwrap();
        }
        spool.keep().unwrap();
        assert_eq!(listed(), [4, 5]);
    }
}
