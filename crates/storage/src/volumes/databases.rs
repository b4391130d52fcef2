//! Recognizes the files of databases in a volume. These functions block, and follow no symbolic link.

use crate::disk::measure::{WalkEntry, walk};
use floe_errors::IfExists;
use floe_model::backup_policy::Database;
use floe_restic::STAGING_PREFIX;
use nix::{errno::Errno, fcntl::OFlag, sys::stat::Mode};
use std::{
    collections::{BTreeMap, VecDeque},
    ffi::OsStr,
    fs::{self, File},
    io::{self, Read},
    ops::{Bound, ControlFlow, RangeBounds},
    os::fd::{AsRawFd, OwnedFd},
    path::{Path, PathBuf},
    time::SystemTime,
};

/// How deep a server's directory is looked for. The official PostgreSQL has it in `18/docker`, and a Compose project adds two levels.
const MAX_SERVER_DEPTH: usize = 4;
/// The same among a container's own files. Debian's PostgreSQL is in `/var/lib/postgresql/17/main`.
const MAX_CONTAINER_DEPTH: usize = 6;
/// How many entries of each directory are read for that, and how many directories. The search precedes the start of a task.
const MAX_SEARCHED_ENTRIES: usize = 512;
const MAX_SEARCHED_DIRECTORIES: usize = 256;
const SQLITE_HEADER: &[u8; 16] = b"SQLite format 3\0";
/// The files that belong to an SQLite database have its name, and one of these endings.
const SQLITE_SUFFIXES: [&str; 2] = ["-wal", "-journal"];
/// The endings by which the preset finds a database below the top directory.
const SQLITE_EXTENSIONS: [&str; 4] = ["db", "db3", "sqlite", "sqlite3"];

/// A kind of database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Engine {
    Postgres,
    Mysql,
    Mongodb,
    Redis,
    Sqlite,
    /// LevelDB, RocksDB or LMDB, which lock their files in a way that works between containers.
    KeyValue,
}

/// The engines whose files fill a directory: the entries that it has, and those that mark it as a backup tool's copy.
const DIRECTORIES: [(Engine, &[&str], &[&str]); 7] = [
    (Engine::Postgres, &["PG_VERSION", "pg_wal"], &["backup_label"]),
    (Engine::Mysql, &["ibdata1", "mysql"], &["xtrabackup_checkpoints", "mariadb_backup_checkpoints"]),
    (Engine::Mongodb, &["WiredTiger", "mongod.lock"], &[]),
    (Engine::Redis, &["appendonly.aof.manifest"], &[]),
    (Engine::Redis, &["appendonly.aof"], &[]),
    (Engine::KeyValue, &["CURRENT", "LOCK"], &[]),
    (Engine::KeyValue, &["data.mdb", "lock.mdb"], &[]),
];

fn engine_of(directory: &Path) -> Option<Engine> {
    let has = |name: &&str| directory.join(name).symlink_metadata().is_ok();
    DIRECTORIES.iter().find(|(_, own, of_copy)| own.iter().all(has) && !of_copy.iter().any(has)).map(|(engine, ..)| *engine)
}

/// A dump or a restore keeps its copies in such a directory.
pub(crate) fn is_staging(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(STAGING_PREFIX.as_bytes())
}

/// The data directory of a database server near the top of the volume.
///
/// # Errors
/// If a directory cannot be read. A volume that does not exist has none.
pub fn server_directory(root: &Path) -> io::Result<Option<PathBuf>> {
    server_directory_within(root, MAX_SERVER_DEPTH)
}

/// The directory of a database server that the task has made outside its mounts and its image's volumes, as after a mistyped mount path.
///
/// # Errors
/// If the disk cannot be read.
pub fn database_in_container(scratch: &Path) -> Result<Option<String>, String> {
    let Some(changes) = floe_runtime::changed_files(scratch).map_err(|error| floe_errors::chain(&error))? else { return Ok(None) };
    let root = PathBuf::from(format!("/proc/self/fd/{}", changes.as_raw_fd()));
    let found = server_directory_within(&root, MAX_CONTAINER_DEPTH).map_err(|error| format!("search the container's files: {error}"))?;
    let Some(path) = found.and_then(|found| Some(Path::new("/").join(found.strip_prefix(&root).ok()?))) else { return Ok(None) };
    let volumes = floe_runtime::image_volume_dirs(scratch).map_err(|error| floe_errors::chain(&error))?;
    Ok(volumes.iter().all(|(volume, _)| !path.starts_with(volume)).then(|| path.display().to_string()))
}

