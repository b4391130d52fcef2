//! Recognizes an image by the files that it was built from.
//!
//! Without a build cache, as on most CI runners, each build gives a new image, which replaces a service whose files have not changed.
//! A build that lists its inputs therefore gets their hash as its tag, and is skipped while a job runs an image with that tag.

use crate::commands::upload::blob_of;
use anyhow::{Context, bail, ensure};
use floe_compose::Build;
use floe_model::{Job, container::image_setting, upload::UploadRef};
use sha2::{Digest, Sha256};
use std::{
    fs,
    os::unix::{ffi::OsStrExt, fs::PermissionsExt},
    path::{Path, PathBuf},
};

/// The bytes of the hash that are in the tag.
const TAG_BYTES: usize = 16;

/// `NAME:inputs-HASH`, the name of the image that a build gives with today's inputs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InputsName(String);

impl InputsName {
    /// Reads the inputs of a build in `directory`. `bases` are the names of the built images that it uses.
    pub(crate) fn read(build: &Build, directory: &Path, architecture: &str, bases: &[&Self]) -> anyhow::Result<Self> {
        let mut hash = Hash::default();
        hash.add(architecture.as_bytes());
        bases.iter().for_each(|base| hash.add(base.0.as_bytes()));
        for option in &build.options {
            hash.add(option.as_bytes());
            // An argument with a secret value is passed in the environment. The values of `--secret` change no image, as in Docker's cache.
            let value = option.strip_prefix("--build-arg=").and_then(|name| build.environment.get(name));
            hash.add(value.map_or(&[], |value| value.as_bytes()));
        }
        hash.add(&dockerfile(build, directory)?);
        for input in &build.inputs {
            hash.add_tree(&directory.join(&build.context), Path::new(input))?;
        }
        let repository = build.pushed_name.split_once(':').map_or(build.pushed_name.as_str(), |(repository, _)| repository);
        Ok(Self(format!("{repository}:inputs-{}", hex::encode(hash.0.finalize().into_iter().take(TAG_BYTES).collect::<Vec<_>>()))))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// The pinned reference of the first image in `jobs` that has this name.
    ///
    /// Migrations come last. After a `-pull` that failed or was rolled back, a migration alone still has that build's image.
    pub(crate) fn find_in<'a>(&self, jobs: impl IntoIterator<Item = &'a Job>) -> Option<&'a str> {
        let mut jobs: Vec<_> = jobs.into_iter().collect();
        jobs.sort_by_key(|job| job.release.as_ref().is_some_and(|release| release.is_migration));
        let tasks = jobs.into_iter().flat_map(|job| &job.task_groups).flat_map(|group| &group.tasks);
        tasks
            .filter_map(|task| image_setting(task, "image"))
            .find(|image| UploadRef::image(image).is_some_and(|upload| upload.name == self.0 && upload.digest.is_some()))
    }
}

/// Says that a build is skipped, and how to get one.
pub(crate) fn announce_kept(service: &str) {
    crate::output::line(format!("Keeping the image of {service}, because its inputs have not changed; -pull builds it again"));
}

fn dockerfile(build: &Build, directory: &Path) -> anyhow::Result<Vec<u8>> {
    if let Some(text) = &build.dockerfile {
        return Ok(text.clone().into_bytes());
    }
    let stated = build.options.iter().find_map(|option| option.strip_prefix("--file="));
    let file = directory.join(stated.map_or_else(|| Path::new(&build.context).join("Dockerfile"), PathBuf::from));
    fs::read(&file).with_context(|| format!("read {}", shown(&file)))
}

fn shown(path: &Path) -> String {
    path.components().collect::<PathBuf>().display().to_string()
}

#[derive(Default)]
struct Hash(Sha256);

impl Hash {
    /// The length keeps one field from running into the next.
    fn add(&mut self, field: &[u8]) {
        self.0.update((field.len() as u64).to_le_bytes());
        self.0.update(field);
    }

