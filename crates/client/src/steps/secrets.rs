//! Marks a task's secrets directory as populated, and unmounts it at cleanup. It is mounted when the spec is drafted.

use super::step::{Cleanup, Hook, Launch, Step, TaskHook};
use crate::{host::Host, secrets, task::error::blocking};
use floe_node::crash;
use std::sync::Arc;

pub(super) struct Secrets {
    pub(super) host: Arc<Host>,
}

impl Step for Secrets {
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

    fn clean_up<'a>(&'a self, cleanup: &'a mut Cleanup) -> Hook<'a> {
        Box::pin(async move {
            secrets::unmount_many(&self.host.paths, vec![cleanup.alloc.clone()]).await;
            crash::point("stop: secrets are gone");
        })
    }
}