fn server_directory_within(root: &Path, max_depth: usize) -> io::Result<Option<PathBuf>> {
    let mut pending = VecDeque::from_iter(root.is_dir().then(|| (root.to_owned(), 0)));
    for _ in 0..MAX_SEARCHED_DIRECTORIES {
        let Some((directory, depth)) = pending.pop_front() else { break };
        if engine_of(&directory).is_some_and(|engine| engine != Engine::KeyValue) {
            return Ok(Some(directory));
        }
        let entries = if depth < max_depth { fs::read_dir(&directory).if_exists()? } else { None };
        for entry in entries.into_iter().flatten().take(MAX_SEARCHED_ENTRIES) {
            let entry = entry?;
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) && !is_staging(&entry.file_name()) {
                pending.push_back((entry.path(), depth + 1));
            }
        }
    }
    Ok(None)
}

/// A range of times.
pub(crate) type Times = (Bound<SystemTime>, Bound<SystemTime>);

/// The databases of a volume that were last written in some range of times.
#[derive(Debug, Default)]
pub(crate) struct Written {
    /// By the path in the volume, which is a file for SQLite and a directory otherwise.
    pub(crate) databases: BTreeMap<PathBuf, Engine>,
    /// Whether the volume has a file outside those directories, other than a hidden one such as a shell's history.
    has_other_files: bool,
}

impl Written {
    /// Searches the whole volume.
    pub(crate) fn at(root: &Path, times: Times) -> io::Result<Self> {
        let mut search = Search { times, engines: BTreeMap::new(), current: None, found: Self::default() };
        if !root.is_dir() {
            return Ok(search.found);
        }
        let mut result = Ok(());
        let is_whole = walk(root, |entry| {
            result = search.visit(&entry);
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if !is_whole {
            tracing::warn!(path = %root.display(), "a part of a volume has too many directories to search it for databases");
        }
        search.found.has_other_files |= !is_whole || search.engines.keys().any(|path| !search.found.databases.contains_key(path));
        result.map(|()| search.found)
    }

    /// Whether a dump by this preset has all of these databases, and everything else in the volume.
    pub(crate) fn fits(&self, preset: Database) -> bool {
        let is_found = |path: &Path| {
            path.iter().count() == 1 || path.extension().is_some_and(|ending| SQLITE_EXTENSIONS.iter().any(|known| ending == *known))
        };
        let engine = match preset {
            Database::Sqlite => return self.databases.iter().all(|(path, engine)| *engine == Engine::Sqlite && is_found(path)),
            Database::Postgres => Engine::Postgres,
            Database::Mariadb | Database::Mysql => Engine::Mysql,
            _ => return false,
        };
        !self.has_other_files && self.databases.values().eq([&engine])
    }
}

struct Search {
    times: Times,
    /// The directories of databases so far. The walk visits all entries of a directory together, and before those of its subdirectories.
    engines: BTreeMap<PathBuf, Engine>,
    /// The directory that the walk is in, and the database that it belongs to.
    current: Option<(PathBuf, Option<(PathBuf, Engine)>)>,
    found: Written,
}

impl Search {
    fn visit(&mut self, entry: &WalkEntry<'_>) -> io::Result<()> {
        if !entry.metadata.is_file() || entry.dir.iter().any(is_staging) {
            return Ok(());
        }
        let is_written = self.times.contains(&entry.metadata.modified()?);
        if let Some((path, engine)) = self.database_of(entry) {
            self.found.databases.extend(is_written.then_some((path, engine)));
            return Ok(());
        }
        self.found.has_other_files |= !entry.name.as_encoded_bytes().starts_with(b".");
        let name = entry.name.to_str().and_then(|name| SQLITE_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix)));
        let name = name.map_or(entry.name, OsStr::new);
        if is_written && is_sqlite(entry.dir_fd, name)? {
            self.found.databases.insert(entry.dir.join(name), Engine::Sqlite);
        }
        Ok(())
    }

