//! Decides which volume holds a mounted path of the project.
//!
//! In a release, nested paths share the volume of the outermost one. A volume that exists keeps its paths, so that changing a mount moves no data.

use crate::{
    Entry,
    mount::{Mount, Origin},
    project::{Content, Project, label},
};
use floe_model::{container::compose::FILES_ROOT, upload::IMAGE_REGISTRY};

/// A file or directory that is pushed as an image, and that nodes merge into a volume.
#[derive(Clone, PartialEq, Eq)]
pub struct FileCopy {
    /// Relative to the project's directory, which is the empty path.
    pub path: String,
    /// The `NAME:TAG` that the job expects in the cluster.
    pub pushed_name: String,
    /// The paths in it that are left out.
    pub excluded: Vec<String>,
}

impl FileCopy {
    /// The image in the job, before it is pinned.
    pub fn reference(&self) -> String {
        format!("{IMAGE_REGISTRY}/{}", self.pushed_name)
    }
}

/// Where a path of the project is kept.
pub(crate) struct Location {
    pub(crate) volume: String,
    /// Whether files can be copied into it.
    pub(crate) has_record: bool,
    pub(crate) subpath: String,
    pub(crate) exists: bool,
}

/// Removes `.`, inner `..` and repeated slashes.
pub(crate) fn normalize(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/').filter(|part| !["", "."].contains(part)) {
        if part == ".." && parts.last().is_some_and(|last| !["..", "~"].contains(last)) {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    format!("{}{}", if path.starts_with('/') { "/" } else { "" }, parts.join("/"))
}

pub(crate) fn join(directory: &str, rest: &str) -> String {
    [directory, rest].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
}

/// The rest of a normalized path that is `directory` or in it.
pub(crate) fn below<'a>(path: &'a str, directory: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(directory)?;
    let rest = if directory.is_empty() || rest.is_empty() { rest } else { rest.strip_prefix('/')? };
    Some(rest).filter(|rest| !matches!(rest.split('/').next(), Some(".." | "~")))
}

impl Project<'_> {
    /// The mounts of the project's own paths, in all services.
    pub(crate) fn path_mounts(&self) -> impl Iterator<Item = (&str, &Mount)> {
        let all = self.services.values().flat_map(|outline| &outline.mounts);
        all.filter_map(|mount| if let Origin::Project(path) = &mount.origin { Some((path.as_str(), mount)) } else { None })
    }

    /// The mounts of `path`, and of the paths above and below it.
    pub(crate) fn overlapping(&self, path: &str) -> impl Iterator<Item = (&str, &Mount)> {
        self.path_mounts().filter(move |(other, _)| below(path, other).or(below(other, path)).is_some())
    }

    /// A `dir` volume is the directory itself. A `path` volume has it beside the record of the copied files.
    pub(crate) fn volume_names(&self, path: &str) -> [String; 2] {
        let keep = |c: char| if c.is_ascii_alphanumeric() || "_.-".contains(c) { c.to_string() } else { format!("-{:x}", u32::from(c)) };
        let name: String = path.replace("..", "parent").replace('~', "home").replace('/', ".").chars().map(keep).collect();
        ["path", "dir"].map(|kind| format!("{}_{kind}.{name}", self.name))
    }

    pub(crate) fn locate(&self, path: &str) -> Location {
        let above = [path].into_iter().chain(path.rmatch_indices('/').filter_map(|(end, _)| path.get(..end))).chain([""]);
        let candidates =
            |root: &str, rest: &str| {
                let [with_record, plain] = self.volume_names(root);
                [(with_record, join(FILES_ROOT, rest), true), (plain, rest.to_owned(), false)].map(|(volume, subpath, has_record)| {
                    Location { has_record, exists: self.input.facts.volumes.contains(&volume), volume, subpath }
                })
            };
        let roots: Vec<(&str, &str)> = above.filter_map(|root| Some((root, below(path, root)?))).collect();
        let existing = roots.iter().flat_map(|(root, rest)| candidates(root, rest)).find(|location| location.exists);
        if !self.input.options.copies_files {
            // Unless a release has made a volume, the name follows from the path alone, so it is the same without a cluster.
            let [_, plain] = candidates(path, "");
            return existing.filter(|location| location.has_record).unwrap_or(plain);
        }
        if let Some(existing) = existing {
            return existing;
        }
        let (root, rest) = roots.into_iter().rfind(|(root, _)| self.path_mounts().any(|(other, _)| other == *root)).unwrap_or((path, ""));
        let [with_record, _] = candidates(root, rest);
        with_record
    }

    pub(crate) fn has_files(&self, path: &str) -> bool {
        match self.input.files.read(path) {
            Ok(Entry::Missing) => false,
            Ok(Entry::Directory(names)) => !names.is_empty(),
            _ => true,
        }
    }

    /// `None` if the path is excluded.
    pub(crate) fn copy_of(&self, path: &str) -> Option<FileCopy> {
        let mut excluded = self.extension.exclude.clone();
        excluded.push(format!("{}.secrets", self.name));
        // A mount of the whole project must not store its secrets unencrypted.
        if path.is_empty() {
            excluded.extend(
                self.secrets.values().filter_map(|secret| if let Content::File(file) = secret { Some(normalize(file)) } else { None }),
            );
        }
        // The usual way to use the image's packages below a mounted source directory.
        for mounts in self.services.values().map(|outline| &outline.mounts) {
            for cover in
                mounts.iter().filter(|mount| mount.target.ends_with("/node_modules") && !matches!(mount.origin, Origin::Project(_)))
            {
                let hidden = |mount: &Mount| {
                    if let Origin::Project(own) = &mount.origin { Some(join(own, below(&cover.target, &mount.target)?)) } else { None }
                };
                excluded.extend(mounts.iter().filter_map(hidden));
            }
        }
        let name = format!("{}/{path}", self.name);
        let hash = name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
        excluded.iter().all(|other| below(path, other).is_none()).then(|| FileCopy {
            path: path.to_owned(),
            pushed_name: format!("files:{}-{hash:08x}", label(&name)),
            excluded: excluded.iter().filter_map(|other| below(other, path)).map(str::to_owned).collect(),
        })
    }
}
