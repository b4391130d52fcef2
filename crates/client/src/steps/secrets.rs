//! Unmounts the tasks' secrets directories, which are mounted when their specs are drafted.
//!
//! It is cleaned up last, because a cancelled launch may still be writing into one on a blocking thread.

use super::step::{Cleanup, Hook, Step};
use crate::{host::Host, secrets};
use floe_node::crash;
use std::sync::Arc;

pub(super) struct Secrets {
    pub(super) host: Arc<Host>,
}

impl Step for Secrets {
    fn clean_up<'a>(&'a self, cleanup: &'a mut Cleanup) -> Hook<'a> {
        Box::pin(async move {
            secrets::unmount_many(&self.host.paths, vec![cleanup.alloc.clone()]).await;
            crash::point("stop: secrets are gone");
        })
    }
}
