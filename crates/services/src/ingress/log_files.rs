//! Reads the request log that Caddy writes and rotates. Everything here blocks.

use super::proxy::open_file;
use floe_api::{history::RequestLog, rpc::RequestLogQuery};
use floe_catalog::caddy::request_log::{FILE, FILE_MIB, Line, ROTATED_FILES, ROTATED_PREFIX};
use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read, Seek, SeekFrom},
    os::unix::fs::MetadataExt,
    path::Path,
};

/// Caddy writes no larger file.
const MAX_READ_BYTES: u64 = 2 * (FILE_MIB << 20);

/// An open file. It stays the same through a rotation, and its inode is not reused.
pub(super) struct LogFile {
    pub(super) file: File,
    pub(super) inode: u64,
    pub(super) length: u64,
    pub(super) offset: u64,
}

impl LogFile {
    fn open(directory: &Path, name: &str) -> io::Result<Option<Self>> {
        let file = match open_file(directory, name) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let metadata = file.metadata()?;
        Ok(Some(Self { file, inode: metadata.ino(), length: metadata.len(), offset: 0 }))
    }

    /// Reads the whole lines after the offset, and advances it.
    pub(super) fn read_lines(&mut self) -> io::Result<Vec<u8>> {
        // A file that has shrunk was truncated.
        self.offset = if self.offset > self.length { 0 } else { self.offset }.max(self.length.saturating_sub(MAX_READ_BYTES));
        let mut bytes = Vec::with_capacity(usize::try_from(self.length - self.offset).unwrap_or(0));
        self.file.seek(SeekFrom::Start(self.offset))?;
        (&self.file).take(self.length - self.offset).read_to_end(&mut bytes)?;
        bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1));
        self.offset += bytes.len() as u64;
        Ok(bytes)
    }
}

/// Opens the files, newest first.
pub(super) fn open_all(directory: &Path) -> io::Result<Vec<LogFile>> {
    // Opened first, so that a rotation in between lists it twice instead of never.
    let current = LogFile::open(directory, FILE)?;
    let names = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| name.starts_with(ROTATED_PREFIX));
    names.sort();
    let rotated = names.iter().rev().take(2 * ROTATED_FILES).filter_map(|name| LogFile::open(directory, name).transpose());
    let rotated = rotated.collect::<io::Result<Vec<_>>>()?;
    Ok(current.filter(|current| rotated.iter().all(|file| file.inode != current.inode)).into_iter().chain(rotated).collect())
}

/// The requests in some whole lines.
pub(super) fn lines(bytes: &[u8]) -> impl DoubleEndedIterator<Item = Line<'_>> {
    bytes.split(|byte| *byte == b'\n').filter_map(Line::parse)
}

/// Follows the log from its end.
#[derive(Default)]
pub(super) struct Tail(Option<Vec<LogFile>>);

impl Tail {
    /// Passes the lines since the previous call to `visit`, a file at a time. After an error, it starts at the end again.
    pub(super) fn read(&mut self, directory: &Path, mut visit: impl FnMut(&[u8])) -> io::Result<()> {
        let (known, mut files) = (self.0.take(), open_all(directory)?);
        for file in files.iter_mut().rev() {
            let offset_in = |known: &Vec<LogFile>| known.iter().find(|old| old.inode == file.inode).map_or(0, |old| old.offset);
            file.offset = known.as_ref().map_or(file.length, offset_in);
            if file.offset != file.length {
                visit(&file.read_lines()?);
            }
        }
        self.0 = Some(files);
        Ok(())
    }
}

/// Finds the newest matching requests in the files, which are newest first. A cursor is an inode and an offset.
pub(super) fn search(files: Vec<LogFile>, query: &RequestLogQuery) -> io::Result<RequestLog> {
    let (mut log, mut end) = (RequestLog::default(), None);
    for mut file in files {
        let resumed = query.cursor.strip_prefix(&format!("{}-", file.inode)).and_then(|offset| offset.parse().ok());
        file.offset = resumed.unwrap_or(0);
        let (bytes, mut is_last) = (file.read_lines()?, resumed.is_some());
        end.get_or_insert((file.inode, file.offset));
        for line in lines(&bytes).rev() {
            let (site, is_old) = (line.site(), line.outcome().time < query.since);
            is_last |= is_old;
            if !is_old && site.namespace == query.namespace && query.services.contains(&site.service) {
                log.is_truncated = log.requests.len() == query.limit;
                if log.is_truncated {
                    break;
                }
                log.requests.push(line.request());
            }
        }
        if is_last || log.is_truncated {
            break;
        }
    }
    log.requests.reverse();
    let (inode, offset) = end.unwrap_or_default();
    Ok(RequestLog { cursor: format!("{inode}-{offset}"), ..log })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;
    use std::io::Write;

    fn line(number: u64) -> String {
        format!("{{\"ts\":{number},\"size\":{number},\"site\":\"default a.test web\"}}\n")
    }

    fn search(directory: &Path, query: &RequestLogQuery) -> io::Result<RequestLog> {
        super::search(open_all(directory)?, query)
    }

    #[test]
    fn each_line_is_read_once_through_rotations_and_torn_writes() {
        let dir = tempfile::tempdir().unwrap();
        let current = dir.path().join(FILE);
        let append = |text: &str| File::options().create(true).append(true).open(&current).unwrap().write_all(text.as_bytes()).unwrap();
        let rotate = |suffix| fs::rename(&current, dir.path().join(format!("requests-{suffix}.log"))).unwrap();
        let all = RequestLogQuery { namespace: "default".into(), services: vec!["web".to_owned()], limit: 9, ..Default::default() };
        let numbers = |log: &RequestLog| log.requests.iter().map(|request| request.bytes).collect::<Vec<_>>();
        let (mut tail, mut query) = (Tail::default(), all.clone());
        let mut next = || {
            let (mut followed, log) = (Vec::new(), search(dir.path(), &query).unwrap());
            tail.read(dir.path(), |bytes| followed.extend(lines(bytes).map(|line| line.outcome().bytes))).unwrap();
            query.cursor.clone_from(&log.cursor);
            [followed, numbers(&log)]
        };
        append(&line(1));
        assert_eq!(next(), [vec![], vec![1]]);
        append(&(line(2) + "\0\0{\n" + &line(3)[..9]));
        assert_eq!(next(), [[2], [2]]);
        append(&line(3)[9..]);
        rotate(1);
        append(&line(4));
        rotate(2);
        append(&line(5));
        assert_eq!(next(), [[3, 4, 5], [3, 4, 5]]);
        assert!(next().iter().all(Vec::is_empty));

        let last = search(dir.path(), &RequestLogQuery { limit: 2, ..all.clone() }).unwrap();
        assert_eq!((numbers(&last), last.is_truncated), (vec![4, 5], true));
        let since = floe_model::Timestamp(3_000_000_000);
        assert_eq!(numbers(&search(dir.path(), &RequestLogQuery { since, ..all.clone() }).unwrap()), [3, 4, 5]);
        assert!(search(dir.path(), &RequestLogQuery { namespace: "other".into(), ..all.clone() }).unwrap().requests.is_empty());

        fs::remove_file(&current).unwrap();
        std::os::unix::fs::symlink("requests-1.log", &current).unwrap();
        assert!(search(dir.path(), &all).is_err(), "a link is not followed");
    }
}
