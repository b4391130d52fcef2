//! The owners of the files that a Compose service gets from its project.

use super::entry::Entry;
use floe_model::{
    Task,
    container::compose::{Compose, is_private},
};
use floe_runtime::TaskSpec;
use std::{
    fs::File,
    io::{self, Read},
    os::unix::fs::{MetadataExt, fchown},
};

/// How much of an image's `/etc/passwd` is read.
const MAX_PASSWD_BYTES: u64 = 1 << 20;

/// The task's user or, if that is root, the owner of the image's own `target`. The shim reports a user that does not exist.
pub(super) fn owner(spec: &TaskSpec, target: &str) -> (u32, u32) {
    let layers = || spec.image.iter().flat_map(|image| image.layers.iter().rev()).filter_map(|layer| File::open(layer).ok());
    let text = spec.user.as_deref().unwrap_or_default();
    let (user, group) = text.split_once(':').unwrap_or((text, ""));
    let by_name = || {
        let file = layers().find_map(|layer| Entry::at(&layer, "etc/passwd").and_then(|entry| entry.open()).ok())?;
        let passwd = io::read_to_string(file.take(MAX_PASSWD_BYTES)).ok()?;
        let mut ids = passwd.lines().find_map(|line| line.strip_prefix(user)?.strip_prefix(':'))?.split(':').skip(1).map(str::parse);
        Some((ids.next()?.ok()?, ids.next()?.ok()?))
    };
    let of_user = user.parse().ok().map(|uid| (uid, group.parse().unwrap_or(0))).or_else(by_name).filter(|(uid, _)| *uid != 0);
    let in_image = || layers().find_map(|layer| Entry::at(&layer, target.trim_matches('/')).ok()?.metadata().ok()?);
    of_user.or_else(|| in_image().map(|found| (found.uid(), found.gid()))).unwrap_or_default()
}

/// Gives the private files in `secrets/` to the task's user, whom only the image may know.
pub(super) fn hand_over_secrets(task: &Task, spec: &TaskSpec) -> io::Result<()> {
    let private =
        task.templates.iter().filter(|own| is_private(own) && own.uid.is_none() && own.gid.is_none() && Compose::of(task).is_some());
    for name in private.filter_map(|template| template.dest_path.strip_prefix("secrets/")) {
        let (uid, gid) = owner(spec, "secrets");
        fchown(Entry::at(&File::open(&spec.dirs.secrets)?, name)?.open()?, Some(uid), Some(gid))?;
    }
    Ok(())
}
