//! A three-way merge of a project's files into a volume. The volume's record has what was copied last, and travels with its backups.
//!
//! | the project's file | the volume's file | result |
//! |---|---|---|
//! | as recorded | any | untouched |
//! | new or changed | as recorded, or missing | replaced |
//! | new or changed | written by the app | kept and reported |
//! | removed | as recorded | moved to `removed/`, since another checkout may just lack it |
//!
//! A merge that is interrupted can be repeated: a file that already has the new content counts as copied.

use super::entry::{DIRECTORY, Entry};
use floe_errors::IfExists;
use floe_images::PortableImage;
use floe_model::container::compose::{FILES_ROOT, is_subpath};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, Permissions},
    io::{self, BufReader, Read},
    os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink},
    path::Path,
};

const RECORD: &str = ".floe-files.json";
const STAGING: &str = ".floe-new";
const REMOVED: &str = "removed";
const MAX_RECORD_BYTES: u64 = 128 << 20;
/// The files of a directory with one of these belong together: PostgreSQL, MySQL, MongoDB, Redis.
const DATABASE_MARKERS: [&str; 4] = ["PG_VERSION", "ibdata1", "WiredTiger", "appendonly.aof.manifest"];
/// So do an SQLite database and the files with these endings.
const SQLITE_SUFFIXES: [&str; 3] = ["-wal", "-shm", "-journal"];

#[derive(Default, Serialize, Deserialize)]
struct FilesRecord {
    /// The image that each subpath has completely.
    images: BTreeMap<String, String>,
    /// The content and mode that were copied to each path of the volume.
    files: BTreeMap<String, (String, u32)>,
}

/// A locked volume, and the part of it that a task mounts.
pub(super) struct Volume {
    root: File,
    subpath: String,
    record: FilesRecord,
}

fn read_json<T: Default + serde::de::DeserializeOwned>(dir: &File, name: &str) -> io::Result<T> {
    let Some(file) = Entry::at(dir, name)?.open().if_exists()? else { return Ok(T::default()) };
    Ok(serde_json::from_reader(BufReader::new(file.take(MAX_RECORD_BYTES)))?)
}

fn is_within(path: &str, dir: &str) -> bool {
    Path::new(path).starts_with(dir)
}

/// The directories above `path`, outermost first, and the path itself.
fn lineage(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').filter_map(|(end, _)| path.get(..end)).chain([path])
}