    /// The database whose directory has the entry, at any depth.
    fn database_of(&mut self, entry: &WalkEntry<'_>) -> Option<(PathBuf, Engine)> {
        if self.current.as_ref().is_none_or(|(directory, _)| directory != entry.dir) {
            let above = entry.dir.ancestors().find_map(|path| Some((path.to_owned(), *self.engines.get(path)?)));
            let own = || Some((entry.dir.to_owned(), engine_of(Path::new(&format!("/proc/self/fd/{}", entry.dir_fd.as_raw_fd())))?));
            let database = above.or_else(own);
            self.engines.extend(database.clone());
            self.current = Some((entry.dir.to_owned(), database));
        }
        self.current.as_ref()?.1.clone()
    }
}

/// A task may replace the file meanwhile, also by a link or a pipe.
fn is_sqlite(directory: &OwnedFd, name: &OsStr) -> io::Result<bool> {
    let flags = OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
    let file = match nix::fcntl::openat(directory, name, flags, Mode::empty()) {
        Err(Errno::ENOENT | Errno::ELOOP | Errno::ENXIO) => return Ok(false),
        opened => File::from(opened?),
    };
    let mut header = Vec::new();
    Ok(file.metadata()?.is_file() && file.take(SQLITE_HEADER.len() as u64).read_to_end(&mut header).map(|_| header == SQLITE_HEADER)?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::time::Duration;

    /// A volume with these files. One with `sqlite` in its name is a database, and one with `old` was last written long ago.
    fn volume(files: &str) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for name in files.split_whitespace() {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, if name.contains("sqlite") && !name.ends_with("-wal") { SQLITE_HEADER.as_slice() } else { b"text" }).unwrap();
            if name.contains("old") && !name.ends_with("-wal") {
                File::open(path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
            }
        }
        root
    }

    #[test]
    fn a_server_is_found_near_the_top_but_not_a_copy_of_one() {
        for (files, expected) in [
            ("PG_VERSION pg_wal/1", true),
            ("18/docker/PG_VERSION 18/docker/pg_wal/1", true),
            ("db/ibdata1 db/mysql/user.frm", true),
            ("appendonlydir/appendonly.aof.manifest", true),
            ("base/PG_VERSION base/pg_wal/1 base/backup_label", false),
            (".floe-staging-1/PG_VERSION .floe-staging-1/pg_wal/1", false),
            ("uploads/PG_VERSION app.sqlite queue/CURRENT queue/LOCK", false),
        ] {
            assert_eq!(server_directory(volume(files).path()).unwrap().is_some(), expected, "{files}");
        }
        assert!(server_directory(&volume("").path().join("missing")).unwrap().is_none());
    }

    #[test]
    fn a_dump_fits_only_if_it_has_the_whole_volume() {
        use Database::{Mariadb, Postgres, Sqlite};
        for (files, written, preset) in [
            ("a.jpg old.sqlite .floe-staging-sqlite/copy.sqlite", "", None),
            ("a.jpg sqlite.data deep/b.sqlite3", "deep/b.sqlite3 sqlite.data", Some(Sqlite)),
            ("old.sqlite old.sqlite-wal", "old.sqlite", Some(Sqlite)),
            ("deep/sqlite.data", "deep/sqlite.data", None),
            ("a.sqlite queue/CURRENT queue/LOCK", "a.sqlite queue", None),
            (".psql_history pg/PG_VERSION pg/pg_wal/1 pg/base/1/PG_VERSION", "pg", Some(Postgres)),
            ("key.pem pg/PG_VERSION pg/pg_wal/1", "pg", None),
            ("pg/PG_VERSION pg/pg_wal/1 old/PG_VERSION old/pg_wal/1", "pg", None),
            ("db/ibdata1 db/mysql/user.frm", "db", Some(Mariadb)),
        ] {
            let found = Written::at(volume(files).path(), (Bound::Included(SystemTime::now() - Duration::from_secs(60)), Bound::Unbounded))
                .unwrap();
            assert_eq!(found.databases.keys().map(|path| path.to_str().unwrap()).collect::<Vec<_>>().join(" "), written, "{files}");
            let fitting = [Postgres, Mariadb, Sqlite].into_iter().find(|preset| !written.is_empty() && found.fits(*preset));
            assert_eq!(fitting, preset, "{files}");
        }
    }
}
