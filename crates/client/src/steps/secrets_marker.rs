//! Records that a task's secrets directory holds its artifacts and templates, so that its next start keeps them.

use super::step::{Launch, Step, TaskHook};
use crate::{secrets, task::error::blocking};

pub(super) struct SecretsMarker;

impl Step for SecretsMarker {
    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let dir = launch.draft.spec.dirs.secrets.clone();
            let mark = move || {
                secrets::mark_populated(&dir);
                Ok(())
            };
            Ok(blocking(mark).await?)
        })
    }
}