impl Volume {
    /// Creates the volume if it is missing.
    pub(super) fn lock(path: &Path, subpath: String) -> io::Result<Self> {
        floe_os::create_private_dir(path.parent().unwrap_or(path))?;
        match fs::create_dir(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => created.and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o755)))?,
        }
        let root = File::open(path)?;
        root.lock()?;
        let record = read_json(&root, RECORD)
            .map_err(|error| io::Error::other(format!("read {RECORD}: {error}; without it, all files count as the app's")))?;
        Ok(Self { root, subpath, record })
    }

    pub(super) fn has(&self, image: &str) -> bool {
        self.record.images.get(&self.subpath).is_some_and(|own| own == image)
    }

    fn exists(&self, path: &str) -> io::Result<bool> {
        Entry::find(&self.root, path)?.map_or(Ok(false), |entry| Ok(entry.metadata()?.is_some()))
    }

    fn create_dirs(&self, path: &str) -> io::Result<()> {
        lineage(path).try_for_each(|dir| match Entry::find(&self.root, dir)? {
            Some(entry) if entry.metadata()?.is_none() => entry.create_dir(0o755),
            _ => Ok(()),
        })
    }

    /// Creates the mounted directory if it is missing. While root owns it, `owner` gets it and the copied files.
    pub(super) fn hand_over(&self, (uid, gid): (u32, u32)) -> io::Result<()> {
        let is_own = !self.exists(&self.subpath)? || is_within(&self.subpath, FILES_ROOT);
        self.create_dirs(&self.subpath)?;
        let of_root = |path: &str| match Entry::find(&self.root, path)? {
            Some(entry) if entry.metadata()?.is_some_and(|found| found.uid() == 0) => io::Result::Ok(Some(entry)),
            _ => Ok(None),
        };
        if uid == 0 || !is_own || of_root(&self.subpath)?.is_none() {
            return Ok(());
        }
        let mut paths = self.record.files.keys().rev().filter(|path| is_within(path, &self.subpath)).chain([&self.subpath]);
        paths.try_for_each(|path| of_root(path)?.map_or(Ok(()), |entry| lchown(&entry.path, Some(uid), Some(gid))))
    }

    /// Applies the files in `layer`, which is the unpacked `image`. Returns the kept and the removed ones, by their paths after the subpath.
    pub(super) fn merge(&mut self, layer: &Path, image: &str) -> io::Result<[Vec<String>; 2]> {
        let layer = File::open(layer)?;
        let mut changed = self.list(&layer)?;
        let mut removed: Vec<String> =
            self.record.files.keys().filter(|path| is_within(path, &self.subpath) && !changed.contains_key(*path)).cloned().collect();
        let excluded: Vec<String> = read_json(&layer, PortableImage::EXCLUDED_LIST)?;
        removed.retain(|path| !excluded.iter().any(|rest| is_within(path, &format!("{}/{rest}", self.subpath))));
        changed.retain(|path, new| self.record.files.get(path) != Some(new));
        let in_database = self.in_databases(changed.keys().chain(&removed))?;
        if !changed.is_empty() || !removed.is_empty() {
            self.record.images.retain(|other, _| !is_within(other, &self.subpath) && !is_within(&self.subpath, other));
        }
        let mut changed: Vec<_> = changed.into_iter().collect();
        // A database's marker comes last, or an interrupted first copy would never be completed.
        changed.sort_by_key(|(path, _)| {
            DATABASE_MARKERS.iter().any(|name| Path::new(path).ends_with(name)).then_some(std::cmp::Reverse(path.len()))
        });
        let staging = Entry::at(&self.root, STAGING)?;
        floe_os::remove_dir_all(&staging.path)?;
        staging.create_dir(0o700)?;
        let (staged, mut kept) = (staging.open()?, Vec::new());
        for (number, (path, (_, mode))) in
            changed.iter().enumerate().filter(|(_, (path, (content, _)))| content != DIRECTORY && !in_database.contains(path))
        {
            copy(&Entry::at(&layer, &format!("{FILES_ROOT}{}", self.rest(path)))?, &Entry::at(&staged, &number.to_string())?, *mode)?;
        }
        // After a power cut, a file without its content would count as the app's.
        nix::unistd::syncfs(&self.root)?;
        let (time, mut moved) = (floe_os::unix_nanos(), Vec::new());
        for path in removed.iter().filter(|path| !in_database.contains(*path)) {
            moved.extend(self.remove(path, time)?.then(|| self.rest(path).to_owned()));
        }
        self.subpath.rsplit_once('/').map_or(Ok(()), |(above, _)| self.create_dirs(above))?;
        for (number, (path, new)) in changed.into_iter().enumerate() {
            if !in_database.contains(&path) && self.replace(&path, &new, &Entry::at(&staged, &number.to_string())?)? {
                self.record.files.insert(path, new);
            } else {
                kept.push(self.rest(&path).to_owned());
            }
        }
        self.record.images.extend(kept.is_empty().then(|| (self.subpath.clone(), image.to_owned())));
        floe_os::remove_dir_all(&staging.path)?;
        nix::unistd::syncfs(&self.root)?;
        let record = Entry::at(&self.root, RECORD)?;
        floe_os::write_atomic(&record.path, &serde_json::to_vec(&self.record)?, 0o600, floe_os::Durability::SyncFileAndDir)?;
        Ok([kept, moved])
    }

    fn rest<'a>(&self, path: &'a str) -> &'a str {
        path.strip_prefix(&self.subpath).unwrap_or(path)
    }

    /// The content and mode of the layer's entries, by their paths in the volume.
    fn list(&self, layer: &File) -> io::Result<BTreeMap<String, (String, u32)>> {
        let (mut all, mut pending) = (BTreeMap::new(), vec![String::new()]);
        while let Some(rest) = pending.pop() {
            let entry = Entry::at(layer, &format!("{FILES_ROOT}{rest}"))?;
            let (content, found) =
                entry.content()?.zip(entry.metadata()?).ok_or_else(|| io::Error::other("it is not an image of files"))?;
            for child in found.is_dir().then(|| fs::read_dir(&entry.path)).transpose()?.into_iter().flatten() {
                pending.push(format!("{rest}/{}", child?.file_name().display()));
            }
            all.insert(format!("{}{rest}", self.subpath), (content, found.mode() & 0o1777));
        }
        Ok(all)
    }

    /// Those of `paths` that belong to a database in the volume. Files from another copy would damage it.
    fn in_databases<'a>(&self, paths: impl Iterator<Item = &'a String>) -> io::Result<BTreeSet<String>> {
        let any = |paths: Vec<String>| {
            paths.iter().try_fold(false, |found, path| match self.exists(path) {
                Err(error) if error.kind() == io::ErrorKind::InvalidFilename => Ok(found),
                exists => exists.map(|exists| exists || found),
            })
        };
        let (mut found, mut dirs) = (BTreeSet::new(), BTreeMap::<&str, bool>::new());
        for path in paths {
            for dir in lineage(path).filter(|dir| !dirs.contains_key(dir)).collect::<Vec<_>>() {
                dirs.insert(dir, any(DATABASE_MARKERS.map(|name| format!("{dir}/{name}")).into())?);
            }
            let other = |suffix: &str| {
                path.strip_suffix(suffix).filter(|main| is_subpath(main)).map_or_else(|| format!("{path}{suffix}"), str::to_owned)
            };
            if lineage(path).any(|dir| dirs.get(dir) == Some(&true)) || any(SQLITE_SUFFIXES.map(other).into())? {
                found.insert(path.clone());
            }
        }
        Ok(found)
    }

    fn remove(&mut self, path: &str, time: i64) -> io::Result<bool> {
        let Some(((content, _), entry)) = self.record.files.remove(path).zip(Entry::find(&self.root, path)?) else { return Ok(false) };
        // A directory stays, because a task may have mounted it.
        if content == DIRECTORY || entry.content()? != Some(content) {
            return Ok(false);
        }
        let aside = format!("{REMOVED}/{time}/{path}");
        aside.rsplit_once('/').map_or(Ok(()), |(above, _)| self.create_dirs(above))?;
        let aside = Entry::at(&self.root, &aside)?;
        fs::rename(&entry.path, &aside.path).map(|()| true)
    }

    /// Returns false if the app has written something else there.
    fn replace(&self, path: &str, (content, mode): &(String, u32), staged: &Entry) -> io::Result<bool> {
        let Some(entry) = Entry::find(&self.root, path)? else { return Ok(false) };
        let recorded = self.record.files.get(path);
        let like = entry.metadata()?.map_or_else(|| entry.parent.metadata(), Ok)?;
        match entry.content()? {
            Some(found) if found == *content => {
                if recorded.is_some_and(|(_, old)| old != mode) && !like.is_symlink() {
                    entry.open()?.set_permissions(Permissions::from_mode(*mode))?;
                }
                return Ok(true);
            }
            Some(found) if found == DIRECTORY => match fs::remove_dir(&entry.path) {
                Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => return Ok(false),
                removed => removed?,
            },
            Some(found) if recorded.is_none_or(|(old, _)| *old != found) => return Ok(false),
            Some(_) if content == DIRECTORY => fs::remove_file(&entry.path)?,
            _ => {}
        }
        if content == DIRECTORY {
            return entry.create_dir(*mode).map(|()| true);
        }
        lchown(&staged.path, Some(like.uid()), Some(like.gid()))?;
        fs::rename(&staged.path, &entry.path).map(|()| true)
    }
}

fn copy(from: &Entry, to: &Entry, mode: u32) -> io::Result<()> {
    if from.path.is_symlink() {
        return symlink(fs::read_link(&from.path)?, &to.path);
    }
    let mut file = File::create_new(&to.path)?;
    io::copy(&mut from.open()?, &mut file)?;
    file.set_permissions(Permissions::from_mode(mode))
}