    /// Adds what Git keeps of the files, because times, owners and the other permissions differ between two checkouts.
    fn add_tree(&mut self, context: &Path, input: &Path) -> anyhow::Result<()> {
        let top = context.join(input);
        // A misspelled input would hide each later change of the real one.
        ensure!(top.exists(), "the input {} does not exist", shown(&top));
        let mut pending = vec![(input.to_owned(), top.metadata())];
        while let Some((name, metadata)) = pending.pop() {
            let path = context.join(&name);
            let failed = || format!("read the input {}", shown(&path));
            let metadata = metadata.with_context(failed)?;
            if metadata.is_dir() {
                let names = fs::read_dir(&path).and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
                let mut names: Vec<_> = names.with_context(failed)?;
                names.retain(|child| child != ".git");
                names.sort();
                pending.extend(names.iter().map(|child| (name.join(child), path.join(child).symlink_metadata())));
                continue;
            }
            self.add(name.as_os_str().as_bytes());
            if metadata.is_symlink() {
                self.add(b"link");
                self.add(fs::read_link(&path).with_context(failed)?.as_os_str().as_bytes());
            } else if metadata.is_file() {
                self.add(if metadata.permissions().mode() & 0o100 == 0 { b"file" } else { b"exec" });
                self.add(fs::File::open(&path).and_then(blob_of).with_context(failed)?.digest.as_bytes());
            } else {
                bail!("the input {} is neither a file nor a directory; list the paths beside it", shown(&path));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn checkout() -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir_all(directory.path().join("web/src/.git")).unwrap();
        for file in ["web/Dockerfile", "web/src/main.py", "web/README.md"] {
            fs::write(directory.path().join(file), file).unwrap();
        }
        directory
    }

    fn build() -> Build {
        Build {
            pushed_name: "shop:latest".into(),
            context: "web".into(),
            inputs: vec!["src".into()],
            options: vec!["--build-arg=TOKEN".into()],
            ..Build::default()
        }
    }

    fn name_after(change: impl FnOnce(&Path, &mut Build)) -> anyhow::Result<InputsName> {
        let (directory, mut build) = (checkout(), build());
        change(&directory.path().join("web"), &mut build);
        InputsName::read(&build, directory.path(), "amd64", &[])
    }

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    type Change = fn(&Path, &mut Build);

    #[test]
    fn the_name_changes_with_the_inputs_alone() {
        let first = name_after(|_, _| {}).unwrap();
        assert!(floe_model::upload::is_valid_tag(first.as_str()) && first.as_str().starts_with("shop:inputs-"), "{first:?}");
        let cases: [(&str, bool, Change); 12] = [
            ("another checkout", false, |_, _| {}),
            ("a file that is no input", false, |web, _| fs::write(web.join("README.md"), "new").unwrap()),
            ("Git's files", false, |web, _| fs::write(web.join("src/.git/HEAD"), "new").unwrap()),
            ("another umask", false, |web, _| set_mode(&web.join("src/main.py"), 0o660)),
            ("content", true, |web, _| fs::write(web.join("src/main.py"), "new").unwrap()),
            ("a new file", true, |web, _| fs::write(web.join("src/empty"), "").unwrap()),
            ("a rename", true, |web, _| fs::rename(web.join("src/main.py"), web.join("src/app.py")).unwrap()),
            ("an executable", true, |web, _| set_mode(&web.join("src/main.py"), 0o755)),
            ("a link to a parent", true, |web, _| std::os::unix::fs::symlink("..", web.join("src/up")).unwrap()),
            ("the Dockerfile", true, |web, _| fs::write(web.join("Dockerfile"), "new").unwrap()),
            ("a target", true, |_, build| build.options.push("--target=test".into())),
            ("a secret argument", true, |_, build| drop(build.environment.insert("TOKEN".into(), "new".into()))),
        ];
        for (case, is_new, change) in cases {
            assert_eq!(name_after(change).unwrap() != first, is_new, "{case}");
        }
        assert_ne!(InputsName::read(&build(), checkout().path(), "arm64", &[]).unwrap(), first);
        assert_ne!(InputsName::read(&build(), checkout().path(), "amd64", &[&first]).unwrap(), first);
    }

    #[test]
    fn a_missing_input_is_an_error() {
        let error = name_after(|_, build| build.inputs.push("scr".into())).unwrap_err();
        assert!(error.to_string().ends_with("web/scr does not exist"), "{error}");
    }
}
