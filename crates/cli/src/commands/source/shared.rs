//! Finds the files of a directory that its Nix job files import, and that are not jobs themselves.

use super::{SourceFile, read_file};
use crate::{args::VariableArgs, files::has_extension};
use anyhow::bail;
use floe_jobspec::FileRole;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

const FLAKE: &str = "flake.nix";

/// How to treat a file in a directory of jobs.
pub(crate) enum Role {
    Jobs,
    /// Not a job file, for this reason.
    Skipped(String),
}

/// The references between the files of one directory.
pub(crate) struct SharedFiles {
    /// For each name that a Nix file refers to, the name of one such file.
    users: BTreeMap<String, String>,
    /// The text of each skipped file, by name.
    skipped: BTreeMap<String, String>,
}

impl SharedFiles {
    pub(crate) fn scan(files: &[PathBuf]) -> Self {
        let mut users = BTreeMap::new();
        // A flake refers to job files in order to deploy them, which does not make them shared.
        for file in files.iter().filter(|file| has_extension(file, &["nix"]) && !file.ends_with(FLAKE)) {
            // An unreadable file is reported when it is read as a job.
            let Ok(text) = read_file(file) else { continue };
            let user = file_name(file);
            for name in floe_jobspec::referenced_files(&text).into_iter().filter(|name| *name != user) {
                users.entry(name).or_insert_with(|| user.clone());
            }
        }
        Self { users, skipped: BTreeMap::new() }
    }

    /// A file is skipped only if another one refers to it, so that a job file with a mistake is still reported.
    pub(crate) fn role(&mut self, path: &Path) -> anyhow::Result<Role> {
        let name = file_name(path);
        let reason = match self.users.get(&name) {
            _ if name == FLAKE => "it is a flake".to_owned(),
            Some(user) => format!("{user} uses it"),
            None => return Ok(Role::Jobs),
        };
        let file = SourceFile::read(path, false, &VariableArgs::default())?;
        match file.with_input(floe_jobspec::file_role)? {
            FileRole::Jobs => Ok(Role::Jobs),
            FileRole::Shared => {
                self.skipped.insert(name, file.text);
                Ok(Role::Skipped(reason))
            }
            FileRole::Ambiguous => bail!(
                "{reason}, but it also looks like a set of jobs: write job.NAME if they are to run, or else move the file to a subdirectory"
            ),
        }
    }

    /// The name of a skipped file that seems to define the job `id`.
    pub(crate) fn skipped_file_defining(&self, id: &str) -> Option<&str> {
        self.skipped.iter().find(|(_, text)| floe_jobspec::may_define_job(text, id)).map(|(name, _)| name.as_str())
    }
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
