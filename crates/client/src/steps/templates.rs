//! Renders a task's templates before it starts, and watches their data while it runs.

mod watcher;

use super::step::{Hook, Launch, Restoration, Step, TaskHook};
use crate::{
    db::Db,
    host::Host,
    rolling,
    task::render::{FilePolicy, Renderer},
};
use floe_inputs::values::Values;
use floe_model::variable::kv::Source;
use floe_node::{crash, link::Link};
use std::sync::Arc;
use watcher::{RenderRecords, Watcher};

pub(super) struct Templates {
    host: Arc<Host>,
    db: Db,
    link: Link,
    values: Values,
    rendered: RenderRecords,
}

impl Step for Templates {
    fn restore<'a>(&'a self, restoration: &'a mut Restoration) -> Hook<'a> {
        Box::pin(async move {
            *self.rendered.lock() = std::mem::take(&mut restoration.rendered);
        })
    }

    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            if !launch.draft.task.templates.is_empty() {
                let mut watcher = self.watcher(launch);
                watcher.record = watcher.renderer.remove_lost_entries(watcher.record);
                if super::database::is_database(launch) {
                    watcher.repeat_first_render_scripts();
                }
                let policy = FilePolicy::for_task(&launch.alloc, &watcher.task, launch.is_restart);
                launch.draft.env = watcher.render_for_start(policy).await?.env;
                launch.background.push(Box::pin(watcher.watch()));
            }
            crash::point("start: templates are rendered");
            Ok(())
        })
    }

    fn restore_task<'a>(&'a self, launch: &'a mut Launch) -> Hook<'a> {
        Box::pin(async move {
            let watcher = self.watcher(launch);
            launch.background.push(Box::pin(watcher.watch()));
        })
    }
}

impl Templates {
    pub(super) fn new(host: Arc<Host>, db: Db, link: Link, values: Values) -> Self {
        Self { host, db, link, values, rendered: RenderRecords::default() }
    }

    fn watcher(&self, Launch { alloc, draft, events, permit, redactor, .. }: &Launch) -> Watcher {
        let (task, job) = (&draft.task, alloc.submitted_job_id());
        let stores =
            self.host.config.stores.iter().map(|(store, settings)| (*store, settings.readable_prefixes(*store, &alloc.namespace, &job)));
        let submitted = alloc.job.as_deref().and_then(|job| job.group(&alloc.task_group)?.task(&task.name));
        let renderer = Renderer {
            env: draft.env.clone(),
            templates: task.templates.clone(),
            dirs: draft.dirs.clone(),
            secrets_were_reset: draft.secrets_were_reset,
            has_vault_token: task.vault_login().is_some(),
            prefers_variable_keys: submitted.and_then(Source::of) == Some(Source::Variables),
            stores: stores.collect(),
        };
        let record = self.rendered.lock().get(&task.name).cloned().unwrap_or_default();
        Watcher {
            db: self.db.clone(),
            link: self.link.clone(),
            rendered: self.rendered.clone(),
            alloc: alloc.id.clone(),
            task: task.name.clone(),
            events: events.clone(),
            renderer: Arc::new(renderer),
            subscription: self.values.subscribe(alloc, &task.name),
            record,
            redactor: redactor.clone(),
            permit: permit.clone(),
            needs_slot: rolling::needs_slot(alloc),
        }
    }
}
