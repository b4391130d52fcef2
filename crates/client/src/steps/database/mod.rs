//! Runs a database with failover or an archive in its task, in place of the task's own command.
//!
//! `postgres.sh` reports the data directory and follows the servers' orders. While the server runs, the agent serves Patroni's sessions and
//! keys, works on the archive with `archive.sh`, attends to a standby, and restarts the task when the database is replaced.

mod archive;
mod catalog;
mod consul;
mod former_member;
mod hung_disk;
mod log;
mod member;
mod recovery;
mod settings;
mod standby;

use super::step::{Hook, Launch, Step, TaskHook};
use crate::{
    archive_store::ArchiveStore,
    events::{Event, send},
    host::Host,
    task::error::LaunchError,
};
use floe_model::{Allocation, disconnect::group_of};
use floe_node::link::Link;
use floe_runtime::TaskSpec;
use member::Member;
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;

const SCRIPT: &str = concat!(include_str!("postgres.sh"), include_str!("archive.sh"), "\"$action\" \"$@\"\n");

/// The arguments of `sh` that run the script. An action and its arguments follow.
fn script_arguments() -> [String; 3] {
    ["-c", SCRIPT, "floe-postgres"].map(str::to_owned)
}

pub(super) struct Database {
    pub(super) host: Arc<Host>,
    pub(super) link: Link,
    pub(super) store: watch::Receiver<Option<ArchiveStore>>,
    /// The latest version of the allocation, once its database's task has been launched.
    pub(super) alloc: OnceLock<watch::Sender<Arc<Allocation>>>,
}

pub(super) fn is_database(launch: &Launch) -> bool {
    group_of(&launch.alloc).and_then(|group| group.database_task()).is_some_and(|task| task.name == launch.draft.task.name)
}

/// Makes a task that was a member, and no longer has failover, start through the script once more.
async fn leave_failover(launch: &mut Launch) -> Result<(), LaunchError> {
    if !launch.draft.spec.env.contains_key("PGDATA") || group_of(&launch.alloc).is_some_and(|group| group.is_replicated_database()) {
        return Ok(());
    }
    let mark = former_member::mark(&launch.alloc, &launch.draft.task.name);
    let leave = move |spec: &mut TaskSpec| {
        if former_member::has_mark(spec, &mark) {
            member::wrap(spec, "leave");
        }
        Ok(())
    };
    launch.update_spec(leave).await
}

impl Database {
    fn attend(&self, launch: &mut Launch) {
        let alloc = self.alloc.get_or_init(|| watch::Sender::new(launch.alloc.clone()));
        alloc.send_replace(launch.alloc.clone());
        let member = Member::new(launch, (self.host.clone(), self.link.clone()), alloc.subscribe(), self.store.clone());
        launch.background.push(Box::pin(member.run()));
    }
}

impl Step for Database {
    fn update(&self, _: &Allocation, new: &Arc<Allocation>) {
        self.alloc.get().iter().for_each(|alloc| drop(alloc.send_replace(new.clone())));
    }

    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let (store, task) = (self.store.borrow().clone(), launch.draft.task.name.clone());
            if let Some(point) = recovery::point_of(launch) {
                recovery::prepare(launch, store, point).await?;
            } else if is_database(launch) {
                if let Some(warning) = member::prepare(launch, store).await? {
                    send(&launch.events, Event::DriverMessage(task, format!("The archive does not work: {warning}"))).await;
                }
                self.attend(launch);
            }
            Ok(leave_failover(launch).await?)
        })
    }

    fn restore_task<'a>(&'a self, launch: &'a mut Launch) -> Hook<'a> {
        if let Some(point) = recovery::point_of(launch) {
            recovery::attend(launch, point);
        } else if is_database(launch) {
            self.attend(launch);
        }
        Box::pin(async {})
    }
}
